package redis

import (
	"iter"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// Key is an argument that names a key, and the rights that the command needs on it.
type Key struct {
	Index       int
	Read, Write bool
}

// Keys yields the keys among a command's arguments, which may be malformed. Channels are not keys.
func (c *Command) Keys(args [][]byte) iter.Seq[Key] {
	return func(yield func(Key) bool) { c.eachKey(args, yield) }
}

func (c *Command) eachKey(args [][]byte, yield func(Key) bool) {
	for _, spec := range c.keys {
		if spec.access == channel {
			continue
		}
		s := spec.in(args)
		for i := s.first; i <= s.last; i += s.step {
			if !yield(Key{Index: i, Read: s.access&r != 0, Write: s.access&w != 0}) {
				return
			}
		}
	}
}

// KeyRange returns the positions of the keys as COMMAND INFO reports them: last counts from the end if it is negative,
// and all are 0 if no key has a fixed position. movable is true if other keys are found by reading the arguments.
func (c *Command) KeyRange() (first, last, step int, movable bool) {
	for _, spec := range c.keys {
		if spec.first == 0 {
			movable = true
			continue
		}
		if first == 0 {
			first, step = spec.first, spec.step
		}
		last = spec.last
	}
	return first, last, step, movable
}

// CursorHashBits is how many low bits of a SCAN cursor are a position within a slot. The slot is above them, and the
// whole fits a float64, which is how some clients keep it.
const CursorHashBits = 38

// Slot returns the slot to which a command in database db is routed: that of its first key. It returns false if no
// slot is better than another.
func (c *Command) Slot(db int, args [][]byte) (shard.Slot, bool) {
	for _, spec := range c.keys {
		if s := spec.in(args); s.first <= s.last {
			if s.access == channel {
				db = 0
			}
			return shard.SlotIn(db, args[s.first]), true
		}
	}
	switch c.Name {
	case "publish":
		return 0, true
	case "cluster|countkeysinslot", "cluster|getkeysinslot":
		return slotAt(args, 2, 0)
	case "flushall", "flushstep", "script|exists", "script|flush", "script|load", "scriptcount":
		return 0, false
	case "scan":
		if db == 0 {
			return slotAt(args, 1, CursorHashBits)
		}
	}
	return shard.SlotIn(db, nil), db != 0
}

// slotAt reads a slot from the high bits of an argument. Anything else goes to slot 0, whose shard words the error.
func slotAt(args [][]byte, i, shift int) (shard.Slot, bool) {
	if i < len(args) {
		if n, err := strconv.ParseUint(string(args[i]), 10, 64); err == nil && n>>shift < shard.SlotCount {
			return shard.Slot(n >> shift), true
		}
	}
	return 0, true
}

// access is the rights that a command needs on a key.
type access uint8

const (
	channel access = iota // no key, but routed like one
	r
	w
	rw
)

// span is the arguments first, first+step, … up to last.
type span struct {
	first, last, step int
	access            access
}

// keySpec says where some of a command's keys are. If they have no fixed position, first is 0.
type keySpec struct {
	span
	find func(args [][]byte, s span) span // adapts the span to the arguments; may be nil
}

// in returns the positions in args. They are valid indexes, or first > last.
func (k keySpec) in(args [][]byte) span {
	s := k.span
	if k.find != nil {
		s = k.find(args, s)
	}
	if s.last < 0 {
		s.last += len(args)
	}
	s.first, s.last = max(s.first, 1), min(s.last, len(args)-1)
	return s
}

// at is one key.
func at(i int, a access) keySpec { return between(i, i, 1, a) }

// from is the keys from an argument to the last.
func from(first int, a access) keySpec { return between(first, -1, 1, a) }

func between(first, last, step int, a access) keySpec {
	return keySpec{span: span{first, last, step, a}}
}

func found(a access, find func(args [][]byte, s span) span) keySpec {
	return keySpec{span{step: 1, access: a}, find}
}

// counted is the keys that follow their number, which is argument i.
func counted(i int, a access) keySpec {
	return found(a, func(args [][]byte, s span) span {
		if i < len(args) {
			if n, ok := resp.ParseInt(args[i]); ok && n > 0 && n < int64(len(args)-i) {
				s.first, s.last = i+1, i+int(n)
			}
		}
		return s
	})
}

// readIf is a written key at position 1, which is also read if an argument from start on is option.
func readIf(option string, start int) keySpec {
	return keySpec{at(1, w).span, func(args [][]byte, s span) span {
		for i := start; i < len(args); i++ {
			if IsWord(args[i], option) {
				s.access = rw
			}
		}
		return s
	}}
}

// option is a keyword, and the number of values that follow it.
type option struct {
	word   string
	values int
}

// valuesOf returns how many values follow arg, if it is one of the options.
func valuesOf(arg []byte, options []option) int {
	for _, o := range options {
		if IsWord(arg, o.word) {
			return o.values
		}
	}
	return 0
}

// stored is the written key after the last STORE or STOREDIST among the options, which begin at start.
func stored(start int, others ...option) keySpec {
	return found(w, func(args [][]byte, s span) span {
		for i := start; i < len(args)-1; i++ {
			if IsWord(args[i], "store") || IsWord(args[i], "storedist") {
				i++
				s.first, s.last = i, i
			} else {
				i += valuesOf(args[i], others)
			}
		}
		return s
	})
}

var streamOptions = []option{{"block", 1}, {"count", 1}, {"group", 2}}

// streams is the first half of the arguments after STREAMS. The other half are IDs.
func streams(a access) keySpec {
	return found(a, func(args [][]byte, s span) span {
		for i := 1; i < len(args); i += 1 + valuesOf(args[i], streamOptions) {
			if IsWord(args[i], "streams") {
				if rest := len(args) - 1 - i; rest%2 == 0 {
					s.first, s.last = i+1, i+rest/2
				}
				break
			}
		}
		return s
	})
}
