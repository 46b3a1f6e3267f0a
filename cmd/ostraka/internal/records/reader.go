package records

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// LineBytesMaxDefault bounds a record's text. It fits the largest value that a cluster takes by default, 8 MiB, with
// every byte escaped in JSON.
const LineBytesMaxDefault = 64 << 20

// ReadOptions override what a Reader would detect. They mirror the flags of import, which messages name.
type ReadOptions struct {
	Format Format
	// Encoding is a WHATWG label such as "windows-1252", or "bytes" for no conversion and no check.
	Encoding string
	// SkipLines is the number of lines to pass over before anything is detected.
	SkipLines int
	// LineBytesMax bounds the text of a record; 0: LineBytesMaxDefault.
	LineBytesMax int

	// KeyColumn and ValueColumn are names in the header or of JSON members, or in CSV and TSV numbers from 1. "0" is
	// the whole record as written. Empty: key and value, or without a header columns 1 and 2.
	KeyColumn, ValueColumn string
	// TTLColumn replaces ttl_ms, and TTLUnit is the unit of its numbers; 0: milliseconds.
	TTLColumn string
	TTLUnit   time.Duration
	// IgnoreColumns are treated as if they were not there.
	IgnoreColumns []string

	// NoHeader: the first row of a CSV or TSV file is a record.
	NoHeader bool
	// Delimiter of a CSV file; 0: detect it.
	Delimiter byte
	// Dialect of a TSV file.
	Dialect Dialect
	// TrimSpace drops the spaces around the cells of a CSV or TSV file.
	TrimSpace bool

	// Warn is told where the input is ambiguous and how it was read, once for each kind of ambiguity. May be nil.
	Warn func(message string)
}

// Check validates the options without an input. Errors: a *FileError.
func (o ReadOptions) Check() error {
	switch {
	case !slices.Contains([]Format{Detect, JSONLines, JSON, JSONObject, CSV, TSV}, o.Format):
		return usageErrorf("use --format jsonl, json, json-object, csv or tsv", "unknown format %q", o.Format)
	case !slices.Contains([]Dialect{"", Escaped, Quoted, Raw}, o.Dialect):
		return usageErrorf("use --tsv-dialect escaped, quoted or raw", "unknown TSV dialect %q", o.Dialect)
	case o.Delimiter != 0 && !validDelimiter(o.Delimiter):
		return ErrDelimiter
	case o.Format == TSV && o.Delimiter != 0 && o.Delimiter != '\t':
		return usageErrorf("add --format csv", "the delimiter of a TSV file is a tab")
	case o.Format == JSONObject && o.KeyColumn+o.ValueColumn+o.TTLColumn != "":
		return usageErrorf("leave out the column flags, or use --format json", "a json-object file has no columns")
	case o.Encoding != "" && o.Encoding != encodingBytes:
		_, err := namedCharset(o.Encoding)
		return err
	}
	return nil
}

// decoder reads one format.
type decoder interface {
	// next consumes a record, which the caller may keep, or something between records (errNoRecord). Errors other
	// than io.EOF, a *FileError and a readError are about that record only.
	next() (Record, error)
}

var errNoRecord = errors.New("not a record")

// Reader reads records.
type Reader struct {
	in      *input
	o       ReadOptions
	decoder decoder
	// line is the first line of what is being decoded.
	line   int64
	warned map[string]bool
}

// NewReader detects how to read the input, and reads its header. An empty input is no error.
// Errors: a *FileError, or the input's.
func NewReader(source io.Reader, o ReadOptions) (*Reader, error) {
	if err := o.Check(); err != nil {
		return nil, err
	}
	o.LineBytesMax = cmp.Or(o.LineBytesMax, LineBytesMaxDefault)
	o.TTLUnit = cmp.Or(o.TTLUnit, time.Millisecond)
	in, err := openText(source, o)
	if err != nil {
		return nil, err
	}
	in.detectLineEnds(o.NoHeader && o.SkipLines == 0)
	for range o.SkipLines {
		if _, err := in.line(); err != nil && !errors.Is(err, ErrLineTooLong) {
			break
		}
	}
	r := &Reader{in: in, o: o, line: in.nextLineNumber(), warned: make(map[string]bool)}
	if r.decoder, err = r.newDecoder(); err != nil {
		return nil, cmp.Or(in.failure(), err) // a truncated input explains whatever else is wrong with it
	}
	return r, nil
}

