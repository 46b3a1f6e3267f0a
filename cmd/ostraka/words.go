package main

import (
	"errors"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

var errOpenQuote = errors.New("missing closing quote")

// splitWords splits a line as a shell does, without expanding anything: by spaces, with '…', "…", $'…', backslashes
// and # comments. Bytes that are not UTF-8 are kept. With an error it returns the words before the faulty one.
func splitWords(line string) (words []string, err error) {
	for {
		if line = strings.TrimLeft(line, wordSeparators); line == "" || line[0] == '#' {
			return words, nil
		}
		var word string
		if word, line, err = cutWord(line); err != nil {
			return words, err
		}
		words = append(words, word)
	}
}

const wordSeparators = " \t\r\n"

// cutWord reads the word that line begins with. With errOpenQuote it returns the word so far.
func cutWord(line string) (_, rest string, _ error) {
	var word []byte
	var quote byte // ', " or $ while inside of '…', "…" or $'…'
	for line != "" && (quote != 0 || !strings.Contains(wordSeparators, line[:1])) {
		c := line[0]
		switch {
		case quote == 0 && strings.HasPrefix(line, "$'"):
			quote, line = '$', line[2:]
		case quote == 0 && (c == '\'' || c == '"'):
			quote, line = c, line[1:]
		case quote == '"' && c == '"', (quote == '\'' || quote == '$') && c == '\'':
			quote, line = 0, line[1:]
		case c == '\\' && quote == '$':
			r, multibyte, tail, err := strconv.UnquoteChar(line, '\'')
			switch {
			case err != nil:
				return "", "", errors.New(`invalid escape in $'…': use \n, \t, \\, \', \xHH or \uHHHH`)
			case multibyte:
				word = utf8.AppendRune(word, r)
			default:
				word = append(word, byte(r))
			}
			line = tail
		case c == '\\' && len(line) > 1 && (quote == 0 || quote == '"' && strings.Contains("\"\\$`", line[1:2])):
			word, line = append(word, line[1]), line[2:]
		default:
			word, line = append(word, c), line[1:]
		}
	}
	if quote != 0 {
		return string(word), "", errOpenQuote
	}
	return string(word), line, nil
}

// quoteWord writes a word so that splitWords and bash read it back, using printable characters only.
func quoteWord(word string) string {
	switch {
	case !isPrintable(word) || strings.Contains(word, "'"):
		return escapeWord(word)
	case word == "" || strings.ContainsAny(word, " \"\\#$`*?[]()<>|&;!~"):
		return "'" + word + "'"
	}
	return word
}

// escapeWord writes a word as $'…'.
func escapeWord(word string) string {
	quoted := strconv.Quote(word)
	return "$'" + strings.NewReplacer(`\\`, `\\`, `\"`, `"`, `'`, `\'`).Replace(quoted[1:len(quoted)-1]) + "'"
}

func isPrintable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}
