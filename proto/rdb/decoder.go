package rdb

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"hash/crc64"
	"io"
	"math"
	"strconv"
)

var (
	little = binary.LittleEndian
	big    = binary.BigEndian
	jones  = crc64.MakeTable(0x95ac9329ac4bc9b5)
)

// updateChecksum continues Redis's CRC-64 which, unlike Go's, inverts neither its input nor its result.
func updateChecksum(sum uint64, b []byte) uint64 { return ^crc64.Update(^sum, jones, b) }

// decoder reads the format's numbers and strings. After an error it returns zeros, so only loops need to check.
type decoder struct {
	in     *bufio.Reader
	limits Limits
	// expanded is the size of all compressed strings so far.
	expanded int64

	// window is in's buffer, of which [0, used) has been read. The checksum takes it in one piece, which is faster.
	window   []byte
	used     int
	released int64
	sum      uint64

	// err ends the reading. unsupported only ends the emitting of the current value, which is still read to its end.
	err         error
	unsupported *UnsupportedError

	small            [16]byte
	text, compressed []byte
	out              batch
}

func (d *decoder) fail(err error) {
	if d.err == nil {
		d.err = err
	}
}

func (d *decoder) corrupt(what string) {
	d.fail(fmt.Errorf("%w: %s at offset %d", ErrCorrupt, what, d.offset()))
}

func (d *decoder) refuse(format string, args ...any) {
	if d.unsupported == nil {
		d.unsupported = &UnsupportedError{fmt.Sprintf(format, args...)}
	}
}

// ok reports whether what was read is fit to be decoded further and emitted.
func (d *decoder) ok() bool { return d.err == nil && d.unsupported == nil }

func (d *decoder) takeError() error {
	unsupported := d.unsupported
	if d.unsupported = nil; d.err == nil && unsupported != nil {
		return unsupported
	}
	return d.err
}

func (d *decoder) offset() int64 { return d.released + int64(d.used) }

// release adds what has been read to the checksum, and consumes it.
func (d *decoder) release() {
	d.sum = updateChecksum(d.sum, d.window[:d.used])
	d.in.Discard(d.used) // it is buffered
	d.released += int64(d.used)
	d.window, d.used = nil, 0
}

// some returns the next 1 to n bytes, or none after an error. They are valid until the next read.
func (d *decoder) some(n uint64) []byte {
	if d.err == nil && d.used == len(d.window) {
		d.release()
		if _, err := d.in.Peek(1); err == io.EOF {
			d.corrupt("unexpected end")
		} else {
			d.fail(err)
		}
		d.window, _ = d.in.Peek(d.in.Buffered())
	}
	if d.err != nil {
		return nil
	}
	b := d.window[d.used:]
	b = b[:min(n, uint64(len(b)))]
	d.used += len(b)
	return b
}

func (d *decoder) appendBytes(dst []byte, n uint64) []byte {
	for n > 0 && d.err == nil {
		b := d.some(n)
		dst, n = append(dst, b...), n-uint64(len(b))
	}
	return dst
}

func (d *decoder) skip(n uint64) {
	for n > 0 && d.err == nil {
		n -= uint64(len(d.some(n)))
	}
}

// fixed returns the next n <= 16 bytes, valid until the next read.
func (d *decoder) fixed(n int) []byte {
	clear(d.small[:])
	return d.appendBytes(d.small[:0], uint64(n))[:n]
}

func (d *decoder) byte() byte     { return d.fixed(1)[0] }
func (d *decoder) uint64() uint64 { return little.Uint64(d.fixed(8)) }

// checksum reads and compares the checksum. A server with "rdbchecksum no" writes 0.
func (d *decoder) checksum() {
	d.release()
	computed := d.sum
	if stored := d.uint64(); stored != computed && stored != 0 {
		d.corrupt("wrong checksum")
	}
}

const (
	length14 = 0x40
	length32 = 0x80
	length64 = 0x81
	// In place of a string's length:
	stringInt8  = 0xc0
	stringInt32 = 0xc2
	stringLZF   = 0xc3
)

func (d *decoder) length() uint64 { return d.lengthAfter(d.byte()) }

