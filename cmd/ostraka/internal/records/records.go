// Package records reads and writes key-value pairs as JSON, CSV and TSV, for `ostraka import`, `ostraka export` and
// the JSON output of other commands. It knows nothing of a cluster: a Record is bytes.
//
//	file ─► decompress, decode ─► input ─┬─► splitter ─► table ──────────┬─► Record
//	        (encoding.go)                └─► JSON lines or JSON document ─┘
//
// A Reader takes a file as it was saved. What the file itself makes clear (compression, a byte order mark, line ends,
// the delimiter, the header row, the shape of JSON) is detected from its beginning. What is ambiguous is never guessed
// silently: the Reader warns, or fails with a *FileError, and names the flag of import that decides it.
//
// A Reader holds one record at a time, so its memory depends on ReadOptions.LineBytesMax and not on the input. A bad
// record is a *LineError, after which reading may go on. A Position includes a checksum of everything before it, so a
// resumed import either continues in the right place or finds that the file has changed.
//
// Readers and Writers are for one goroutine. Start reading at reader.go.
package records

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"
)

// Record is one key with its value, or a part of a collection.
type Record struct {
	Key, Value []byte
	// Version is written unless it is 0, and ignored on reading: the cluster assigns versions.
	Version uint64
	// TTL is the remaining time to live, in whole milliseconds; 0: none.
	TTL time.Duration
	// Lease is the key that this one expires with, in which case TTL is the lease's; nil: none.
	Lease []byte

	// The other fields are only in JSON. Database is the Redis database of the key.
	Database int
	// Type is set for a collection, which has no Value. A record of one has either Length or Members.
	Type    string
	Length  int64
	Members [][]byte
	// Offset is the position of the Members in a list. Part is PartHead, or says what they are in a stream.
	Offset int64
	Part   string
	// mayBeEmpty means that the record names its database, so that an empty key is no mistake.
	mayBeEmpty bool
}

// PartHead marks the first record of an exported collection, which replaces the key.
const PartHead = "head"

// NeedsRedis reports whether only Redis commands can write the record.
func (r *Record) NeedsRedis() bool { return r.Type != "" || r.Database != 0 || len(r.Key) == 0 }

// Format is a file format.
type Format string

const (
	// Detect has a Reader tell the format from the content.
	Detect Format = ""
	// JSONLines has one object per line: {"key":"…","value":"…"}, with key_base64 and value_base64 for bytes that are
	// not UTF-8, and optionally version, ttl_ms and lease or lease_base64. A Reader also takes indented objects, an
	// array of objects, and the output of `etcdctl get -w json`.
	JSONLines Format = "jsonl"
	// JSON is read like JSONLines, except that a single object without key and value members is a JSONObject.
	JSON Format = "json"
	// JSONObject is an object that maps keys to values.
	JSONObject Format = "json-object"
	// CSV is RFC 4180, read leniently: a quote inside an unquoted field stands for itself.
	CSV Format = "csv"
	// TSV is tab-separated, in one of the Dialects.
	TSV Format = "tsv"
)

// Dialect says what backslashes and quotes mean in a TSV file. The zero value reads like Escaped and reports cells that
// another dialect would read differently.
type Dialect string

const (
	// Escaped is what a Writer and PostgreSQL write: \t, \n, \r and \\ are escapes, and quotes are plain text.
	Escaped Dialect = "escaped"
	// Quoted is what spreadsheets write: cells are quoted as in CSV, and backslashes are plain text.
	Quoted Dialect = "quoted"
	// Raw has neither escapes nor quoting.
	Raw Dialect = "raw"
)

// FormatOfFile returns the format that a file's name implies, or Detect.
func FormatOfFile(name string) Format {
	switch extension := strings.ToLower(filepath.Ext(name)); extension {
	case ".gz", ".gzip", ".bz2":
		return FormatOfFile(name[:len(name)-len(extension)])
	case ".jsonl", ".ndjson":
		return JSONLines
	case ".json":
		return JSON
	case ".csv":
		return CSV
	case ".tsv", ".tab":
		return TSV
	}
	return Detect
}

// Names of members and columns.
const (
	nameKey      = "key"
	nameValue    = "value"
	nameTTL      = "ttl_ms"
	nameLease    = "lease"
	base64Suffix = "_base64"
)

// exportHeader is the first row of what a Writer writes as CSV or TSV.
var exportHeader = []string{
	nameKey, nameValue, nameKey + base64Suffix, nameValue + base64Suffix,
	"version", nameTTL, nameLease, nameLease + base64Suffix,
}

// LineError says what is wrong with the record on lines [First, Last], counted from 1. Reading may go on.
type LineError struct {
	First, Last int64
	Err         error
}

func (e *LineError) Error() string {
	if e.First == e.Last {
		return fmt.Sprintf("line %d: %v", e.First, e.Err)
	}
	return fmt.Sprintf("lines %d to %d: %v", e.First, e.Last, e.Err)
}

func (e *LineError) Unwrap() error { return e.Err }

// Causes of a LineError that callers tell apart.
var (
	ErrLineTooLong = errors.New("record is too long")
	ErrMissing     = errors.New("missing")
)

// FileError is a fault of the input as a whole, which skipping a line would not cure. Reading cannot go on.
type FileError struct {
	// Cause says what is wrong, and Hint what to do about it.
	Cause, Hint string
	// Usage: the options are invalid, or don't fit the file.
	Usage bool
}

func (e *FileError) Error() string { return e.Cause }

func fileErrorf(hint, format string, args ...any) error {
	return &FileError{Cause: fmt.Sprintf(format, args...), Hint: hint}
}

func usageErrorf(hint, format string, args ...any) error {
	return &FileError{Cause: fmt.Sprintf(format, args...), Hint: hint, Usage: true}
}

// Excerpt quotes the beginning of a text's first line, for a message.
func Excerpt[T string | []byte](text T) string {
	const bytesMax = 72
	short := string(text[:min(len(text), bytesMax)])
	if i := strings.IndexAny(short, "\r\n"); i >= 0 {
		short = short[:i]
	}
	format := "%q"
	if strings.ContainsAny(short, `"\`) {
		format = "%#q"
	}
	if len(short) < len(text) {
		return fmt.Sprintf(format+"...", strings.ToValidUTF8(short, ""))
	}
	return fmt.Sprintf(format, short)
}