func (r *Reader) newDecoder() (decoder, error) {
	// The first line may be too long to look at as a whole.
	start := bytes.TrimLeft(r.in.head(), jsonSpace)
	beginsAsJSON := len(start) > 0 && (start[0] == '{' || start[0] == '[')
	format := r.o.Format
	isTable := format == CSV || format == TSV
	if format == Detect && r.o.Dialect != "" {
		r.o.Format, isTable = TSV, true
	}
	if !isTable && (beginsAsJSON || r.hasJSONLine()) {
		return newJSONDecoder(r)
	}
	if !isTable && format != Detect {
		if _, err := newTable(r.silent()).findHeader(); err == nil {
			return nil, fileErrorf("use --format csv or tsv", "the input is not JSON, it looks like CSV or TSV")
		}
		return newJSONDecoder(r)
	}
	t := newTable(r)
	err := t.start()
	if err != nil && beginsAsJSON {
		return nil, usageErrorf("use --format json", "the input has no usable header, and looks like JSON")
	}
	return t, err
}

// hasJSONLine reports whether one of the first lines begins as JSON does, and no header comes before it.
func (r *Reader) hasJSONLine() bool {
	for offset, line := range r.in.firstLines() {
		if line = bytes.TrimSpace(line); line[0] == '{' || line[0] == '[' {
			return true
		}
		if _, err := newTable(r.silent()).headerAt(offset); err == nil || r.o.NoHeader {
			return false
		}
	}
	return false
}

// silent returns a Reader of the same input that does not warn, for trying something out.
func (r *Reader) silent() *Reader {
	trial := *r
	trial.o.Warn = nil
	return &trial
}

// Next returns the next record, which is the caller's, or io.EOF. After a *LineError reading may go on with the next
// record. Any other error is final.
func (r *Reader) Next() (Record, error) {
	for {
		if record, err := r.step(); !errors.Is(err, errNoRecord) {
			return record, err
		}
	}
}

// step is one call of the decoder, with the place added to its error.
func (r *Reader) step() (Record, error) {
	r.line = r.in.nextLineNumber()
	record, err := r.decoder.next()
	if err == nil && len(record.Key) == 0 && !record.mayBeEmpty {
		err = errEmptyKey
	}
	if err == nil || errors.Is(err, errNoRecord) || errors.Is(err, io.EOF) {
		return record, err
	}
	_, badFile := errors.AsType[*FileError](err)
	if _, badRead := errors.AsType[readError](err); badFile || badRead {
		return Record{}, fmt.Errorf("line %d: %w", r.line, err)
	}
	return Record{}, &LineError{First: r.line, Last: max(r.line, r.in.at.Line), Err: err}
}

var errEmptyKey = errors.New("the key is empty")

// Position is the end of the record that Next last returned or reported.
func (r *Reader) Position() Position { return r.in.at }

// ErrChanged: the input before a Position is not what it was when the Position was taken.
var ErrChanged = errors.New("the input has changed")

// SkipTo advances to a Position of an earlier Reader with the same input and options. It decodes what it skips, since
// a place inside a JSON document means nothing without what came before. Errors: ErrChanged, or a final one of Next.
func (r *Reader) SkipTo(p Position) error {
	for r.in.at.Offset < p.Offset {
		_, err := r.step()
		if errors.Is(err, io.EOF) {
			break
		}
		if _, badLine := errors.AsType[*LineError](err); err != nil && !badLine && !errors.Is(err, errNoRecord) {
			return err
		}
	}
	if r.in.at.Offset != p.Offset || r.in.at.CRC != p.CRC {
		return fmt.Errorf("%w at or before line %d", ErrChanged, p.Line)
	}
	return nil
}

// warnOnce warns about the current line, unless there has been a warning of this kind.
func (r *Reader) warnOnce(kind, format string, args ...any) {
	if r.o.Warn != nil && !r.warned[kind] {
		r.warned[kind] = true
		r.o.Warn(fmt.Sprintf("line %d: ", r.line) + fmt.Sprintf(format, args...))
	}
}
