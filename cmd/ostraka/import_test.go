package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestImport(t *testing.T) {
	for _, test := range []struct {
		name, file, text, flags string
		code                    int
		want                    string // key=value of all that is stored
		errOut                  string
	}{
		{"jsonl by its name", "a.jsonl", `{"key":"a","value":"1"}`, "", 0, "a=1", "imported 1 records"},
		{"chosen columns", "a.csv", "id,x,name\n7,-,ann\n", "--key-column id --value-column 3", 0, "7=ann", "imported 1"},
		{"unicode data", "u.txt", "0041;LATIN CAPITAL LETTER A;Lu\n", "--format csv --delimiter ; --no-header --key-column 1 --value-column 2", 0,
			"0041=LATIN CAPITAL LETTER A", "imported 1"},
		{"tab as delimiter", "a.csv", "a\t\"1\"\n", `--delimiter \t --no-header`, 0, "a=1", ""},
		{"a bad line", "a.tsv", "key\tvalue\na\t1\nb\nc\t3\n", "", exitError, "a=1", "line 3: value: missing"},
		{"skip it", "a.tsv", "key\tvalue\na\t1\nb\nc\t3\n", "--on-error skip", 0, "a=1 c=3", "skipped: line 3: value: missing"},
		{"a long line", "a.tsv", "key\tvalue\na\t" + strings.Repeat("x", 200) + "\n", "--line-bytes-max 100", exitError, "", "line 2: record is too long"},
		{"skipping is advised", "a.tsv", "key\tvalue\nb\na\t1\n", "", exitError, "", "--on-error skip"},
		{"everything skipped", "a.csv", "key,value\na;1\nb;2\n", "--on-error skip", exitError, "", "every record was skipped"},
		{"a broken document", "a.json", `[{"key":"a","value":1},{"key"`, "--on-error skip", exitError, "a=1", "truncated"},
		{"no records", "a.csv", "key,value\n", "--on-error skip", 0, "", "imported 0 records"},
		{"format by content", "a.txt", "Key;Value\ra;1\r", "", 0, "a=1", "imported 1"},
		{"no format", "a.dat", "hello", "", exitUsage, "", "name it with --format"},
		{"a warning", "a.csv", "key, value\na, 1\n", "", 0, "a= 1", "warning: line 1: the header has spaces"},
		{"its flag", "a.csv", "key, value\na, 1\n", "--trim-space", 0, "a=1", "imported 1"},
		{"TTL without a unit", "a.csv", "", "--ttl-column ttl", exitUsage, "", "needs --ttl-unit"},
		{"negative TTL", "a.csv", "", "--ttl -1s", exitUsage, "", "positive"},
		{"size with a unit", "a.csv", "key,value\na," + strings.Repeat("x", 1024), "--line-bytes-max 1KiB", exitError, "", "is 1024"},
		{"concurrency", "a.csv", "", "--concurrency 9223372036854775807", exitUsage, "", "must be from 1 to"},
		{"no such column", "a.csv", "k,v\n", "", exitUsage, "", `no column "key"`},
		{"long delimiter", "a.csv", "", "--delimiter ::", exitUsage, "", "delimiter must be one"},
		{"on-error", "a.csv", "", "--on-error ask", exitUsage, "", "--on-error must be fail or skip"},
		{"batch", "a.csv", "", "--batch 0", exitUsage, "", "must be from 1 to"},
		{"nothing to go on with", "a.csv", "key,value\n", "--resume", exitUsage, "", "no interrupted import"},
		{"other members", "a.jsonl", `{"id":1,"name":"ann"}`, "", exitError, "", "--key-column"},
		{"summary as JSON", "a.tsv", "a\t1\n", "--no-header --json", 0, "a=1", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := newFake()
			args := append([]string{"import", write(t, test.file, test.text)}, strings.Fields(test.flags)...)
			got := f.ostraka(t, "", nil, args...)
			var stored []string
			for _, key := range strings.Fields("a b c 7 0041") {
				if v, ok := f.data[key]; ok {
					stored = append(stored, fmt.Sprintf("%s=%s", key, v.Value))
				}
			}
			if got.code != test.code || strings.Join(stored, " ") != test.want || !strings.Contains(got.errOut, test.errOut) {
				t.Errorf("got %+v, stored %v; want code %d, %q, stderr %q", got, stored, test.code, test.want, test.errOut)
			}
			if strings.Contains(test.flags, "--json") && !strings.HasPrefix(got.out, `{"records":1,"skipped":0,"seconds":`) {
				t.Errorf("printed %q", got.out)
			}
		})
	}
}

func TestImportDoesNotAdviseSkippingTheWrongShape(t *testing.T) {
	for name, text := range map[string]string{
		"members.jsonl": `{"id":1}` + "\n" + `{"id":2}`,
		"pairs.json":    `[["a",1],["b",2]]`,
		"broken.json":   `[{"key":"a","value":1} {"key":"b","value":2}]`,
		"table.jsonl":   "key,value\na,1\n",
		"prose.jsonl":   "some\nwords\n",
		"rows.csv":      "key,value\na;1\nb;2\n",
		"sheet.csv":     "PK\x03\x04",
	} {
		for _, args := range [][]string{{"import", write(t, name, text)}, {"import", "-", "--format", filepath.Ext(name)[1:]}} {
			got := newFake().ostraka(t, text, nil, args...)
			if got.code != exitError || strings.Contains(got.errOut, "--on-error") || !strings.Contains(got.errOut, "→") {
				t.Errorf("%s, %v: %+v", name, args, got)
			}
		}
	}
}