func (d *decoder) lengthAfter(first byte) uint64 {
	switch {
	case first < length14:
		return uint64(first)
	case first < length32:
		return uint64(first-length14)<<8 | uint64(d.byte())
	case first == length32:
		return uint64(big.Uint32(d.fixed(4)))
	case first == length64:
		return big.Uint64(d.fixed(8))
	}
	d.corrupt("invalid length")
	return 0
}

func (d *decoder) skipLengths(n int) {
	for range n {
		d.length()
	}
}

// repeat reads a count, and calls read that often. Each call must consume input.
func (d *decoder) repeat(read func()) {
	for n := d.length(); n > 0 && d.err == nil; n-- {
		read()
	}
}

// string returns the next string, which is valid until the next call.
func (d *decoder) string() []byte {
	d.text = d.appendString(d.text[:0])
	return d.text
}

func (d *decoder) appendString(dst []byte) []byte { return d.appendUpTo(dst, d.limits.StringBytesMax) }

func (d *decoder) appendUpTo(dst []byte, bytesMax int) []byte {
	first := d.byte()
	if first >= stringInt8 && first <= stringInt32 {
		return strconv.AppendInt(dst, signed(d.fixed(1<<(first-stringInt8))), 10)
	}
	stored, size := d.stringSizes(first)
	switch {
	case max(stored, size) > uint64(bytesMax):
		d.refuse("a string of %d bytes (the limit is %d)", size, bytesMax)
		d.skip(stored)
		return dst
	case first != stringLZF:
		return d.appendBytes(dst, size)
	}
	if d.expanded += int64(size); d.limits.ExpandedBytesMax > 0 && d.expanded > d.limits.ExpandedBytesMax {
		d.refuse("more than %d bytes of compressed strings", d.limits.ExpandedBytesMax)
		d.skip(stored)
		return dst
	}
	d.compressed = d.appendBytes(d.compressed[:0], stored)
	dst, ok := appendExpanded(dst, d.compressed, int(size))
	if !ok {
		d.corrupt("invalid LZF data")
	}
	return dst
}

func (d *decoder) stringSizes(first byte) (stored, size uint64) {
	switch {
	case first == stringLZF:
		return d.length(), d.length()
	case first >= stringInt8 && first <= stringInt32:
		stored = 1 << (first - stringInt8)
	default:
		stored = d.lengthAfter(first)
	}
	return stored, stored
}

func (d *decoder) skipString() {
	stored, _ := d.stringSizes(d.byte())
	d.skip(stored)
}

// signed decodes a little-endian integer of 1 to 8 bytes.
func signed(b []byte) int64 {
	var wide [8]byte
	copy(wide[8-len(b):], b)
	return int64(little.Uint64(wide[:])) >> (64 - 8*len(b))
}

// textScore reads a score as formats before version 8 have it.
func (d *decoder) textScore() float64 {
	switch size := d.byte(); size {
	case 253:
		return math.NaN()
	case 254:
		return math.Inf(1)
	case 255:
		return math.Inf(-1)
	default:
		return parseScore(d.appendBytes(nil, uint64(size)))
	}
}

// parseScore returns NaN, which is no valid score, for what is not a number.
func parseScore(text []byte) float64 {
	score, err := strconv.ParseFloat(string(text), 64)
	if err != nil {
		return math.NaN()
	}
	return score
}

// appendExpanded decompresses LZF, and reports whether that gave exactly size bytes.
//
//	000LLLLL bytes                 L+1 literal bytes
//	LLLDDDDD [length] DDDDDDDD     L+2 bytes from D+1 bytes back; if L is 7, length is added to it
func appendExpanded(dst, src []byte, size int) (_ []byte, ok bool) {
	start := len(dst)
	for len(src) >= 2 && len(dst)-start < size {
		control := int(src[0])
		src = src[1:]
		n := control >> 5
		if n == 0 {
			if control >= len(src) {
				return dst, false
			}
			dst, src = append(dst, src[:control+1]...), src[control+1:]
			continue
		}
		if n == 7 {
			if n, src = n+int(src[0]), src[1:]; len(src) == 0 {
				return dst, false
			}
		}
		from := len(dst) - (control&31<<8 | int(src[0])) - 1
		if src = src[1:]; from < start {
			return dst, false
		}
		for end := len(dst) + n + 2; len(dst) < end; { // the source may overlap what is being written
			dst = append(dst, dst[from:min(len(dst), from+end-len(dst))]...)
		}
	}
	return dst, len(src) == 0 && len(dst)-start == size
}
