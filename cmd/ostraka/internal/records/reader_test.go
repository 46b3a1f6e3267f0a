package records

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode/utf32"
)

// transcript reads an input to its end: "key=value" for a record, "? …" for a warning, "! …" for a bad line, and
// "!! cause → hint" for a final error.
func transcript(input io.Reader, o ReadOptions) (out []string) {
	o.Warn = func(message string) { out = append(out, "? "+message) }
	r, err := NewReader(input, o)
	for err == nil {
		var record Record
		record, err = r.Next()
		if bad, ok := errors.AsType[*LineError](err); ok {
			out, err = append(out, "! "+bad.Error()), nil
		} else if err == nil {
			out = append(out, describe(record))
		}
	}
	if bad, ok := errors.AsType[*FileError](err); ok {
		return append(out, "!! "+err.Error()+" → "+bad.Hint)
	} else if !errors.Is(err, io.EOF) {
		return append(out, "!! "+err.Error())
	}
	return out
}

func describe(r Record) string {
	text := fmt.Sprintf("%s=%s", r.Key, r.Value)
	if r.TTL != 0 {
		text += " ttl " + r.TTL.String()
	}
	if r.Lease != nil {
		text += " with " + string(r.Lease)
	}
	return text
}

// readCase is an input and its transcript. In want, "…" stands for any text.
type readCase struct {
	name, input string
	options     ReadOptions
	want        []string
}

func want(lines ...string) []string { return lines }

func matches(got, pattern string) bool {
	parts := strings.Split(pattern, "…")
	rest, ok := strings.CutPrefix(got, parts[0])
	for _, part := range parts[1:] {
		var found bool
		_, rest, found = strings.Cut(rest, part)
		ok = ok && found
	}
	return ok && (rest == "" || strings.HasSuffix(pattern, "…"))
}

func checkCases(t *testing.T, cases []readCase) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			for _, input := range []io.Reader{strings.NewReader(c.input), iotest.OneByteReader(strings.NewReader(c.input))} {
				if got := transcript(input, c.options); !slices.EqualFunc(got, c.want, matches) {
					t.Fatalf("got  %q\nwant %q", got, c.want)
				}
			}
		})
	}
}

func gzipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

func encoded(charset encoding.Encoding, text string) string {
	s, err := charset.NewEncoder().String(text)
	if err != nil {
		panic(err)
	}
	return s
}

// savedForms returns a text in every combination of line end, encoding and compression.
func savedForms(text string) map[string]string {
	forms := make(map[string]string)
	for _, end := range []string{"\n", "\r\n", "\r", "\r\r\n"} {
		text := strings.ReplaceAll(text, "\n", end)
		for name, saved := range map[string]string{
			"UTF-8":             text,
			"UTF-8 with BOM":    utf8BOM + text,
			"UTF-16LE with BOM": encoded(utf16LE, utf8BOM+text),
			"UTF-16BE with BOM": encoded(utf16BE, utf8BOM+text),
			"UTF-16LE":          encoded(utf16LE, text),
			"UTF-16BE":          encoded(utf16BE, text),
			"UTF-32LE with BOM": encoded(utf32.UTF32(utf32.LittleEndian, utf32.UseBOM), text),
		} {
			name = fmt.Sprintf("%s, %q", name, end)
			forms[name], forms[name+", gzip"] = saved, gzipped(saved)
		}
	}
	return forms
}

