package resp

import (
	"encoding/hex"
	"strings"
)

// splitInline splits a line into words by the rules of redis-cli: "…" with C escapes and \xHH, or '…' with \'.
// It unquotes in place, which works because a word never grows.
func splitInline(line []byte, args [][]byte) ([][]byte, error) {
	for len(line) > 0 {
		if isSpace(line[0]) {
			line = line[1:]
			continue
		}
		word, rest, ok := cutWord(line)
		if !ok {
			return nil, protocolError("unbalanced quotes in request")
		}
		args, line = append(args, word[:len(word):len(word)]), rest
	}
	return args, nil
}

func cutWord(b []byte) (word, rest []byte, ok bool) {
	word = b[:0]
	var quote byte
	for len(b) > 0 {
		c, size := b[0], 1
		switch {
		case quote == 0 && isSpace(c):
			return word, b, true
		case quote == 0 && (c == '"' || c == '\''):
			quote, b = c, b[1:]
			continue
		case quote != 0 && c == quote:
			return word, b[1:], len(b) == 1 || isSpace(b[1])
		case c == '\\' && len(b) > 1 && (quote == '"' || quote == '\'' && b[1] == '\''):
			c, size = unescape(b)
		}
		word, b = append(word, c), b[size:]
	}
	return word, nil, quote == 0
}

// unescape decodes the escape sequence that b begins with.
func unescape(b []byte) (c byte, size int) {
	if b[1] == 'x' && len(b) >= 4 {
		var decoded [1]byte
		if _, err := hex.Decode(decoded[:], b[2:4]); err == nil {
			return decoded[0], 4
		}
	}
	if i := strings.IndexByte("nrtba", b[1]); i >= 0 {
		return "\n\r\t\b\a"[i], 2
	}
	return b[1], 2
}

func isSpace(c byte) bool { return c == ' ' || '\t' <= c && c <= '\r' }
