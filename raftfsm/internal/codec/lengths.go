package codec

import (
	"errors"

	"github.com/vmihailenco/msgpack/v5"
)

// Unmarshal is msgpack.Unmarshal, but first rejects lengths that exceed the data. The library allocates a slice of the
// claimed length before it reads an element, so a few corrupt bytes could exhaust memory.
func Unmarshal(data []byte, v any) error {
	r := Reader{Data: data}
	if r.skip(0); r.Err != nil {
		return r.Err
	}
	return msgpack.Unmarshal(data, v)
}

// nestedMax is far more than anything that is written.
const nestedMax = 32

// skip passes over one value of any kind.
func (r *Reader) skip(depth int) {
	c := r.code()
	switch {
	case c <= 0x7f || c >= 0xe0: // a number
	case c&0xf0 == codeFixMap:
		r.skipElements(2*uint64(c&0x0f), depth)
	case c&0xf0 == codeFixArray:
		r.skipElements(uint64(c&0x0f), depth)
	case c&0xe0 == codeFixStr:
		r.take(int(c & 0x1f))
	case c >= codeFixExt1 && c <= codeFixExt16:
		r.take(1 + 1<<(c-codeFixExt1))
	}
	switch c {
	case codeUint8, codeInt8:
		r.take(1)
	case codeUint16, codeInt16:
		r.take(2)
	case codeUint32, codeInt32, codeFloat32:
		r.take(4)
	case codeUint64, codeInt64, codeFloat64:
		r.take(8)
	case codeBin8, codeStr8:
		r.take(int(r.big(1)))
	case codeBin16, codeStr16:
		r.take(int(r.big(2)))
	case codeBin32, codeStr32:
		r.take(int(r.big(4)))
	case codeExt8:
		r.take(int(r.big(1)) + 1)
	case codeExt16:
		r.take(int(r.big(2)) + 1)
	case codeExt32:
		r.take(int(r.big(4)) + 1)
	case codeArray16:
		r.skipElements(r.big(2), depth)
	case codeArray32:
		r.skipElements(r.big(4), depth)
	case codeMap16:
		r.skipElements(2*r.big(2), depth)
	case codeMap32:
		r.skipElements(2*r.big(4), depth)
	}
}

// The msgpack codes that only skip reads.
const (
	codeFixMap   = 0x80 // to 0x8f
	codeExt8     = 0xc7
	codeExt16    = 0xc8
	codeExt32    = 0xc9
	codeFloat32  = 0xca
	codeFloat64  = 0xcb
	codeFixExt1  = 0xd4
	codeFixExt16 = 0xd8
	codeMap16    = 0xde
	codeMap32    = 0xdf
)

var errNested = errors.New("nested too deeply")

// skipElements skips n values, each of which takes at least a byte.
func (r *Reader) skipElements(n uint64, depth int) {
	switch {
	case n > uint64(r.Left()):
		r.take(r.Left() + 1) // which there isn't
		return
	case depth == nestedMax:
		r.Fail(errNested)
		return
	}
	for ; n > 0 && r.Err == nil; n-- {
		r.skip(depth + 1)
	}
}