// layouts all hold the records a=Zoë 😀 and b=2.
var layouts = []struct {
	format Format
	text   string
}{
	{CSV, "key,value\na,Zoë 😀\nb,2\n"},
	{CSV, "sep=;\nVALUE;Key;\nZoë 😀;a;\n;;\n  \n2;b;\n"},
	{CSV, "\"key\"|\"value\"\n\"a\"|\"Zoë 😀\"\n\"b\"|\"2\""},
	{TSV, "\nKey\tValue\na\tZoë 😀\n\t\nb\t2\n"},
	{JSONLines, `{"key":"a","value":"Zoë 😀"}` + "\n \n" + `{"Key":"b","Value":2}` + "\n"},
	{JSONLines, "{\n \"key\": \"a\",\n \"value\": \"Zoë 😀\"\n}\n{\n \"key\": \"b\",\n \"value\": 2\n}\n"},
	{JSON, "[\n" + `{"key":"a","value":"Zoë 😀"},` + "\n" + `{"key":"b","value":"2"}` + "\n]\n"},
	{JSON, `[{"key":"a","value":"Zo\u00eb \ud83d\ude00"}][{"key":"b","value":"2"}]`},
	{JSON, `{"a":"Zoë 😀","b":2}`},
	{JSON, "{\n \"a\": \"Zoë 😀\",\n \"b\": \"2\"\n}\n"},
	{JSON, `{"header":{"cluster_id":1,"revision":3},"kvs":[{"key":"YQ==","mod_revision":2,"value":"Wm/DqyDwn5iA"},` +
		`{"key":"Yg==","mod_revision":3,"value":"Mg=="}],"count":2}` + "\n"},
}

// TestSavedForms reads each layout in each form, with and without a file name, and resumes it after the first record.
func TestSavedForms(t *testing.T) {
	for _, layout := range layouts {
		for name, saved := range savedForms(layout.text) {
			for _, o := range []ReadOptions{{Format: layout.format}, {Format: Detect}} {
				if got := transcript(strings.NewReader(saved), o); !slices.Equal(got, want("a=Zoë 😀", "b=2")) {
					t.Fatalf("%q as %s, format %q: got %q", layout.text, name, o.Format, got)
				}
				first, second := open(t, saved, o), open(t, saved, o)
				first.Next()
				err := second.SkipTo(first.Position())
				if record, nextErr := second.Next(); err != nil || nextErr != nil || describe(record) != "b=2" {
					t.Fatalf("%q as %s, resumed: got %s, %v, %v", layout.text, name, describe(record), err, nextErr)
				}
			}
		}
	}
}

