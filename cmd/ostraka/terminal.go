package main

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"unicode/utf8"

	"golang.org/x/term"
)

// terminalWriter keeps keys and values from controlling a terminal: it escapes everything that passes through it as
// appendEscaped does. main puts one in front of stdout and stderr where they are terminals, so no command has to
// remember to, and output to a pipe or file stays exact. Code that draws on the terminal writes to unescaped(w).
type terminalWriter struct {
	terminal io.Writer

	mu sync.Mutex
	// partial is the beginning of a UTF-8 sequence whose rest may come with the next Write.
	partial []byte
}

// escapeIfTerminal returns f itself unless it is a terminal.
func escapeIfTerminal(f *os.File) io.Writer {
	if term.IsTerminal(int(f.Fd())) {
		return &terminalWriter{terminal: f}
	}
	return f
}

func (w *terminalWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	text := append(w.partial, b...)
	whole := len(text)
	for i := max(0, len(text)-utf8.UTFMax+1); i < len(text); i++ {
		if !utf8.FullRune(text[i:]) {
			whole = i
			break
		}
	}
	w.partial = append([]byte(nil), text[whole:]...)
	if _, err := w.terminal.Write(appendEscaped(nil, text[:whole])); err != nil {
		return 0, err
	}
	return len(b), nil
}

// flushTerminal shows the incomplete UTF-8 sequence that the output ended with, if any.
func flushTerminal(out io.Writer) {
	if w, ok := out.(*terminalWriter); ok {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.terminal.Write(appendEscaped(nil, w.partial))
	}
}

// Unwrap implements wrappedWriter.
func (w *terminalWriter) Unwrap() io.Writer { return w.terminal }

// wrappedWriter is a writer in front of another one.
type wrappedWriter interface{ Unwrap() io.Writer }

// unescaped returns the file behind w, for progress bars, the line editor and child processes.
func unescaped(w io.Writer) io.Writer {
	for {
		wrapped, ok := w.(wrappedWriter)
		if !ok {
			return w
		}
		w = wrapped.Unwrap()
	}
}

// isTerminal reports whether what is written to w goes to a terminal.
func isTerminal(w io.Writer) bool {
	f, ok := unescaped(w).(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// appendEscaped appends text with Go escapes in place of control characters other than tab and newline, of the
// characters that override the direction of text, and of bytes that are not UTF-8.
//
// JSON stays valid and equal: an encoder leaves no C0 character or invalid byte in its output, and the others can only
// be inside a string, where \uXXXX means the same.
func appendEscaped(to, text []byte) []byte {
	for len(text) > 0 {
		r, size := utf8.DecodeRune(text)
		switch {
		case r == utf8.RuneError && size == 1, r < ' ' && r != '\t' && r != '\n':
			quoted := strconv.Quote(string(text[:1]))
			to = append(to, quoted[1:len(quoted)-1]...)
		case r >= 0x7f && r <= 0x9f, r >= 0x202a && r <= 0x202e, r >= 0x2066 && r <= 0x2069:
			to = fmt.Appendf(to, `\u%04x`, r)
		default:
			to = append(to, text[:size]...)
		}
		text = text[size:]
	}
	return to
}
