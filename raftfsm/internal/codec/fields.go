package codec

import (
	"encoding/binary"
	"fmt"
	"io"

	"github.com/vmihailenco/msgpack/v5"
)

// These functions append msgpack fields to a slice, and Reader reads them from one.
//
// Every write is encoded once and decoded on each replica. The library's Encoder and Decoder go through an io.Writer
// and an io.Reader for each field, and allocate for every key and value. The bytes are the same as the library's:
// FuzzFields compares the two.

// Msgpack's codes, by its specification. Numbers -32..127 are their own code.
const (
	codeFixArray = 0x90 // to 0x9f: up to 15 elements
	codeFixStr   = 0xa0 // to 0xbf: up to 31 bytes
	codeNil      = 0xc0
	codeBin8     = 0xc4
	codeBin16    = 0xc5
	codeBin32    = 0xc6
	codeUint8    = 0xcc
	codeUint16   = 0xcd
	codeUint32   = 0xce
	codeUint64   = 0xcf
	codeInt8     = 0xd0
	codeInt16    = 0xd1
	codeInt32    = 0xd2
	codeInt64    = 0xd3
	codeStr8     = 0xd9
	codeStr16    = 0xda
	codeStr32    = 0xdb
	codeArray16  = 0xdc
	codeArray32  = 0xdd
)

func AppendArray(b []byte, n int) []byte {
	switch {
	case n < 16:
		return append(b, codeFixArray|byte(n))
	case n < 1<<16:
		return binary.BigEndian.AppendUint16(append(b, codeArray16), uint16(n))
	}
	return binary.BigEndian.AppendUint32(append(b, codeArray32), uint32(n))
}

func AppendUint(b []byte, v uint64) []byte {
	switch {
	case v <= 0x7f:
		return append(b, byte(v))
	case v < 1<<8:
		return append(b, codeUint8, byte(v))
	case v < 1<<16:
		return binary.BigEndian.AppendUint16(append(b, codeUint16), uint16(v))
	case v < 1<<32:
		return binary.BigEndian.AppendUint32(append(b, codeUint32), uint32(v))
	}
	return binary.BigEndian.AppendUint64(append(b, codeUint64), v)
}

func AppendInt(b []byte, v int64) []byte {
	switch {
	case v >= 0:
		return AppendUint(b, uint64(v))
	case v >= -32:
		return append(b, byte(v))
	case v >= -1<<7:
		return append(b, codeInt8, byte(v))
	case v >= -1<<15:
		return binary.BigEndian.AppendUint16(append(b, codeInt16), uint16(v))
	case v >= -1<<31:
		return binary.BigEndian.AppendUint32(append(b, codeInt32), uint32(v))
	}
	return binary.BigEndian.AppendUint64(append(b, codeInt64), uint64(v))
}

// AppendBytes tells nil from empty, as the library does.
func AppendBytes(b, v []byte) []byte {
	n := len(v)
	switch {
	case v == nil:
		return append(b, codeNil)
	case n < 1<<8:
		b = append(b, codeBin8, byte(n))
	case n < 1<<16:
		b = binary.BigEndian.AppendUint16(append(b, codeBin16), uint16(n))
	default:
		b = binary.BigEndian.AppendUint32(append(b, codeBin32), uint32(n))
	}
	return append(b, v...)
}

// Reader reads fields and keeps the first error; after it every field reads as zero.
type Reader struct {
	Data []byte
	at   int // of what is left: <= len(data)
	Err  error
}

func (r *Reader) Left() int { return len(r.Data) - r.at }

func (r *Reader) Fail(err error) {
	if r.Err == nil {
		r.Err = err
	}
	r.at = len(r.Data)
}

// take returns the next n bytes; nil: they aren't there.
func (r *Reader) take(n int) []byte {
	if n > r.Left() {
		r.Fail(io.ErrUnexpectedEOF)
		return nil
	}
	r.at += n
	return r.Data[r.at-n : r.at : r.at]
}

