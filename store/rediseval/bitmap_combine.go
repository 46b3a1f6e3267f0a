package rediseval

import (
	"crypto/subtle"
	"encoding/binary"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() { register(handlers{"bitop": bitop}) }

const (
	// combinedBytesMax bounds the pages of BITOP's result. With their keys, they must fit into a transaction.
	combinedBytesMax    = 200 << 20
	errCombinedTooLarge = resp.Error("ERR the result of BITOP may take over 200 MiB: split the bitmaps over several keys")
)

type bitOperator uint8

const (
	bitAnd bitOperator = iota
	bitOr
	bitXor
	bitNot
)

func parseBitOperator(name []byte, sources int) (bitOperator, error) {
	switch {
	case is(name, "and"):
		return bitAnd, nil
	case is(name, "or"):
		return bitOr, nil
	case is(name, "xor"):
		return bitXor, nil
	case !is(name, "not"):
		return 0, errSyntax
	case sources != 1:
		return 0, resp.Error("ERR BITOP NOT must be called with a single source key.")
	}
	return bitNot, nil
}

func bitop(c *call) error {
	op, err := parseBitOperator(c.args[1], len(c.args)-3)
	if err != nil {
		return err
	}
	var sources []*key
	size, stored := 0, 0
	for _, name := range c.args[3:] {
		k, err := c.typed(name, store.TypeString)
		if err != nil {
			return err
		}
		sources, size = append(sources, k), max(size, k.stringLength())
		stored += len(k.value) + int(k.pages.Bytes)
	}
	switch {
	case size == 0:
		c.remove(c.key(c.args[2]))
	case !c.needsPages(size):
		c.combinePlain(op, sources, size)
	case size > combinedBytesMax && (op == bitNot || stored > combinedBytesMax):
		return errCombinedTooLarge
	default:
		c.combinePaged(op, sources, size)
	}
	c.out.Int(int64(size))
	return nil
}

func (c *call) combinePlain(op bitOperator, sources []*key, size int) {
	result, operations := c.padded(nil, size), len(sources)-1
	if op == bitNot {
		operations = 1
	}
	for range operations {
		c.surcharge(4 * size)
		c.spend(size)
	}
	op.combine(sources, size, func(part []byte, offset int) { copy(result[offset:], part) })
	c.setValue(c.key(c.args[2]), result, 0)
}

func (c *call) combinePaged(op bitOperator, sources []*key, size int) {
	c.spend(len(sources) * size / 2)
	c.surcharge(len(sources) * size / 2)
	destination := c.key(c.args[2]) // it may be a source too
	result := destination.newPagedString(size)
	op.combine(sources, size, result.writeAt)
	destination.takePagedString(result, 0)
	c.notify('$', "set", destination)
}

// combine computes size bytes of the result, a page at a time, and writes those that are not all zeros.
func (op bitOperator) combine(sources []*key, size int, write func(part []byte, offset int)) {
	words := (min(size, stringPage) + 7) / 8
	result, operand := make([]byte, 8*words), make([]byte, 8*words)
	for offset := 0; offset < size; offset += stringPage {
		if sources[0].readAt(result, offset); op == bitNot {
			op.apply(result, result)
		}
		for _, k := range sources[1:] {
			k.readAt(operand, offset)
			op.apply(result, operand)
		}
		if part := result[:min(stringPage, size-offset)]; !isZero(part) {
			write(part, offset)
		}
	}
}

// apply combines operand into result. Both have the same number of whole words.
func (op bitOperator) apply(result, operand []byte) {
	if op == bitXor {
		subtle.XORBytes(result, result, operand)
		return
	}
	for ; len(result) >= 8 && len(operand) >= 8; result, operand = result[8:], operand[8:] {
		word := binary.LittleEndian.Uint64(operand)
		switch op {
		case bitAnd:
			word &= binary.LittleEndian.Uint64(result)
		case bitOr:
			word |= binary.LittleEndian.Uint64(result)
		default:
			word = ^word
		}
		binary.LittleEndian.PutUint64(result, word)
	}
}
