package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ostraka-db/ostraka/client"
)

const (
	// completionsMax is how many keys Tab fetches and shows.
	completionsMax = 32
	// completionTimeout is how long Tab may take.
	completionTimeout = 500 * time.Millisecond
)

// completer completes the word before the cursor: a command, one of its flags, or a key.
type completer struct {
	root *cobra.Command
	keys func(prefix string) []string
}

// complete is a liner.WordCompleter; pos counts runes. Keys are quoted, so no control character reaches the terminal.
func (c completer) complete(line string, pos int) (head string, choices []string, tail string) {
	typed, tail := string([]rune(line)[:pos]), string([]rune(line)[pos:])
	var before []string
	word, start := "", len(typed)
	for rest := strings.TrimLeft(typed, " "); rest != ""; rest = strings.TrimLeft(rest, " ") {
		one, after, err := cutWord(rest)
		if err != nil && !errors.Is(err, errOpenQuote) || after == rest {
			return typed, nil, tail
		}
		if after == "" {
			word, start = one, len(typed)-len(rest)
			break
		}
		before, rest = append(before, one), after
	}
	names := c.names(before, word)
	for _, name := range names {
		choices = append(choices, quoteWord(name))
	}
	if len(choices) == 1 {
		choices[0] += " "
	}
	// The editor replaces the word with the choices' common prefix, which mixed quoting would cut short.
	if len(names) > 1 && commonPrefix(names) != "" && commonPrefix(choices) == "" {
		for i, name := range names {
			choices[i] = escapeWord(name)
		}
	}
	return typed[:start], choices, tail
}

// names returns the completions of word, which follows the words before.
func (c completer) names(before []string, word string) (names []string) {
	cmd, args, err := c.root.Find(before)
	if err == nil && cmd.Name() == "help" {
		cmd, args, err = c.root.Find(args)
	}
	switch {
	case err != nil:
		return nil
	case strings.HasPrefix(word, "-"):
		cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, "--"+f.Name) })
	case cmd.HasSubCommands() && len(args) == 0:
		word = strings.ToLower(word)
		for _, sub := range cmd.Commands() {
			if !sub.Hidden {
				names = append(names, sub.Name())
			}
		}
	case cmd.GroupID == groupData:
		names = c.keys(word)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, word) })
}

// keysFrom returns the first keys with a prefix, and enough later ones that their common prefix is that of all keys: of
// user:000 to user:999, those up to user:031, and user:100.
func (r *repl) keysFrom(prefix string) (keys []string) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	rest := client.Prefix([]byte(prefix))
	var last []byte
	for limit := completionsMax; ; limit = 1 {
		found := 0
		for item, err := range r.kv.Scan(ctx, rest, client.KeysOnly(), client.After(last), client.Limit(limit)) {
			if err != nil {
				return nil
			}
			found, last, keys = found+1, item.Key, append(keys, string(item.Key))
		}
		if found < limit || commonPrefix(keys) == prefix {
			return keys
		}
		if rest.Start = client.Prefix([]byte(commonPrefix(keys))).End; len(rest.Start) == 0 {
			return keys
		}
	}
}

func commonPrefix(names []string) string {
	prefix := names[0]
	for _, name := range names[1:] {
		for !strings.HasPrefix(name, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}
