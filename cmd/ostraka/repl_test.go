package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

func TestReplObeys(t *testing.T) {
	tests := []struct {
		lines string
		code  int
		out   string
		// errOut must be contained in stderr; empty: stderr must be empty.
		errOut string
	}{
		{lines: "", out: ""},
		{lines: "# a comment\n\nset 'two words' \"a b\"\nget 'two words'", out: "OK\na b"},
		{lines: "get a\nget a\n\n", out: "1\n1"},
		{lines: "incr a 4\nquit\nget a\n", out: "5\n"},
		{lines: "incr a -3\nget none\nget a\n", code: exitNotFound, out: "-2\n", errOut: "ostraka: none: key not found\n  in line 2: get none\n"},
		{lines: "get 'open\n", code: exitUsage, errOut: "in line 1"},
		{lines: "nonsense\n", code: exitUsage, errOut: `unknown command "nonsense"`},
		{lines: "repl\n", code: exitUsage, errOut: "this is it already"},
		{lines: "set a -\nget a\n", code: exitUsage, errOut: "ostraka: reading the value from stdin: the commands themselves come from there\n"},
	}
	for _, test := range tests {
		f := newFake()
		f.put([]byte("a"), []byte("1"), 0)
		got := f.ostraka(t, test.lines, nil, "repl")
		if got.code != test.code || got.out != test.out {
			t.Errorf("%q: got code %d and %q, want %d and %q; stderr %q", test.lines, got.code, got.out, test.code, test.out, got.errOut)
		}
		if !strings.Contains(got.errOut, test.errOut) || test.errOut == "" && got.errOut != "" {
			t.Errorf("%q: stderr %q, want %q in it", test.lines, got.errOut, test.errOut)
		}
		if v := f.data["a"].Value; len(v) == 0 {
			t.Errorf("%q: a was emptied", test.lines)
		}
		if f.connected != 1 {
			t.Errorf("%q: %d connections", test.lines, f.connected)
		}
	}
}

// A command shares the session's connection unless it names another.
func TestReplConnections(t *testing.T) {
	f := newFake()
	got := f.ostraka(t, "set a 1\nget a\nget a --endpoints h:2\n", nil, "repl", "--endpoints", "h:1", "--timeout", "3s")
	if got.code != 0 || f.connected != 2 || !slices.Equal(f.reached.endpoints, []string{"h:2"}) || f.reached.timeout != 3*time.Second {
		t.Errorf("%+v; %d connections, the last %+v", got, f.connected, f.reached)
	}
}

func TestReplCompletion(t *testing.T) {
	var shown []string
	c := completer{root: (&app{}).newRoot(), show: func(names []string) { shown = names },
		keys: func(prefix string) []string {
			if prefix == "odd" {
				return nil
			}
			return []string{"user:1", "user:2", "user:20"}
		}}
	for _, test := range []struct{ line, want string }{
		{"inc", "incr "},
		{"g", "get "},
		{"get us", "get user:"},
		{"get user:1", "get user:1 "},
		{"get odd", "get odd"},
		{"set user:1", "set user:1 "},
		{"set user:1 v --if-a", "set user:1 v --if-absent "},
		{"cluster sta", "cluster status "},
		{"nonsense x", "nonsense x"},
		{"", ""},
	} {
		if got, pos, ok := c.key(test.line, len(test.line), '\t'); got != test.want || pos != len(got) || !ok {
			t.Errorf("%q became %q, the cursor at %d; want %q", test.line, got, pos, test.want)
		}
	}
	if !slices.Contains(shown, "scan") {
		t.Errorf("at an empty line: %v", shown)
	}
	if got, pos, _ := c.key("get us --json", 6, '\t'); got != "get user: --json" || pos != 9 {
		t.Errorf("within a line: %q, %d", got, pos)
	}
	if _, _, ok := c.key("get", 3, 'x'); ok {
		t.Error("a letter is taken for a completion")
	}
}

// Tab adds what all keys have in common, not only those that it would show.
func TestReplCompletionOfManyKeys(t *testing.T) {
	kv := clienttest.Start(t, clienttest.WithShards(1)).Client(t)
	items := []client.SetItem{{Key: []byte("visits")}}
	for i := range 200 {
		items = append(items, client.SetItem{Key: fmt.Appendf(nil, "user:%03d", i)})
	}
	if err := errors.Join(kv.MultiSet(t.Context(), items)...); err != nil {
		t.Fatal(err)
	}
	r := &repl{kv: clusterClient{kv}}
	for word, want := range map[string]string{"": "", "u": "user:", "user:": "user:", "user:1": "user:1", "v": "visits"} {
		var keys []string
		for try := 0; keys == nil && try < 20; try++ { // on a busy machine Tab may lose its patience
			keys = r.keysFrom(word)
		}
		if keys == nil || commonPrefix(keys) != want {
			t.Errorf("%q: want %q of %v", word, want, keys)
		}
	}
}

func TestHistory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "history")
	h, err := openHistory(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"get a", "get a", " secret", "", "set b 1"} {
		h.Add(line)
	}
	h.close()
	if h, err = openHistory(path); err != nil || h.Len() != 2 || h.At(0) != "set b 1" || h.At(1) != "get a" {
		t.Errorf("%v, %v", h.lines, err)
	}
	for range historyLinesMax {
		h.Add("one")
		h.Add("two")
	}
	h.close()
	if h, err = openHistory(path); err != nil || h.Len() != historyLinesMax || h.At(0) != "two" {
		t.Errorf("%d lines, %v", h.Len(), err)
	}
	h.close()
	if text, err := os.ReadFile(path); err != nil || strings.Count(string(text), "\n") != historyLinesMax {
		t.Errorf("%d lines in the file, %v", strings.Count(string(text), "\n"), err)
	}
	if h, err = openHistory(""); err != nil || h.file != nil {
		t.Errorf("without a file: %v, %v", h, err)
	}
	if h, err = openHistory(t.TempDir()); err == nil || h == nil {
		t.Error("a folder was taken for a file")
	}
	h.Add("usable")
}
