package records

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
)

// Position is a place between two records. It counts the text after decompression and decoding. State files of
// interrupted imports store it, so its meaning must not change.
type Position struct {
	// Line is the line of the last byte before it, Offset the number of bytes before it, and CRC their CRC-32C.
	Line   int64  `json:"line"`
	Offset int64  `json:"offset"`
	CRC    uint32 `json:"crc32c"`
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

const (
	readBytes = 64 << 10
	// Detection looks at no more of the input than this.
	lookaheadBytes = 1 << 20
	lookaheadLines = 100
)

// input is a buffered reader that can look far ahead and knows its Position. It reads only when a caller needs more
// than is buffered, so records from a slow pipe are not held back. Any call may invalidate slices of buf.
type input struct {
	r io.Reader
	// err ended r. It applies once buf is empty.
	err error
	// buf is the part of store that has been read but not consumed.
	buf, store []byte
	// max bounds the bytes of a record.
	max int
	// crEndsLines: a CR ends a line even without an LF after it.
	crEndsLines bool

	at Position
	// last is the byte before at.
	last byte
}

func newInput(r io.Reader, max int) *input { return &input{r: r, max: max, last: '\n'} }

// Read lets a decompressor or decoder take over, including what has been looked at.
func (in *input) Read(b []byte) (int, error) {
	if !in.has(1) {
		return 0, in.err
	}
	n := copy(b, in.buf)
	in.buf = in.buf[n:]
	return n, nil
}

// has reads until n bytes are buffered, and reports whether the input had that many.
func (in *input) has(n int) bool {
	for len(in.buf) < n && in.err == nil {
		if held := len(in.buf); held == cap(in.buf) {
			if len(in.store) < held+readBytes/2 {
				in.store = make([]byte, held+max(0, min(held, in.max-held))+readBytes)
			}
			in.buf = in.store[:copy(in.store, in.buf)]
		}
		var read int
		read, in.err = in.r.Read(in.buf[len(in.buf):cap(in.buf)])
		in.buf = in.buf[:len(in.buf)+read]
	}
	return len(in.buf) >= n
}

// failure is the error that ended the input early, or nil.
func (in *input) failure() error {
	if in.err == nil || errors.Is(in.err, io.EOF) {
		return nil
	}
	return readError{in.err}
}

// readError is a failure of the input itself, after which reading cannot go on.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

// consume moves the Position over n buffered bytes and returns them.
func (in *input) consume(n int) []byte {
	taken := in.buf[:n:n]
	for _, b := range taken {
		if in.last == '\n' || in.last == '\r' && in.crEndsLines && b != '\n' {
			in.at.Line++
		}
		in.last = b
	}
	in.at.Offset += int64(n)
	in.at.CRC = crc32.Update(in.at.CRC, castagnoli, taken)
	in.buf = in.buf[n:]
	return taken
}

// nextLineNumber is the line of the next byte, provided that is not the LF of a CRLF.
func (in *input) nextLineNumber() int64 {
	if in.last == '\n' || in.last == '\r' && in.crEndsLines {
		return in.at.Line + 1
	}
	return in.at.Line
}

// detectLineEnds takes a file whose first line ends in a bare CR for one with CR line ends. In other files a bare CR
// is data. So it may be in a first line that is a record, and then the second line end has to agree.
func (in *input) detectLineEnds(firstIsRecord bool) {
	in.crEndsLines = true
	end, _ := in.lineEnd(0, lookaheadBytes)
	bare := end > 0 && in.buf[end-1] == '\r'
	if bare && firstIsRecord {
		second, _ := in.lineEnd(end, lookaheadBytes)
		bare = in.buf[second-1] != '\n' || len(content(in.buf[end:second])) == 0
	}
	in.crEndsLines = bare
}

// lineEnd returns the end of the line that begins at buf[from]. complete is false if the input failed, or more than
// limit bytes were buffered, before the line ended.
func (in *input) lineEnd(from, limit int) (end int, complete bool) {
	ends := "\n"
	if in.crEndsLines {
		ends = "\r\n"
	}
	for end = from; in.has(end + 1); {
		if i := bytes.IndexAny(in.buf[end:], ends); i >= 0 {
			if end += i + 1; in.buf[end-1] == '\r' && in.has(end+1) && in.buf[end] == '\n' {
				end++
			}
			return end, true
		}
		if end = len(in.buf); end > limit {
			return end, false
		}
	}
	return end, in.failure() == nil
}

// line consumes a line and returns it with its end. A line over the limit is consumed too, but not kept.
// Errors: io.EOF, ErrLineTooLong, readError.
func (in *input) line() ([]byte, error) {
	for length := 0; ; {
		end, complete := in.lineEnd(0, max(0, in.max-length))
		if !complete && in.failure() != nil {
			return nil, in.failure()
		}
		line := in.consume(end)
		switch length += end; {
		case !complete:
		case length == 0:
			return nil, io.EOF
		case length > in.max:
			return nil, in.tooLong(length)
		default:
			return line, nil
		}
	}
}

func (in *input) tooLong(length int) error {
	return fmt.Errorf("%w: %d bytes, --line-bytes-max is %d", ErrLineTooLong, length, in.max)
}

// peeker reads lines ahead of the Position without consuming them.
type peeker struct {
	in *input
	// offset in buf of the next line.
	offset int
}

// line is like input.line, but the end of the lookahead is io.EOF.
func (p *peeker) line() ([]byte, error) {
	from := p.offset
	end, complete := p.in.lineEnd(from, lookaheadBytes)
	if !complete || end == from || end > lookaheadBytes {
		return nil, io.EOF
	}
	p.offset = end
	return p.in.buf[from:end], nil
}

// firstLines yields the first lines that are not blank, without their ends, and the offset in buf of each.
func (in *input) firstLines() iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		for p, n := (peeker{in: in}), 0; n < lookaheadLines; {
			offset := p.offset
			line, err := p.line()
			if err != nil {
				return
			}
			if len(bytes.TrimSpace(line)) == 0 {
				continue
			}
			if n++; !yield(offset, content(line)) {
				return
			}
		}
	}
}

// content is a line without its end.
func content(line []byte) []byte {
	line = bytes.TrimSuffix(line, []byte("\n"))
	return bytes.TrimSuffix(line, []byte("\r"))
}
