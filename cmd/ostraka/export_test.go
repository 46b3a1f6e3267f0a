package main

import (
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/client/clienttest"
)

// TestExportKeepsLeases: what was attached to a key is so again after an import, if that key comes with it. Otherwise it keeps its time, and the import says so.
func TestExportKeepsLeases(t *testing.T) {
	cluster := clienttest.Start(t)
	must := func(stdin string, args string) outcome {
		t.Helper()
		got := runAt(t, cluster, stdin, strings.Fields(args)...)
		if got.code != exitDone {
			t.Fatalf("%s: %+v", args, got)
		}
		return got
	}
	has := func(key string, want int) {
		t.Helper()
		if got := runAt(t, cluster, "", "get", key); got.code != want {
			t.Errorf("get %s: %+v, want %d", key, got, want)
		}
	}
	must("", "set {s}lease x --ttl 1h")
	must("", "set {s}a 1 --lease {s}lease") // comes before it
	must("", "set {s}z 2 --lease {s}lease")
	exported := must("", "export").out
	if n := strings.Count(exported, `"lease":"{s}lease"`); n != 2 {
		t.Fatalf("%d lines name their lease:\n%s", n, exported)
	}
	for _, scan := range []string{"scan --json", "scan --json --keys-only"} {
		if n := strings.Count(must("", scan).out, `"lease":"{s}lease"`); n != 2 {
			t.Errorf("%s: %d lines name their lease", scan, n)
		}
	}
	must("", "del {s}lease")
	has("{s}a", exitNotFound)

	if got := must(exported, "import - --format jsonl"); strings.Contains(got.errOut, "lease") {
		t.Errorf("import: %s", got.errOut)
	}
	has("{s}a", exitDone)
	must("", "del {s}lease")
	has("{s}a", exitNotFound)
	has("{s}z", exitNotFound)

	lines := strings.SplitAfter(exported, "\n")
	got := must(lines[0]+lines[2], "import - --format jsonl --json")
	if !strings.Contains(got.out, `"records":2,"skipped":0,"detached":2`) || !strings.Contains(got.errOut, "the lease of 2 records does not exist") {
		t.Errorf("import without the lease: %+v", got)
	}
	if got := must("", "ttl {s}a").out; !strings.HasPrefix(got, "59m") {
		t.Errorf("it lives for %s", got)
	}

	const cars = "key,value,lease\ncar,Golf,36 months\n"
	if got := runAt(t, cluster, cars, "import", "-"); got.code != exitError || !strings.Contains(got.errOut, "--ignore-column lease") {
		t.Errorf("a column that only happens to be named lease: %+v", got)
	}
	must(cars, "import - --ignore-column lease")
	has("car", exitDone)
}
