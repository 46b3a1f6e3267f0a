package rediseval

import (
	"bytes"
	"math"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() { register(handlers{"bitfield": bitfield, "bitfield_ro": bitfield}) }

// A bitField is an integer within a bitmap, highest bit first.
type bitField struct {
	offset, width int64
	signed        bool
}

type fieldAction uint8

const (
	fieldGet fieldAction = iota
	fieldSet
	fieldIncrement
)

type overflowRule uint8

const (
	overflowWrap overflowRule = iota
	overflowSaturate
	overflowFail
)

// A fieldOp is one operation of a BITFIELD command.
type fieldOp struct {
	bitField
	action   fieldAction
	operand  int64
	overflow overflowRule
}

func bitfield(c *call) error {
	ops, err := parseFieldOps(c.args[2:])
	if err != nil {
		return err
	}
	size := 0 // that the writes need
	for _, op := range ops {
		if op.action != fieldGet {
			size = max(size, int((op.offset+op.width+7)/8))
		}
	}
	if size > 0 && is(c.args[0], "bitfield_ro") {
		return resp.Error("ERR BITFIELD_RO only supports the GET subcommand")
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	grown, changed := size > k.stringLength(), false
	if size > 0 {
		k.extend(size)
	}
	c.out.Array(len(ops))
	var buffer [9]byte // a field of 64 bits may begin within a byte
	for _, op := range ops {
		at := int(op.offset >> 3)
		op.offset &= 7
		window := buffer[:(op.offset+op.width+7)/8]
		k.readAt(window, at)
		old := op.load(window)
		n, ok := op.apply(window, old)
		if !ok {
			c.out.Null()
			continue
		}
		if c.out.Int(n); op.action != fieldGet && (grown || op.load(window) != old) {
			k.writeAt(window, at)
			changed = true
		}
	}
	if grown || changed {
		k.write(keepDeadline)
	}
	if changed {
		c.notify('$', "setbit", k)
	}
	return nil
}

func parseFieldOps(args [][]byte) (ops []fieldOp, err error) {
	overflow := overflowWrap
	for len(args) > 0 {
		op, words := fieldOp{overflow: overflow}, 4
		switch {
		case is(args[0], "overflow") && len(args) >= 2:
			if overflow, err = parseOverflowRule(args[1]); err != nil {
				return nil, err
			}
			args = args[2:]
			continue
		case is(args[0], "get") && len(args) >= 3:
			words = 3
		case is(args[0], "set") && len(args) >= 4:
			op.action = fieldSet
		case is(args[0], "incrby") && len(args) >= 4:
			op.action = fieldIncrement
		default:
			return nil, errSyntax
		}
		if op.bitField, err = parseBitField(args[1], args[2]); err == nil && op.action != fieldGet {
			op.operand, err = parseInt(args[3])
		}
		if err != nil {
			return nil, err
		}
		ops, args = append(ops, op), args[words:]
	}
	return ops, nil
}

func parseOverflowRule(arg []byte) (overflowRule, error) {
	switch {
	case is(arg, "wrap"):
		return overflowWrap, nil
	case is(arg, "sat"):
		return overflowSaturate, nil
	case is(arg, "fail"):
		return overflowFail, nil
	}
	return 0, resp.Error("ERR Invalid OVERFLOW type specified")
}

// parseBitField parses a type such as "u8", and an offset in bits or, after "#", in fields.
func parseBitField(typ, offset []byte) (f bitField, err error) {
	if len(typ) > 0 && (typ[0] == 'i' || typ[0] == 'u') {
		f.signed = typ[0] == 'i'
		f.width, _ = resp.ParseInt(typ[1:])
	}
	if f.width < 1 || f.width > 64 || f.width == 64 && !f.signed {
		return f, resp.Error("ERR Invalid bitfield type. Use something like i16 u8. " +
			"Note that u64 is not supported but i64 is.")
	}
	if number, ok := bytes.CutPrefix(offset, []byte("#")); ok {
		f.offset, err = parseBitOffset(number, f.width)
	} else {
		f.offset, err = parseBitOffset(offset, 1)
	}
	return f, err
}

// apply returns the operation's reply, or false if it failed by overflow. old is what the field holds.
func (op fieldOp) apply(bitmap []byte, old int64) (int64, bool) {
	if op.action == fieldGet {
		return old, true
	}
	base := old
	if op.action == fieldSet {
		base = 0
	}
	n := base + op.operand
	if bound, overflows := op.exceeded(base); overflows {
		switch op.overflow {
		case overflowFail:
			return 0, false
		case overflowSaturate:
			n = bound
		}
	}
	op.store(bitmap, n)
	if op.action == fieldSet {
		return old, true
	}
	return op.load(bitmap), true
}

// exceeded reports whether base plus the operand is outside the field's range, and returns the bound that it passes.
func (op fieldOp) exceeded(base int64) (bound int64, overflows bool) {
	high := int64(math.MaxInt64) >> (64 - op.width)
	low := -high - 1
	if !op.signed {
		low, high = 0, high<<1|1
	}
	// As uint64, the distances to the bounds are exact. Redis reads what is SET in an unsigned field as unsigned.
	if op.operand >= 0 || op.action == fieldSet && !op.signed {
		return high, uint64(op.operand) > uint64(high-base)
	}
	return low, uint64(-op.operand) > uint64(base-low)
}

func (f bitField) load(bitmap []byte) (n int64) {
	for i := range f.width {
		n = n<<1 | int64(bitAt(bitmap, f.offset+i))
	}
	if f.signed {
		return n << (64 - f.width) >> (64 - f.width)
	}
	return n
}

// store writes the low bits of n.
func (f bitField) store(bitmap []byte, n int64) {
	for i := range f.width {
		putBit(bitmap, f.offset+i, byte(n>>(f.width-1-i)&1))
	}
}
