package resp

import (
	"bytes"
	"io"
	"slices"
)

// Limits bound what a [Reader] buffers for one command or reply.
type Limits struct {
	ArgumentsMax int // of a command
	BulkBytesMax int // of one argument
	BytesMax     int // of a command or reply, as sent
	// Unauthenticated lowers the limits to Redis's for a connection that has yet to log in: 10 arguments of 16 KiB.
	Unauthenticated bool
}

const (
	lineBytesMax                = 64 << 10 // an inline command, or a line that announces a length
	unauthenticatedArgumentsMax = 10
	unauthenticatedBulkBytesMax = 16 << 10

	bufferBytesMin  = 4 << 10
	bufferBytesKept = 64 << 10 // a larger buffer is released once it is empty
	argumentsKept   = 1 << 10
)

// A Reader reads commands or replies from a stream. Its buffer grows with the bytes received, never with a length that
// the peer announces, and parsing resumes where it stopped, so a slow sender costs no more than a fast one.
//
// What a Reader returns is valid until its next call. After an error other than the stream's, the framing is lost and
// the stream must be closed. A violation of the protocol by a command is an [Error] with Redis's text.
type Reader struct {
	Limits Limits // may change between calls

	source io.Reader
	buf    []byte // buf[start:] is received and not yet returned
	start  int
	full   bool // the last read filled the buffer

	parsed   int   // bytes after start that belong to the incomplete command or reply
	left     int64 // arguments or values that it still lacks; 0: its header is not parsed yet
	searched int   // bytes after start+parsed that hold no line break
	spans    []span
	args     [][]byte
}

// A span is an argument's place relative to Reader.start, which stays true when the buffer moves.
type span struct{ from, to int }

// NewReader returns a Reader that accepts a million arguments and 512 MiB.
func NewReader(source io.Reader) *Reader {
	return &Reader{source: source, Limits: Limits{ArgumentsMax: 1 << 20, BulkBytesMax: 512 << 20, BytesMax: 512 << 20}}
}

// Buffered returns the number of bytes that are received and not yet returned.
func (r *Reader) Buffered() int { return len(r.buf) - r.start }

// Fill reads from the stream once. It may be called again after a timeout.
func (r *Reader) Fill() error {
	r.makeRoom()
	n, err := r.source.Read(r.buf[len(r.buf):cap(r.buf)])
	r.buf = r.buf[:len(r.buf)+n]
	r.full = len(r.buf) == cap(r.buf)
	if n > 0 {
		return nil // the next read repeats the error
	}
	return err
}

func (r *Reader) makeRoom() {
	unread, size := r.buf[r.start:], cap(r.buf)
	switch {
	case size == 0, len(unread) == 0 && size > bufferBytesKept:
		size = bufferBytesMin
	case size > bufferBytesKept && len(unread) < size/8: // the start of a command must not keep an earlier one's room
		size = max(bufferBytesKept, 2*len(unread))
	case len(unread) > size/2, r.full && size < bufferBytesKept:
		size *= 2
	}
	if size != cap(r.buf) {
		r.buf = make([]byte, 0, size)
		clear(r.args[:cap(r.args)]) // they would keep the old buffer alive
	} else if r.start == 0 {
		return
	}
	r.buf, r.start = append(r.buf[:0], unread...), 0
	if cap(r.args) > argumentsKept {
		if r.left == 0 {
			r.spans = nil
		}
		r.args, r.spans = nil, slices.Clone(r.spans)
	}
}

// ReadCommand returns the next command, and waits for it if necessary.
func (r *Reader) ReadCommand() ([][]byte, error) {
	for {
		if args, err := r.Next(); args != nil || err != nil {
			return args, err
		}
		if err := r.Fill(); err != nil {
			return nil, err
		}
	}
}

// ReadValue returns the next reply, and waits for it if necessary.
func (r *Reader) ReadValue() (Value, error) {
	raw, err := r.ReadRaw()
	if err != nil {
		return Value{}, err
	}
	v, _, err := parse(raw, 0)
	return v, err
}

