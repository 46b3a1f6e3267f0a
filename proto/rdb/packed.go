package rdb

import (
	"math/bits"
	"strconv"
)

// element is an element of a packed string: text, or an integer if text is nil.
type element struct {
	text    []byte
	integer int64
}

func (e element) appendTo(b []byte) []byte {
	if e.text == nil {
		return strconv.AppendInt(b, e.integer, 10)
	}
	return append(b, e.text...)
}

// packed is a cursor in one of the encodings in which Redis keeps many small elements in one string.
type packed struct {
	d    *decoder
	rest []byte
	read func(*packed) element
}

// packing opens the next string as a packed one. No other string may be read while the cursor is in use.
type packing func(*decoder) *packed

const packedEnd = 0xff

func (p *packed) more() bool { return len(p.rest) > 0 && p.d.ok() }

func (p *packed) next() element { return p.read(p) }

func (p *packed) integer() int64 {
	e := p.next()
	if e.text != nil {
		p.invalid()
	}
	return e.integer
}

func (p *packed) invalid() {
	if p.rest = nil; p.d.ok() {
		p.d.corrupt("invalid packed string")
	}
}

// take returns the next n bytes. If there are fewer it fails, and returns zeros enough for any number.
func (p *packed) take(n uint32) []byte {
	if uint64(n) > uint64(len(p.rest)) {
		p.invalid()
		return make([]byte, min(n, 8))
	}
	b := p.rest[:n]
	p.rest = p.rest[n:]
	return b
}

// openSized opens a string that begins with its size, has headerBytes before the elements, and ends in packedEnd.
func openSized(d *decoder, headerBytes int, read func(*packed) element) *packed {
	b, p := d.string(), &packed{d: d, read: read}
	if len(b) <= headerBytes || int64(little.Uint32(b)) != int64(len(b)) || b[len(b)-1] != packedEnd {
		p.invalid()
	} else {
		p.rest = b[headerBytes : len(b)-1]
	}
	return p
}

const listpackHeaderBytes = 6

// listpack is the packing of Redis 7, and of all streams: size (4), count (2), elements. Each ends in its own size.
func listpack(d *decoder) *packed { return openSized(d, listpackHeaderBytes, listpackElement) }

func listpackElement(p *packed) (e element) {
	before := len(p.rest)
	switch first := uint32(p.take(1)[0]); {
	case first < 0x80:
		e.integer = int64(first)
	case first < 0xc0:
		e.text = p.take(first & 0x3f)
	case first < 0xe0:
		e.integer = int64(first<<8|uint32(p.take(1)[0])) << 51 >> 51
	case first < 0xf0:
		e.text = p.take(first&0x0f<<8 | uint32(p.take(1)[0]))
	case first == 0xf0:
		e.text = p.take(little.Uint32(p.take(4)))
	case first <= 0xf3:
		e.integer = signed(p.take(first - 0xf1 + 2))
	case first == 0xf4:
		e.integer = signed(p.take(8))
	default:
		p.invalid()
	}
	// The size has 7 bits a byte. Redis before 8 adds a leading zero to the largest sizes of 2, 3 and 4 bytes.
	size := before - len(p.rest)
	if len(p.rest) > 0 && p.rest[0] == 0 {
		p.take(1)
	}
	p.take(uint32(sizeBytes(size)))
	return e
}

func sizeBytes(size int) int { return (bits.Len(uint(size)) + 6) / 7 }

// ziplist is the packing of Redis 6: size (4), offset of the last element (4), count (2), elements. Each begins with
// the size of the one before.
func ziplist(d *decoder) *packed { return openSized(d, 10, ziplistElement) }

var ziplistIntegerBytes = map[uint32]uint32{0xfe: 1, 0xc0: 2, 0xf0: 3, 0xd0: 4, 0xe0: 8}

func ziplistElement(p *packed) (e element) {
	if p.take(1)[0] == 0xfe {
		p.take(4)
	}
	switch first := uint32(p.take(1)[0]); {
	case first < 0x40:
		e.text = p.take(first)
	case first < 0x80:
		e.text = p.take(first&0x3f<<8 | uint32(p.take(1)[0]))
	case first == 0x80:
		e.text = p.take(big.Uint32(p.take(4)))
	case first >= 0xf1 && first <= 0xfd:
		e.integer = int64(first - 0xf1)
	case ziplistIntegerBytes[first] > 0:
		e.integer = signed(p.take(ziplistIntegerBytes[first]))
	default:
		p.invalid()
	}
	return e
}

// intset packs integers of one width: width (4), count (4), integers.
func intset(d *decoder) *packed {
	p := &packed{d: d, rest: d.string()}
	width, count := little.Uint32(p.take(4)), little.Uint32(p.take(4))
	if width != 2 && width != 4 && width != 8 || uint64(width)*uint64(count) != uint64(len(p.rest)) {
		p.invalid()
	}
	p.read = func(p *packed) element { return element{integer: signed(p.take(width))} }
	return p
}
