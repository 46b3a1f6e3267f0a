package main

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestTerminalWriterEscapes(t *testing.T) {
	for text, want := range map[string]string{
		"plain\t日本語 👩‍💻 \ufffd\n": "plain\t日本語 👩‍💻 \ufffd\n",
		"\x1b[2J\a\r\x00":         `\x1b[2J\a\r\x00`,
		"\x7f\u009b31m":           `\u007f\u009b31m`,
		"\x9b\xe6\x97.":           `\x9b\xe6\x97.`,
		"a\u202eb\u2066":          `a\u202eb\u2066`,
	} {
		for cut := range len(text) {
			var got strings.Builder
			w := &terminalWriter{terminal: &got}
			w.Write([]byte(text[:cut]))
			w.Write([]byte(text[cut:]))
			if got.String() != want {
				t.Errorf("%q cut at byte %d: got %q, want %q", text, cut, &got, want)
			}
		}
	}
}

func TestPipesAreNotEscaped(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	if out := escapeIfTerminal(w); out != w || isTerminal(out) {
		t.Errorf("a pipe is written through %T", out)
	}
}

func TestMessagesAreEscaped(t *testing.T) {
	var got strings.Builder
	(&app{err: &got}).say("no key %s", "\x1b]0;title\a")
	if want := `no key \x1b]0;title\a` + "\n"; got.String() != want {
		t.Errorf("got %q, want %q", &got, want)
	}
}

// FuzzEscaped checks that no control character is left, and that JSON keeps its meaning.
func FuzzEscaped(f *testing.F) {
	f.Add("\x1b\x7f\u009b\u202e\\\u0085")
	f.Add("\xc2")
	f.Fuzz(func(t *testing.T, text string) {
		isControl := func(r rune) bool { return unicode.IsControl(r) && r != '\t' && r != '\n' }
		if got := appendEscaped(nil, []byte(text)); !utf8.Valid(got) || bytes.ContainsFunc(got, isControl) {
			t.Fatalf("%q became %q", text, got)
		}
		var out bytes.Buffer
		if err := encodeJSON(&terminalWriter{terminal: &out}, text); err != nil {
			t.Fatal(err)
		}
		var back string
		if err := json.Unmarshal(out.Bytes(), &back); err != nil || utf8.ValidString(text) && back != text {
			t.Fatalf("%q became %s: %v", text, &out, err)
		}
	})
}

// The command that lock runs gets the terminal itself, not an escaping pipe.
func TestLockDoesNotEscapeItsCommand(t *testing.T) {
	f := newFake()
	f.lock = &fakeLock{lost: make(chan struct{})}
	var out, errOut strings.Builder
	a := &app{in: strings.NewReader(""), out: &terminalWriter{terminal: &out}, err: &terminalWriter{terminal: &errOut},
		connect: f.connect, lookupEnv: os.LookupEnv}
	code := a.run(t.Context(), []string{"lock", "job", "--", "sh", "-c", `printf '\033[1m'; printf '\033[0m' >&2`})
	if code != 0 || out.String() != "\x1b[1m" || errOut.String() != "\x1b[0m" {
		t.Errorf("code %d, stdout %q, stderr %q", code, &out, &errOut)
	}
}