// ReadRaw returns the next reply as it was sent, and waits for it if necessary.
func (r *Reader) ReadRaw() ([]byte, error) {
	for {
		size, left, err := skip(r.buf[r.start+r.parsed:], max(r.left, 1))
		r.parsed, r.left = r.parsed+size, left
		switch {
		case err == nil:
			return r.take(), nil
		case err != ErrIncomplete:
			return nil, err
		case r.Buffered() > r.Limits.BytesMax:
			return nil, ErrTooLarge
		}
		if err := r.Fill(); err != nil {
			return nil, err
		}
	}
}

// Next returns the next command if all of it is buffered, and nil otherwise. It skips empty commands, as Redis does.
func (r *Reader) Next() (args [][]byte, err error) {
	for r.left == 0 {
		if r.Buffered() == 0 {
			return nil, nil
		}
		line, size, err := r.line()
		if size == 0 {
			return nil, err
		}
		r.parsed = size
		if len(line) == 0 || line[0] != '*' {
			r.take()
			if r.args, err = splitInline(line, r.args[:0]); err != nil || len(r.args) > 0 {
				return r.args, err
			}
		} else if err := r.beginArray(line[1:]); err != nil {
			return nil, err
		}
	}
	for r.left > 0 {
		if ok, err := r.argument(); !ok {
			return nil, err
		}
	}
	command := r.take()
	r.args = r.args[:0]
	for _, s := range r.spans {
		r.args = append(r.args, command[s.from:s.to:s.to])
	}
	return r.args, nil
}

func (r *Reader) beginArray(length []byte) error {
	n, ok := ParseInt(length)
	switch {
	case !ok || n > int64(r.Limits.ArgumentsMax):
		return protocolError("invalid multibulk length")
	case r.Limits.Unauthenticated && n > unauthenticatedArgumentsMax:
		return protocolError("unauthenticated multibulk length")
	case n <= 0:
		r.take()
	default:
		r.left, r.spans = n, r.spans[:0]
	}
	return nil
}

// argument parses one more argument, if all of it is buffered.
func (r *Reader) argument() (ok bool, err error) {
	line, size, err := r.line()
	if size == 0 {
		return false, err
	}
	if first := r.buf[r.start+r.parsed:][:1]; first[0] != '$' {
		return false, protocolError("expected '$', got '" + string(first) + "'")
	}
	n, ok := ParseInt(line[1:])
	switch {
	case !ok || n < 0 || n > int64(r.Limits.BulkBytesMax):
		return false, protocolError("invalid bulk length")
	case r.Limits.Unauthenticated && n > unauthenticatedBulkBytesMax:
		return false, protocolError("unauthenticated bulk length")
	}
	s := span{r.parsed + size, r.parsed + size + int(n)}
	if s.to+2 > r.Limits.BytesMax {
		return false, protocolError("too big request")
	}
	if s.to+2 > r.Buffered() {
		return false, nil
	}
	// Redis skips these two bytes unseen, and so stores a truncated value if the sender miscounted.
	if string(r.buf[r.start+s.to:][:2]) != "\r\n" {
		return false, protocolError("invalid bulk length")
	}
	r.spans, r.parsed, r.left = append(r.spans, s), s.to+2, r.left-1
	return true, nil
}

// line returns the next line without its line break, and its size with it. The size is 0 if the line is incomplete.
func (r *Reader) line() (line []byte, size int, err error) {
	b := r.buf[r.start+r.parsed:]
	end := bytes.IndexByte(b[r.searched:min(len(b), lineBytesMax)], '\n')
	switch {
	case end >= 0:
		end, r.searched = end+r.searched, 0
		return bytes.TrimSuffix(b[:end], []byte("\r")), end + 1, nil
	case len(b) < lineBytesMax:
		r.searched = len(b)
		return nil, 0, nil
	case r.left > 0:
		return nil, 0, protocolError("too big bulk count string")
	case b[0] == '*':
		return nil, 0, protocolError("too big mbulk count string")
	}
	return nil, 0, protocolError("too big inline request")
}

// take consumes what has been parsed.
func (r *Reader) take() []byte {
	b := r.buf[r.start : r.start+r.parsed : r.start+r.parsed]
	r.start, r.parsed = r.start+r.parsed, 0
	return b
}

func protocolError(text string) error { return Error("ERR Protocol error: " + text) }
