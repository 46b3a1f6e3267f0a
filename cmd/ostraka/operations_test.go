package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client/clienttest"
)

func TestEveryOperationIsComplete(t *testing.T) {
	for _, op := range operations {
		if op.short == "" || op.long == "" || op.example == "" || op.inBatch == nil || op.result == nil {
			t.Errorf("%s lacks help, or its form or result in a batch", op.name)
		}
		if (op.run == nil) == (op.command == nil) {
			t.Errorf("%s needs exactly one of run and command", op.name)
		}
		for _, o := range op.operands {
			if o.member == "" || o.decode == nil || op.run != nil && (o.argument == "" || o.parse == nil) {
				t.Errorf("%s: operand %q is incomplete", op.name, o.member)
			}
		}
	}
}

func TestBareNumbersAreSeconds(t *testing.T) {
	f := newFake()
	f.ostraka(t, "", nil, "mset", "a", "1", "b", "2", "a", "3", "--ttl", "60", "--timeout", "3")
	f.ostraka(t, "", nil, "expire", "b", "100", "--timeout", "3")
	if a, b := f.data["a"], f.data["b"]; string(a.Value) != "3" || a.TTL != time.Minute || b.TTL != 100*time.Second ||
		f.reached.timeout != 3*time.Second {
		t.Errorf("%+v, %+v", f.data, f.reached)
	}
}

func TestPartlyDoneIsNotCalledUnchanged(t *testing.T) {
	f := newFake()
	f.setsLeft = 1
	got := f.ostraka(t, "", nil, "mset", "a", "1", "b", "2")
	if got.code != exitError || !strings.Contains(got.errOut, "only partly done: b: ") {
		t.Errorf("%+v", got)
	}
}

func TestKeysByPrefixOnARealCluster(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.WithShards(2))
	mset := []string{"mset", "user", "kept", "user;", "kept", "other:1", "x"}
	for i := range 2*deleteBatch + 7 {
		mset = append(mset, fmt.Sprint("user:", i), "x")
	}
	for _, step := range []struct {
		args []string
		code int
		out  string
	}{
		{mset, 0, "OK\n"},
		{[]string{"ping"}, 0, "PONG\n"},
		{[]string{"keys", "user:200[56]"}, 0, "user:2005\nuser:2006\n"},
		{[]string{"keys", "user"}, 0, "user\n"},
		{[]string{"del", "--prefix", "user:", ""}, exitUsage, ""},
		{[]string{"del", "--prefix", "--key-base64", "\n"}, exitUsage, ""},
		{[]string{"del", "--prefix", "user:", "other:"}, 0, "2008\n"},
		{[]string{"keys", "*"}, 0, "user\nuser;\n"},
		{[]string{"set", "user", "v", "NX"}, exitConditionUnmet, ""},
		{[]string{"set", "user", "v", "--lease", ""}, exitUsage, ""},
		{[]string{"del", "--all"}, 0, "2\n"},
		{[]string{"del", "--all"}, 0, "0\n"},
	} {
		if got := runAt(t, cluster, "", append(step.args, "--timeout", "60")...); got.code != step.code || got.out != step.out {
			t.Errorf("%.60q: %+v", strings.Join(step.args, " "), got)
		}
	}
}

func TestGlob(t *testing.T) {
	keys := []string{"a", "a*", "a.c", "a/b/c", "a\n", "a\xff", "abc", "aé"}
	for pattern, want := range map[string][]string{
		"a": {"a"}, "a*c": {"a.c", "a/b/c", "abc"}, "a?": {"a*", "a\n", "a\xff", "aé"}, `a\*`: {"a*"}, "a.c": {"a.c"},
		"a[a-c]c": {"abc"}, "a[^b]c": {"a.c"}, "*": keys,
	} {
		g, err := parseGlob(pattern)
		if err != nil {
			t.Fatal(pattern, err)
		}
		if got := slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !g.MatchString(key) }); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", pattern, got, want)
		}
	}
}

// Scanning only the pattern's prefix must not miss a match.
func FuzzGlob(f *testing.F) {
	f.Add(`a\*[b-d]?*`, "a*cx")
	f.Add("a\ufffd", "a\xff")
	f.Fuzz(func(t *testing.T, pattern, key string) {
		g, err := parseGlob(pattern)
		if err == nil && g.MatchString(key) && !strings.HasPrefix(key, g.prefix) && !strings.Contains(pattern, "\ufffd") {
			t.Errorf("%q matches %q, outside of its prefix %q", pattern, key, g.prefix)
		}
	})
}
