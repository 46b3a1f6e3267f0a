package records

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Line is a record as a line of JSON.
type Line struct {
	Key         *string `json:"key,omitempty"`
	KeyBase64   *string `json:"key_base64,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	Version     uint64  `json:"version,omitempty"`
	TTLMillis   int64   `json:"ttl_ms,omitempty"`
	Lease       *string `json:"lease,omitempty"`
	LeaseBase64 *string `json:"lease_base64,omitempty"`
	RedisLine
}

// NewLine puts bytes that are not UTF-8 into base64.
func NewLine(r Record) Line {
	l := Line{Version: r.Version, TTLMillis: r.TTL.Milliseconds(), RedisLine: newRedisLine(r)}
	l.Key, l.KeyBase64 = PlainOrCoded(r.Key)
	if r.Type == "" {
		l.Value, l.ValueBase64 = PlainOrCoded(r.Value)
	}
	if len(r.Lease) > 0 {
		l.Lease, l.LeaseBase64 = PlainOrCoded(r.Lease)
	}
	return l
}

// PlainOrCoded returns bytes as text, or in base64 where they are not UTF-8; the other is nil.
func PlainOrCoded(b []byte) (plain, coded *string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, nil
	}
	s := base64.StdEncoding.EncodeToString(b)
	return nil, &s
}

// Writer writes records so that a Reader with default options reads back the same bytes.
type Writer struct {
	out *bufio.Writer
	// json is nil for CSV and TSV, which have a delimiter and a way to escape a cell instead.
	json      *json.Encoder
	delimiter string
	escape    func(cell string) string
}

// NewWriter buffers: call Flush at the end. The format must be JSONLines, CSV or TSV.
func NewWriter(w io.Writer, f Format) *Writer {
	writer := &Writer{out: bufio.NewWriterSize(w, 64<<10)}
	switch f {
	case JSONLines:
		writer.json = json.NewEncoder(writer.out)
		writer.json.SetEscapeHTML(false)
		return writer
	case CSV:
		writer.delimiter, writer.escape = ",", quoteCSV
	case TSV:
		writer.delimiter, writer.escape = "\t", tsvEscaper.Replace
	default:
		panic("records: no writer for format " + f)
	}
	writer.writeRow(exportHeader...) // only fills the buffer
	return writer
}

// Write writes a record. Errors are the output's.
func (w *Writer) Write(r Record) error {
	if w.json != nil {
		return w.json.Encode(NewLine(r))
	}
	key, keyCoded := cellsOf(r.Key)
	value, valueCoded := cellsOf(r.Value)
	lease, leaseCoded := cellsOf(r.Lease)
	version, ttl := numberCell(r.Version), numberCell(uint64(r.TTL.Milliseconds()))
	return w.writeRow(key, value, keyCoded, valueCoded, version, ttl, lease, leaseCoded)
}

// Flush writes what is buffered.
func (w *Writer) Flush() error { return w.out.Flush() }

func (w *Writer) writeRow(cells ...string) error {
	for i, cell := range cells {
		if i > 0 {
			w.out.WriteString(w.delimiter)
		}
		w.out.WriteString(w.escape(cell))
	}
	return w.out.WriteByte('\n') // a bufio.Writer's first error sticks
}

func numberCell(n uint64) string {
	if n == 0 {
		return ""
	}
	return strconv.FormatUint(n, 10)
}

// textMark precedes base64 that begins with a plus sign, which a spreadsheet would take for a formula too.
const textMark = "'"

// cellsOf returns bytes as a plain cell or, if they are not UTF-8 or could be a formula, as a base64 cell. The usual
// defence, an apostrophe before the text, would change the data for every other program that reads the file.
func cellsOf(b []byte) (plain, coded string) {
	if text := string(b); utf8.Valid(b) && !couldBeFormula(text) {
		return text, ""
	}
	if coded = base64.StdEncoding.EncodeToString(b); coded[0] == '+' {
		return "", textMark + coded
	}
	return "", coded
}

var negativeNumber = regexp.MustCompile(`^-\d+(\.\d+)?([eE][+-]?\d+)?$`)

// couldBeFormula reports whether a spreadsheet might evaluate a cell. Importers may drop leading spaces and quotes, and
// split at semicolons and tabs whatever the file's delimiter is. A negative number is no formula.
func couldBeFormula(cell string) bool {
	if strings.HasPrefix(cell, "\t") || strings.HasPrefix(cell, "\r") {
		return true
	}
	for piece := range strings.FieldsFuncSeq(cell, func(r rune) bool { return r == ';' || r == '\t' }) {
		piece = strings.TrimLeftFunc(piece, func(r rune) bool { return r == '"' || r == ' ' || !unicode.IsPrint(r) })
		first, _ := utf8.DecodeRuneInString(piece)
		if strings.ContainsRune("=+-@＝＋－＠", first) && !negativeNumber.MatchString(piece) {
			return true
		}
	}
	return false
}

func quoteCSV(cell string) string {
	if !strings.ContainsAny(cell, ",\"\r\n") {
		return cell
	}
	return `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
}

var tsvEscaper = strings.NewReplacer("\t", `\t`, "\n", `\n`, "\r", `\r`, `\`, `\\`)