// code returns the first byte of a field; Nil, which reads as zero everywhere, after an error.
func (r *Reader) code() byte {
	if r.at >= len(r.Data) {
		r.Fail(io.ErrUnexpectedEOF)
		return codeNil
	}
	r.at++
	return r.Data[r.at-1]
}

// big reads a big-endian number of 1, 2, 4 or 8 bytes.
func (r *Reader) big(size int) uint64 {
	b := r.take(size)
	if b == nil {
		return 0
	}
	switch size {
	case 1:
		return uint64(b[0])
	case 2:
		return uint64(binary.BigEndian.Uint16(b))
	case 4:
		return uint64(binary.BigEndian.Uint32(b))
	}
	return binary.BigEndian.Uint64(b)
}

// Int reads any integer. One above MaxInt64 wraps around, so that Uint can wrap it back.
func (r *Reader) Int() int64 {
	c := r.code()
	if c <= 0x7f || c >= 0xe0 {
		return int64(int8(c))
	}
	switch c {
	case codeNil:
		return 0
	case codeUint8:
		return int64(r.big(1))
	case codeUint16:
		return int64(r.big(2))
	case codeUint32:
		return int64(r.big(4))
	case codeUint64, codeInt64:
		return int64(r.big(8))
	case codeInt8:
		return int64(int8(r.big(1)))
	case codeInt16:
		return int64(int16(r.big(2)))
	case codeInt32:
		return int64(int32(r.big(4)))
	}
	r.Fail(fmt.Errorf("code %#x where a number is wanted", c))
	return 0
}

func (r *Reader) Uint() uint64 { return uint64(r.Int()) }

func (r *Reader) UintMax(most uint64) uint64 {
	v := r.Uint()
	if v > most {
		r.Fail(fmt.Errorf("%d where at most %d is allowed", v, most))
		return 0
	}
	return v
}

func (r *Reader) Array(most int) int {
	c := r.code()
	n := uint64(0)
	switch {
	case c&0xf0 == codeFixArray:
		n = uint64(c & 0x0f)
	case c == codeArray16:
		n = r.big(2)
	case c == codeArray32:
		n = r.big(4)
	default:
		r.Fail(fmt.Errorf("code %#x where an array is wanted", c))
	}
	if n > uint64(most) {
		r.Fail(fmt.Errorf("array of %d, at most %d are allowed", n, most))
		return 0
	}
	return int(n)
}

// Fields reads the header of an array that must have exactly so many elements.
func (r *Reader) Fields(what string, want int) {
	if n := r.Array(want); r.Err == nil && n != want {
		r.Fail(fmt.Errorf("%s of %d fields, want %d", what, n, want))
	}
}

// Bytes returns a field's bytes, or nil if it is empty. They alias Data, so a false length allocates nothing.
func (r *Reader) Bytes() []byte {
	c := r.code()
	n := uint64(0)
	switch {
	case c == codeNil:
		return nil
	case c&0xe0 == codeFixStr:
		n = uint64(c & 0x1f)
	case c == codeBin8 || c == codeStr8:
		n = r.big(1)
	case c == codeBin16 || c == codeStr16:
		n = r.big(2)
	case c == codeBin32 || c == codeStr32:
		n = r.big(4)
	default:
		r.Fail(fmt.Errorf("code %#x where bytes are wanted", c))
	}
	switch {
	case n == 0:
		return nil
	case n > uint64(r.Left()):
		r.Fail(fmt.Errorf("%d bytes claimed, %d left", n, r.Left()))
		return nil
	}
	return r.take(int(n))
}

// Writer writes fields to a stream and keeps the first error.
type Writer struct {
	Enc *msgpack.Encoder
	Err error
}

func (w *Writer) note(err error) {
	if w.Err == nil {
		w.Err = err
	}
}
func (w *Writer) Array(n int)    { w.note(w.Enc.EncodeArrayLen(n)) }
func (w *Writer) Uint(v uint64)  { w.note(w.Enc.EncodeUint(v)) }
func (w *Writer) Int(v int64)    { w.note(w.Enc.EncodeInt(v)) }
func (w *Writer) Bytes(b []byte) { w.note(w.Enc.EncodeBytes(b)) }
