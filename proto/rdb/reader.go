// Package rdb reads the snapshot files and DUMP payloads of Redis and Valkey, and writes DUMP payloads.
//
// A value is never held whole. The reader turns it into ordinary commands of bounded size, such as RPUSH and XADD, much
// as a rewrite of an append-only file does. Input is not trusted: no length in it is allocated before its bytes have
// arrived. Nothing here reads a clock, so a state machine may use the package.
//
//	file      "REDIS0011" or "VALKEY080", records, 0xff, CRC-64
//	record    an opcode and its operands, or: type, key, value
//	payload   type, value, version (2 bytes), CRC-64
//
// Start with Reader. value.go has one row for each type.
package rdb

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
)

var (
	// ErrCorrupt means that the input is damaged, truncated, or not in this format.
	ErrCorrupt = errors.New("corrupt RDB data")
	// ErrNewer means that the input has a record of unknown length, so that nothing after it can be read.
	ErrNewer = errors.New("unknown RDB format")
)

// UnsupportedError names something that no commands can rebuild. It has been skipped, and reading may continue.
type UnsupportedError struct{ What string }

func (e *UnsupportedError) Error() string { return e.What + " is not supported" }

// Emit receives a command. The arguments are valid until it returns. An error ends the reading for good.
type Emit func(args [][]byte) error

// Limits bound the cost of reading. A value that exceeds one is unsupported.
type Limits struct {
	// StringBytesMax bounds each string, and each node of packed elements. Reading takes a few times that much memory.
	StringBytesMax int
	// SetBytesMax, unless it is 0, bounds the value of a SET. A key with a longer string is built by APPENDs, and is
	// bounded by Redis's 512 MiB in place of StringBytesMax.
	SetBytesMax int
	// ExpandedBytesMax bounds the sum of the compressed strings' sizes; 0: no limit.
	ExpandedBytesMax int64
	// UnusedFieldTTLs accepts a hash that is encoded with field TTLs if no field has one. Redis keeps that encoding
	// after HPERSIST, and chooses it for HSETEX. It is optional because RESTORE's past results must stay.
	UnusedFieldTTLs bool
}

// ExpansionMax is the most that compression can achieve: 264 bytes from 3.
const ExpansionMax = 88

const (
	opSlotInfo     = 244
	opFunction     = 245
	opModuleAux    = 247
	opIdle         = 248
	opFrequency    = 249
	opAux          = 250
	opResize       = 251
	opDeadline     = 252
	opDeadlineSecs = 253
	opSelect       = 254
	opEnd          = 255

	headerBytes = 9
	// checksumSince is the first version whose files end in a checksum.
	checksumSince = 5
)

// Key describes a key of a file.
type Key struct {
	Database int
	Name     []byte
	// Deadline is when the key expires, in Unix milliseconds; 0: never.
	Deadline int64
}

// Reader reads the keys of a file in order. It is for one goroutine.
type Reader struct {
	d        decoder
	header   string
	version  int
	valkey   bool
	database int
	// unread is the type of the value that follows, if Next has returned its key and Commands has not been called.
	unread *valueType

	// StreamDatabase is the database that is selected where the replication stream continues after this snapshot. It is
	// set before the first key.
	StreamDatabase int
	// AppendOnlyBase means that the snapshot begins an append-only file or directory, whose commands have the later
	// writes. It is set before the first key.
	AppendOnlyBase bool
}

// IsFile reports whether b is the beginning of a file.
func IsFile(b []byte) bool {
	_, _, ok := parseHeader(string(b[:min(len(b), headerBytes)]))
	return ok
}

func parseHeader(header string) (version int, valkey, ok bool) {
	digits, valkey := strings.CutPrefix(header, "VALKEY")
	if !valkey {
		digits, ok = strings.CutPrefix(header, "REDIS")
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	return int(n), valkey, (ok || valkey) && err == nil && len(header) == headerBytes
}

// NewReader reads a file's header. The Reader consumes nothing of in beyond the file's end.
//
// Later versions of the format have only ever added types, so a file is refused for its records, not for its version.
func NewReader(in *bufio.Reader, limits Limits) (*Reader, error) {
	r := &Reader{d: decoder{in: in, limits: limits}}
	r.header = string(r.d.fixed(headerBytes))
	var ok bool
	if r.version, r.valkey, ok = parseHeader(r.header); !ok {
		r.d.corrupt("no RDB header")
	}
	return r, r.d.err
}

// Next returns the next key, and io.EOF once the file has ended and its checksum is right. After an *UnsupportedError,
// which is about something other than a key's value, it may be called again.
func (r *Reader) Next() (Key, error) {
	d := &r.d
	if r.unread != nil {
		_ = r.Commands(nil, func([][]byte) error { return nil }) // an error that matters stays in d
	}
	var deadline int64
	for d.err == nil && d.unsupported == nil {
		op := d.byte()
		if op >= opSlotInfo {
			r.readRecord(op, &deadline)
			continue
		}
		if r.unread = typeOf(op, r.valkey); r.unread == nil {
			r.unknown(op)
			break
		}
		name := d.appendString(nil)
		if d.err == nil && d.unsupported == nil {
			return Key{Database: r.database, Name: name, Deadline: deadline}, nil
		}
	}
	return Key{}, d.takeError()
}

// Commands reads the value of the key that Next returned, and emits the commands that create it under name, where no
// such key exists. After any error, also an *UnsupportedError, what has been emitted is only a part of the value.
func (r *Reader) Commands(name []byte, emit Emit) error {
	typ := r.unread
	if r.unread = nil; typ == nil {
		panic("rdb: Commands without Next")
	}
	r.d.readValue(typ, name, emit)
	return r.d.takeError()
}

// Offset returns how many bytes have been read.
func (r *Reader) Offset() int64 { return r.d.offset() }

func (r *Reader) readRecord(op byte, deadline *int64) {
	d := &r.d
	switch op {
	case opEnd:
		if r.version >= checksumSince {
			d.checksum()
		}
		d.release()
		d.fail(io.EOF)
	case opSelect:
		r.database = int(min(d.length(), math.MaxInt32))
	case opDeadline:
		*deadline = max(int64(d.uint64()), 1)
	case opDeadlineSecs:
		*deadline = max(int64(little.Uint32(d.fixed(4)))*1000, 1)
	case opResize:
		d.skipLengths(2)
	case opSlotInfo:
		d.skipLengths(3)
	case opIdle:
		d.skipLengths(1)
	case opFrequency:
		d.byte()
	case opAux:
		switch string(d.string()) {
		case "repl-stream-db":
			r.StreamDatabase, _ = strconv.Atoi(string(d.string()))
		case "aof-base", "aof-preamble":
			r.AppendOnlyBase = string(d.string()) == "1"
		default:
			d.skipString()
		}
	case opModuleAux:
		d.refuse("the global data of module %s", d.skipModule())
	case opFunction:
		firstLine, _, _ := strings.Cut(string(d.string()), "\n")
		d.refuse("the function library %.80q", firstLine)
	default:
		r.unknown(op)
	}
}

func (r *Reader) unknown(op byte) {
	r.d.fail(fmt.Errorf("%w: record type %d at offset %d of a %s file", ErrNewer, op, r.d.offset()-1, r.header))
}
