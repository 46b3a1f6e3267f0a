package records

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"
)

// fuzzReader checks what holds for any input: reading ends, records and messages are bounded, every position can be
// resumed at, and what was read survives an export.
func fuzzReader(f *testing.F, seeds []string, options ...ReadOptions) {
	for _, seed := range seeds {
		for i := range options {
			f.Add(seed, uint8(i))
		}
	}
	f.Fuzz(func(t *testing.T, input string, choice uint8) {
		o := options[int(choice)%len(options)]
		o.LineBytesMax = 200
		checkMessage := func(message string) {
			if len(message) > 1000 || strings.Contains(message, "\n") {
				t.Fatalf("message %q", message)
			}
		}
		o.Warn = checkMessage
		r, err := NewReader(strings.NewReader(input), o)
		if err != nil {
			checkMessage(err.Error())
			return
		}
		var read []Record
		last := r.Position()
		for {
			record, err := r.Next()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				checkMessage(err.Error())
				if _, ok := errors.AsType[*LineError](err); !ok {
					break
				}
			} else if read = append(read, record); max(len(record.Key), len(record.Value)) > o.LineBytesMax {
				t.Fatalf("record of %d and %d bytes", len(record.Key), len(record.Value))
			}
			if r.Position().Offset <= last.Offset {
				t.Fatalf("at %v, was at %v", r.Position(), last)
			}
			last = r.Position()
		}
		if err := open(t, input, o).SkipTo(last); err != nil {
			t.Fatalf("resuming at %v: %v", last, err)
		}
		checkRoundTrip(t, read...)
	})
}

func FuzzCSV(f *testing.F) {
	fuzzReader(f, []string{"key,value,ttl_ms\na,1,6e4\n\"b\n\",\"\"\"\"\n", "sep=;\rT;\r;\rKey; Value\r1;2", utf8BOM + "\"a"},
		csv, chosen("1", "2"), chosen("2", "0"), ReadOptions{Format: CSV, NoHeader: true, TrimSpace: true})
}

func FuzzTSV(f *testing.F) {
	fuzzReader(f, []string{"key\tvalue_base64\na\\t\tAA==\r\n\n", "key\tvalue\na\t\"\"\"\"\n"},
		tsv, ReadOptions{Format: TSV, NoHeader: true}, ReadOptions{Dialect: Quoted}, ReadOptions{Dialect: Raw})
}

func FuzzJSON(f *testing.F) {
	seeds := []string{`{"key":"\ud800","value_base64":"AA==","ttl_ms":5,"lease":"l"}`}
	for _, layout := range layouts {
		if layout.format == JSON || layout.format == JSONLines {
			seeds = append(seeds, layout.text)
		}
	}
	fuzzReader(f, seeds, ReadOptions{Format: JSON}, ReadOptions{Format: JSONObject}, ReadOptions{KeyColumn: "key", ValueColumn: "0"})
}

func FuzzEncodings(f *testing.F) {
	const text = "key,value\na,😀\n"
	fuzzReader(f, []string{gzipped(text), encoded(utf16LE, text), encoded(utf16BE, utf8BOM+text), "key,value\n\x93\xfa,1"},
		ReadOptions{}, ReadOptions{Encoding: "shift_jis"}, ReadOptions{Encoding: encodingBytes})
}

func FuzzTTL(f *testing.F) {
	f.Add("60000.0")
	f.Add("1,5e+3")
	f.Fuzz(func(t *testing.T, text string) {
		ttl, err := parseTTL(text, time.Second, true)
		if err == nil && strings.TrimSpace(text) != "" && (ttl <= 0 || ttl%time.Millisecond != 0) {
			t.Fatalf("%q is %v", text, ttl)
		}
	})
}

func FuzzWriter(f *testing.F) {
	f.Add([]byte("=a"), []byte("\xf8"))
	f.Add([]byte(" "), []byte{})
	f.Fuzz(func(t *testing.T, key, value []byte) {
		if len(key) > 0 {
			checkRoundTrip(t, Record{Key: key, Value: value})
		}
	})
}
