package records

import (
	"iter"
	"strings"
)

const jsonSpace = " \t\r\n"

// valueScanner finds the end of a JSON value by its brackets and quotes, and validates nothing else. json.Decoder
// can't do this job: it buffers a value of any size, and reads ahead of the position.
type valueScanner struct {
	depth           int
	begun           bool
	quoted, escaped bool
}

// scan takes the next piece of text, and returns how much of it belongs to the value. A line break in a string ends
// the value, so that a missing quote does not swallow the file.
func (s *valueScanner) scan(text []byte) (n int, ended bool) {
	for i, b := range text {
		switch {
		case s.quoted && (b == '\n' || b == '\r'):
			return i + 1, true
		case s.escaped:
			s.escaped = false
		case s.quoted:
			s.escaped, s.quoted = b == '\\', b != '"'
			if !s.quoted && s.depth == 0 {
				return i + 1, true
			}
		case s.depth == 0 && s.begun && strings.IndexByte(jsonSpace+`,:"{}[]`, b) >= 0: // after a number or literal
			return i, true
		case b == '"':
			s.quoted = true
		case b == '{' || b == '[':
			s.depth++
		case b == '}' || b == ']':
			if s.depth--; s.depth <= 0 {
				return i + 1, true
			}
		}
		s.begun = true
	}
	return len(text), false
}

// walker moves through JSON text in an input's buffer without consuming it.
type walker struct {
	in *input
	// at is an offset in the buffer. The walker sees nothing far beyond limit.
	at, limit int
	// lastName is the offset of the last member's name. closed: members reached the closing brace.
	lastName int
	closed   bool
}

// peek skips white space and returns the next byte; 0 at the end.
func (w *walker) peek() byte {
	for ; w.at <= w.limit && w.in.has(w.at+1); w.at++ {
		if b := w.in.buf[w.at]; b != ' ' && b != '\n' && b != '\r' && b != '\t' {
			return b
		}
	}
	return 0
}

// take moves over the next byte if it is b.
func (w *walker) take(b byte) bool {
	if w.peek() != b {
		return false
	}
	w.at++
	return true
}

// value moves over a value, and returns as much of it as there is.
func (w *walker) value() (text []byte, ended bool) {
	w.peek()
	from := w.at
	for s := new(valueScanner); !ended && w.at <= w.limit && w.in.has(w.at+1); {
		var n int
		n, ended = s.scan(w.in.buf[w.at:])
		w.at += n
	}
	return w.in.buf[from:w.at], ended
}

// members yields the members of the object whose opening brace has been taken, up to the first syntax error. The last
// value may be incomplete.
func (w *walker) members() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for w.peek() == '"' {
			w.lastName = w.at
			quoted, ended := w.value()
			if !ended || quoted[len(quoted)-1] != '"' {
				return
			}
			text, err := textOf(quoted)
			if err != nil {
				text = quoted
			}
			name := string(text)
			if !w.take(':') {
				return
			}
			if value, _ := w.value(); len(value) == 0 || !yield(name, value) {
				return
			}
			if !w.take(',') {
				break
			}
		}
		w.closed = w.take('}')
	}
}
