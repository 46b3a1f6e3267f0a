package records

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func written(t *testing.T, f Format, records ...Record) string {
	t.Helper()
	var text strings.Builder
	w := NewWriter(&text, f)
	for _, r := range records {
		if err := w.Write(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	return text.String()
}

// checkRoundTrip checks that records come back from every format, without a warning, whether or not it is named.
func checkRoundTrip(t *testing.T, records ...Record) {
	t.Helper()
	var want []string
	for _, r := range records {
		want = append(want, describe(r))
	}
	for _, f := range []Format{JSONLines, CSV, TSV} {
		text := written(t, f, records...)
		for _, o := range []ReadOptions{{Format: f}, {Format: Detect}} {
			if got := transcript(strings.NewReader(text), o); !slices.Equal(got, want) {
				t.Fatalf("%s: %q came back as\n%q, want\n%q", f, text, got, want)
			}
		}
	}
}

func TestRoundTrip(t *testing.T) {
	var all []Record
	for _, s := range []string{"a", " ", "\"", "\"\"", ",", ";", "\t", "\n", "\r", "\r\n", "a\r", "\\", "\\t", "\x00", "\xff", "\xf8",
		"é", "\u2028", "�", utf8BOM, "<&>", "key", "0", "=1+1", "-5", "'", "'=", "sep=;", "{", "total"} {
		all = append(all,
			Record{Key: []byte(s), Value: []byte(s + s), Version: 9, TTL: 1500 * time.Millisecond},
			Record{Key: []byte(s + "y"), TTL: time.Second, Lease: []byte(s)},
			Record{Key: []byte(s)})
	}
	checkRoundTrip(t, all...)
	checkRoundTrip(t)
}

func TestFormulasAreEncoded(t *testing.T) {
	for text, want := range map[string][2]string{
		"=1+1":    {"", "PTErMQ=="},
		"+1":      {"", "KzE="},
		"-1+1":    {"", "LTErMQ=="},
		"@A1":     {"", "QEEx"},
		"\tx":     {"", "CXg="},
		"\rx":     {"", "DXg="},
		" \n=1":   {"", "IAo9MQ=="},
		`"=1"`:    {"", "Ij0xIg=="},
		"a;=1":    {"", "YTs9MQ=="},
		"＝1":      {"", "77ydMQ=="},
		"\xf8":    {"", "'+A=="},
		"-5":      {"-5", ""},
		"-1.5e-3": {"-1.5e-3", ""},
		"a=1;b=2": {"a=1;b=2", ""},
		"a@b":     {"a@b", ""},
	} {
		plain, coded := want[0], want[1]
		for f, delimiter := range map[Format]string{CSV: ",", TSV: "\t"} {
			_, got, _ := strings.Cut(written(t, f, Record{Key: []byte(text), Value: []byte(text), Lease: []byte(text)}), "\n")
			if want := strings.Join([]string{plain, plain, coded, coded, "", "", plain, coded}, delimiter) + "\n"; got != want {
				t.Errorf("%q as %s: got %q, want %q", text, f, got, want)
			}
		}
	}
}
