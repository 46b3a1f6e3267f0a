package rediseval

import (
	"encoding/binary"
	"iter"
	"math/bits"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// A bitmap is a string. Bit 0 is the highest bit of its first byte, and the bits beyond its end are 0.

func init() {
	register(handlers{"getbit": getbit, "setbit": setbit, "bitcount": bitcount, "bitpos": bitpos})
}

var errBitOffset = resp.Error("ERR bit offset is not an integer or out of range")

func bitAt(bitmap []byte, i int64) byte {
	return bitmap[i>>3] >> (7 - i&7) & 1
}

func putBit(bitmap []byte, i int64, bit byte) {
	shift := 7 - i&7
	bitmap[i>>3] = bitmap[i>>3]&^(1<<shift) | bit<<shift
}

// parseBitOffset returns the bit at which the field with a number begins, if fields have a width.
func parseBitOffset(arg []byte, width int64) (int64, error) {
	const end = 8 * store.StringBytesMax
	n, ok := resp.ParseInt(arg)
	if !ok || n < 0 || n >= end || n*width >= end {
		return 0, errBitOffset
	}
	return n * width, nil
}

func getbit(c *call) error {
	offset, err := parseBitOffset(c.args[2], 1)
	if err != nil {
		return err
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	var b [1]byte
	k.readAt(b[:], int(offset>>3))
	c.out.Int(int64(bitAt(b[:], offset&7)))
	return nil
}

func setbit(c *call) error {
	offset, err := parseBitOffset(c.args[2], 1)
	if err != nil {
		return err
	}
	bit, ok := resp.ParseInt(c.args[3])
	if !ok || bit&^1 != 0 {
		return resp.Error("ERR bit is not an integer or out of range")
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	var b [1]byte
	at := int(offset >> 3)
	k.readAt(b[:], at)
	old := int64(bitAt(b[:], offset&7))
	if old != bit || at >= k.stringLength() {
		putBit(b[:], offset&7, byte(bit))
		c.overwrite(k, at, b[:], "setbit")
	}
	c.out.Int(old)
	return nil
}

// bitRange is inclusive positions, of which negative ones count from the end.
type bitRange struct {
	first, last int64
	unit        int64 // bits per position
}

// parseBitRange parses [first [last [BYTE|BIT]]].
func parseBitRange(args [][]byte) (r bitRange, err error) {
	r = bitRange{last: -1, unit: 8}
	if len(args) > 3 {
		return r, errSyntax
	}
	for i, position := range []*int64{&r.first, &r.last}[:min(len(args), 2)] {
		if *position, err = parseInt(args[i]); err != nil {
			return r, err
		}
	}
	if len(args) == 3 && is(args[2], "bit") {
		r.unit = 1
	} else if len(args) == 3 && !is(args[2], "byte") {
		return r, errSyntax
	}
	return r, nil
}

// in returns the range as the bits [from, to) of a bitmap.
func (r bitRange) in(bitmap *key) (from, to int64) {
	from, to = stringRange(r.first, r.last, int64(bitmap.stringLength())*8/r.unit)
	return from * r.unit, to * r.unit
}

// bitPart is the bits [from, to) of some bytes, which begin at the bit start of their bitmap.
type bitPart struct {
	bytes           []byte
	start, from, to int64
}

// bitParts yields the bits [from, to) of a bitmap.
func (k *key) bitParts(from, to int64) iter.Seq[bitPart] {
	return func(yield func(bitPart) bool) {
		start := from &^ 7
		for part := range k.stringParts(int(from>>3), int((to+7)>>3)) {
			size := 8 * int64(len(part))
			if !yield(bitPart{part, start, max(from-start, 0), min(to-start, size)}) {
				return
			}
			start += size
		}
	}
}

func bitcount(c *call) error {
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	if len(c.args) == 3 && k.exists {
		return errSyntax
	}
	r, err := parseBitRange(c.args[2:])
	if !k.exists || err == nil && r.last < r.first && r.first < 0 {
		c.out.Int(0)
		return nil
	}
	if err != nil {
		return err
	}
	from, to := r.in(k)
	c.spend(int(to-from) / 8)
	var n int64
	for part := range k.bitParts(from, to) {
		n += countBits(part.bytes, part.from, part.to)
	}
	c.out.Int(n)
	return nil
}

func countBits(bitmap []byte, from, to int64) (n int64) {
	for ; from < to && from&7 != 0; from++ {
		n += int64(bitAt(bitmap, from))
	}
	for ; from < to && to&7 != 0; to-- {
		n += int64(bitAt(bitmap, to-1))
	}
	for bitmap = bitmap[from>>3 : to>>3]; len(bitmap) >= 8; bitmap = bitmap[8:] {
		n += int64(bits.OnesCount64(binary.LittleEndian.Uint64(bitmap)))
	}
	for _, b := range bitmap {
		n += int64(bits.OnesCount8(b))
	}
	return n
}

func bitpos(c *call) error {
	bit, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	if bit&^1 != 0 {
		return resp.Error("ERR The bit argument must be 1 or 0.")
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	if !k.exists {
		c.out.Int(-bit)
		return nil
	}
	r, err := parseBitRange(c.args[3:])
	if err != nil {
		return err
	}
	from, to := r.in(k)
	position := to
	for part := range k.bitParts(from, to) {
		if found := findBit(part.bytes, part.from, part.to, byte(bit)); found < part.to {
			position = part.start + found
			break
		}
	}
	c.spend(int(position-from) / 8)
	c.surcharge(int(position-from) / 4)
	// Without a last position, the search for a 0 goes on beyond the end.
	if bounded := len(c.args) > 4; position == to && (bit == 1 || bounded || from == to) {
		position = -1
	}
	c.out.Int(position)
	return nil
}

// findBit returns the first position in [from, to) that has the bit, or else to.
func findBit(bitmap []byte, from, to int64, bit byte) int64 {
	without := uint64(bit) - 1 // a word that lacks the bit
	for from < to && bitAt(bitmap, from) != bit {
		if rest := bitmap[from>>3:]; len(rest) >= 8 && binary.LittleEndian.Uint64(rest) == without {
			from = from&^7 + 63
		}
		from++
	}
	return min(from, to)
}
