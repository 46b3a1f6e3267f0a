package main

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"unicode/utf8"
)

// glob is a pattern as Redis's KEYS takes it. Unlike path.Match it treats / as any other character.
type glob struct {
	// prefix is the literal text that every match begins with; literal: it is the whole pattern.
	prefix  string
	literal bool
	*regexp.Regexp
}

func parseGlob(pattern string) (glob, error) {
	if !utf8.ValidString(pattern) {
		return glob{}, errors.New("not UTF-8")
	}
	g := glob{literal: true}
	expr, inClass := "", false
	for rest := []rune(pattern); len(rest) > 0; rest = rest[1:] {
		switch c := rest[0]; {
		case c == '*' && !inClass:
			expr, g.literal = expr+".*", false
		case c == '?' && !inClass:
			expr, g.literal = expr+".", false
		case c == '[' && !inClass:
			expr, g.literal, inClass = expr+"[", false, true
			if len(rest) > 1 && (rest[1] == '^' || rest[1] == '!') {
				expr, rest = expr+"^", rest[1:]
			}
		case (c == ']' || c == '-') && inClass:
			expr, inClass = expr+string(c), c == '-'
		default:
			if c == '\\' && len(rest) > 1 {
				rest = rest[1:]
			}
			if expr += fmt.Sprintf(`\x{%x}`, rest[0]); g.literal {
				g.prefix += string(rest[0])
			}
		}
	}
	var err error
	if g.Regexp, err = regexp.Compile(`(?s)^` + expr + `$`); err != nil || inClass {
		return glob{}, errors.New(`invalid character class; write \[ for a literal bracket`)
	}
	return g, nil
}

// globHint is advice for someone who found nothing by giving a pattern to a command that takes a prefix; empty: the
// argument does not look like a pattern.
func globHint(argument []byte, command string) string {
	at := bytes.IndexAny(argument, "*?")
	switch {
	case at < 0:
		return ""
	case at > 0 && string(argument[at:]) == "*":
		return fmt.Sprintf("* is not a wildcard here: try `ostraka %s %s`", command, quoteWord(string(argument[:at])))
	}
	return fmt.Sprintf("%c is not a wildcard here: `ostraka keys %s` lists the keys that match a pattern",
		argument[at], quoteWord(string(argument)))
}

func withGlobHint(err error, argument []byte, command string) error {
	if hint := globHint(argument, command); hint != "" {
		return hintedError{err, hint}
	}
	return err
}