func open(t *testing.T, input string, o ReadOptions) *Reader {
	t.Helper()
	r, err := NewReader(strings.NewReader(input), o)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestEncodings(t *testing.T) {
	const text = "key,value\na,1\nb,2\n"
	csv, packed := ReadOptions{Format: CSV}, gzipped(text)
	in := func(name string) ReadOptions { return ReadOptions{Format: CSV, Encoding: name} }
	checkCases(t, []readCase{
		{"not UTF-8", "key,value\ncaf\xe9,1\n\xe9,2\n", csv, want(`? line 2: "caf\xe9" is not UTF-8…--encoding…`, "caf\xe9=1", "\xe9=2")},
		{"named", "key,value\ncaf\xe9,\x80\n", in("windows-1252"), want("café=€")},
		{"named, with two bytes a character", "key,value\n\x93\xfa,1\n", in("shift_jis"), want("日=1")},
		{"named as bytes", "key,value\n\xe9,\x00\n", in("bytes"), want("\xe9=\x00")},
		{"named as UTF-8", "key,value\n\xe9,1\nb,2\n", in("utf-8"), want("! line 2: key: not UTF-8…", "b=2")},
		{"a BOM overrides the name", utf8BOM + "key,value\né,1\n", in("latin1"), want("é=1")},
		{"unknown name", text, in("klingon"), want(`!! unknown encoding "klingon"…`)},
		{"JSON", "{\"key\":\"\xe9\",\"value\":1}", ReadOptions{Encoding: "latin1"}, want("é=1")},
		{"UTF-16 with U+FFFD", encoded(utf16LE, "key,value\na,\ufffd\n"), csv, want("a=\ufffd")},
		{"UTF-16 with half a pair", encoded(utf16LE, text) + "\x00\xd8,\x001\x00", csv, want("a=1", "b=2", "!! line 4: bytes that are not valid…")},
		{"UTF-16, truncated", encoded(utf16LE, text+"c,3") + "4", csv, want("a=1", "b=2", "!! line 4: bytes that are not valid…")},
		{"zero bytes in values", "key,value\na,x\x00y\x00z\x00\n", csv, want("a=x\x00y\x00z\x00")},
		{"two gzip members", packed + gzipped("c,3\n"), csv, want("a=1", "b=2", "c=3")},
		{"gzip, truncated in a line", gzipped(text + "c,3")[:len(gzipped(text+"c,3"))-8], csv, want("a=1", "b=2", "!! line 4: the gzip data is truncated…")},
		{"gzip, truncated in its header", packed[:5], csv, want("!! the gzip data is truncated…")},
		{"gzip, truncated before the text", packed[:11], csv, want("!! …the gzip data is truncated…")},
		{"gzip, wrong checksum", packed[:len(packed)-8] + "12345678", csv, want("a=1", "b=2", "!! line 4: the gzip data is corrupt…")},
		{"bzip2", "BZh91AY\x26SYBv\x85\xb2\x00\x00\x04\xd9\x80\x00\x10\x00\x04\x20\x00\x22\x0c\x03\x20\x20\x001\x000\x20\x1a\x1e\xa5\xd5\x89\x07V\x18x\xbb\x92\x29\xc2\x84\x82\x13\xb4\x2d\x90", csv, want("a=1")},
		{"xlsx", "PK\x03\x04\x14\x00,\n", ReadOptions{Format: CSV, NoHeader: true}, want("!! the input is a zip archive or a spreadsheet…save the sheet as CSV…")},
		{"tar.gz", gzipped("a.csv" + strings.Repeat("\x00", 252) + "ustar\x0000\n"), csv, want("!! the input is a tar archive…")},
		{"unknown binary", strings.Repeat("\x01\x90,\x02", 20) + "\n", ReadOptions{Format: CSV, NoHeader: true}, want("!! the input is binary data…")},
	})
}

func TestDetect(t *testing.T) {
	checkCases(t, []readCase{
		{"empty", "", ReadOptions{}, nil},
		{"prose", "hello\nworld\n", ReadOptions{}, want(`!! unknown format: the input begins with "hello" → …--format…`)},
		{"JSON lines after junk", "junk\n" + `{"key":"a","value":1}`, ReadOptions{}, want("! line 1: invalid JSON…", "a=1")},
		{"CSV named JSON", "key,value\na,1\n", ReadOptions{Format: JSON}, want("!! the input is not JSON…--format csv…")},
		{"JSON named CSV", `{"key":"a","value":1}`, ReadOptions{Format: CSV}, want("!! …looks like JSON → use --format json")},
		{"unknown format", "", ReadOptions{Format: "xml"}, want(`!! unknown format "xml"…`)},
	})
	for name, want := range map[string]Format{"a.jsonl": JSONLines, "a.NDJSON": JSONLines, "a.json.gz": JSON, "x/y.CSV.GZ": CSV,
		"a.b.tsv": TSV, "a.txt": Detect, "-": Detect, "csv": Detect, ".gz": Detect} {
		if got := FormatOfFile(name); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestParseTTL(t *testing.T) {
	for text, want := range map[string]string{
		"": "0s", " 5 ": "5ms", "60000.0": "1m0s", "6E+04": "1m0s", "60000,00": "1m0s", "9223372036854": "2562047h47m16.854s",
		"0": "not positive", "-1": "not positive", "0.5": "whole number", "1e-3": "whole number", "9223372036855": "out of range",
		"1e999": "out of range", "60.000": "ambiguous", "600,000": "ambiguous", "1,200,000": "ambiguous",
		"NaN": "not a number", "inf": "not a number", "10s": "not a number", "0x10": "not a number", "1e99999999": "not a number",
	} {
		ttl, err := parseTTL(text, time.Millisecond, true)
		if err == nil && ttl.String() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, %v; want %s", text, ttl, err, want)
		}
	}
}

func TestReaderStopsWhenInputFails(t *testing.T) {
	broken := errors.New("broken pipe")
	for _, text := range []string{"key,value\na,1\nb,\"2\n", "key,value\na,1\nb,2", `[{"key":"a","value":1},{"k`} {
		got := transcript(io.MultiReader(strings.NewReader(text), iotest.ErrReader(broken)), ReadOptions{})
		if !slices.EqualFunc(got, want("a=1", "!! line …: broken pipe"), matches) {
			t.Errorf("%q: got %q", text, got)
		}
	}
}

// readerFunc is an input that a test controls.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// A record that has arrived is returned without waiting for the next.
func TestReaderDoesNotWait(t *testing.T) {
	for _, text := range []string{"key,value\na,1\n", `{"key":"a","value":1}` + "\n", `[{"key":"a","value":1}` + "\n"} {
		more := readerFunc(func([]byte) (int, error) {
			t.Errorf("%q: read beyond the record", text)
			return 0, io.EOF
		})
		r, err := NewReader(io.MultiReader(strings.NewReader(text), more), ReadOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if record, err := r.Next(); describe(record) != "a=1" {
			t.Errorf("%q: got %s, %v", text, describe(record), err)
		}
	}
}

func TestMemoryIsBounded(t *testing.T) {
	const inputBytes, allocatedMax = 32 << 20, 16 << 20
	for _, c := range []struct{ start, filler string }{
		{"key,value\na,", "x"}, {"key,value\n", ","}, {"", "x"}, {`{"key":"a","value":"`, "x"}, {`{"a":"`, "x"}, {"[", "["}, {"[", " "},
	} {
		block := bytes.Repeat([]byte(c.filler), readBytes)
		endless := readerFunc(func(b []byte) (int, error) { return copy(b, block), nil })
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := transcript(io.MultiReader(strings.NewReader(c.start), io.LimitReader(endless, inputBytes)), ReadOptions{LineBytesMax: 1 << 20})
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > allocatedMax || len(got) != 1 || got[0][0] != '!' || len(got[0]) > 300 {
			t.Errorf("%q and %q: allocated %d bytes, got %.400q", c.start, c.filler, allocated, got)
		}
	}
}

// State files hold Positions, so they count the same in every version: all bytes and lines, with the BOM.
func TestPositions(t *testing.T) {
	pieces := []string{utf8BOM + "key,value\r\na,1\n", "\n\"b\",\"2\n3\"\n", "bad\n", "c,4"}
	input, read := strings.Join(pieces, ""), ""
	r := open(t, input, ReadOptions{Format: CSV})
	for i, line := range []int64{2, 5, 6, 7} {
		r.Next()
		read += pieces[i]
		want := Position{line, int64(len(read)), crc32.Checksum([]byte(read), castagnoli)}
		resumed := open(t, input, ReadOptions{Format: CSV})
		if err := resumed.SkipTo(want); err != nil || r.Position() != want || resumed.Position() != want {
			t.Errorf("record %d: at %v, resumed at %v, %v; want %v", i, r.Position(), resumed.Position(), err, want)
		}
	}
}

func TestSkipToFindsChanges(t *testing.T) {
	o := ReadOptions{Format: TSV, NoHeader: true}
	r := open(t, "a\t1\nb\t2\n", o)
	r.Next()
	for _, changed := range []string{"a\t9\nb\t2\n", "a\t11\n", "a\t", ""} {
		if err := open(t, changed, o).SkipTo(r.Position()); !errors.Is(err, ErrChanged) {
			t.Errorf("%q: got %v, want ErrChanged", changed, err)
		}
	}
	if err := open(t, "a\t1\nmore\tnow\n", o).SkipTo(r.Position()); err != nil {
		t.Errorf("a longer file: %v", err)
	}
}