// The text is in state files that released versions wrote.
func TestFingerprintIsStable(t *testing.T) {
	const want = `cluster c, format jsonl, key column "", value column "", delimiter "\x00", header true`
	for _, name := range []string{"-", "a.json", "a.jsonl"} {
		o, err := new(importFlags).readOptions(name)
		if got := fingerprint("c", o); err != nil || got != want {
			t.Errorf("%s: got %s, %v", name, got, err)
		}
	}
}

func TestImportResumes(t *testing.T) {
	var text strings.Builder
	text.WriteString("key,value\n")
	for i := range 100 {
		fmt.Fprintf(&text, "k%03d,%d\n", i, i)
	}
	path := write(t, "in.csv", text.String())
	f := newFake()
	f.setsLeft = 45
	args := []string{"import", path, "--batch", "10", "--concurrency", "1"}
	if got := f.ostraka(t, "", nil, args...); got.code != exitError || !strings.Contains(got.errOut, "stopped after 40 records") {
		t.Fatalf("%+v", got)
	}

	again := newFake() // empty, so that it shows what the second run sends
	if got := again.ostraka(t, "", nil, append(args, "--resume", "--key-column", "1")...); got.code != exitUsage || !strings.Contains(got.errOut, "does not match") {
		t.Errorf("with other options: %+v", got)
	}
	got := again.ostraka(t, "", nil, append(args, "--resume")...)
	if got.code != 0 || !strings.Contains(got.errOut, "resuming after line 41: 40 records") || !strings.Contains(got.errOut, "imported 60 records") {
		t.Fatalf("%+v", got)
	}
	if _, sent := again.data["k039"]; sent || len(again.data) != 60 {
		t.Errorf("sent %d records again or anew", len(again.data))
	}
	if _, err := os.Stat(path + ".import-state"); !os.IsNotExist(err) {
		t.Errorf("the state is left: %v", err)
	}
}

// TestImportKeepsOtherFiles: --state names a file that is written over and removed in the end. One that is no state must not be.
func TestImportKeepsOtherFiles(t *testing.T) {
	const text = "key,value\na,1\n"
	path, f := write(t, "in.csv", text), newFake()
	for _, state := range []string{path, os.DevNull, t.TempDir()} {
		if got := f.ostraka(t, "", nil, "import", path, "--state", state); got.code != exitUsage || !strings.Contains(got.errOut, "name another file with --state") {
			t.Errorf("%s: %+v", state, got)
		}
	}
	if left, err := os.ReadFile(path); string(left) != text || len(f.data) > 0 {
		t.Errorf("left %q, %v; stored %v", left, err, f.data)
	}
	for _, state := range []string{"", `{"format":1}`} {
		if got := f.ostraka(t, "", nil, "import", path, "--state", write(t, "state", state)); got.code != 0 {
			t.Errorf("%q: %+v", state, got)
		}
	}
}

func TestImportFindsChangedFile(t *testing.T) {
	path := write(t, "in.tsv", "a\t1\nbad\n")
	f := newFake()
	f.ostraka(t, "", nil, "import", path, "--no-header")
	if err := os.WriteFile(path, []byte("a\t2\nb\t3\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got := f.ostraka(t, "", nil, "import", path, "--no-header", "--resume"); got.code != exitError || !strings.Contains(got.errOut, "the input has changed") {
		t.Errorf("%+v", got)
	}
}

func TestImportFromStdin(t *testing.T) {
	f := newFake()
	if got := f.ostraka(t, "a\t1\n", nil, "import", "-", "--format", "tsv", "--no-header"); got.code != 0 || len(f.data) != 1 {
		t.Errorf("%+v", got)
	}
	if got := f.ostraka(t, "", nil, "import", "-", "--format", "tsv", "--resume"); got.code != exitUsage || !strings.Contains(got.errOut, "--state FILE") {
		t.Errorf("%+v", got)
	}
}

// TestExportToAFullDisk: whoever writes on behind a part of a line makes another record of it.
func TestExportToAFullDisk(t *testing.T) {
	f := newFake()
	f.put([]byte("a"), nil, 0)
	var errOut strings.Builder
	a := &app{in: strings.NewReader(""), out: new(fullDisk), err: &errOut, connect: f.connect, lookupEnv: func(string) (string, bool) { return "", false }}
	if code := a.run(t.Context(), []string{"export"}); code != exitError || !strings.Contains(errOut.String(), "no space left on device; the last line may be cut off") {
		t.Errorf("code %d, %s", code, &errOut)
	}
}

func TestExportOfAPatternGivesAHint(t *testing.T) {
	if got := newFake().ostraka(t, "", nil, "export", "user:*"); got.code != 0 || !strings.Contains(got.errOut, "`ostraka export user:`") {
		t.Errorf("%+v", got)
	}
}

func TestExportImportsBack(t *testing.T) {
	from := newFake()
	for _, s := range []string{"plain", "\xff\x00", "tab\t", "line\r\n", `"`, "日本", " "} {
		from.put([]byte(s), []byte(s+s), 0)
	}
	from.put([]byte("short-lived"), nil, time.Minute)
	for _, format := range []string{"jsonl", "csv", "tsv"} {
		exported := from.ostraka(t, "", nil, "export", "--format", format)
		to := newFake()
		if got := to.ostraka(t, exported.out, nil, "import", "-", "--format", format); got.code != 0 {
			t.Fatalf("%s: %+v", format, got)
		}
		for key, want := range from.data {
			if got := to.data[key]; string(got.Value) != string(want.Value) || got.TTL != want.TTL {
				t.Errorf("%s: %q is %+v, want %+v", format, key, got, want)
			}
		}
		if len(to.data) != len(from.data) {
			t.Errorf("%s: %d keys, want %d", format, len(to.data), len(from.data))
		}
	}
}
