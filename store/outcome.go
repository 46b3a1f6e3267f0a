package store

import (
	"bytes"
	"math"
	"strconv"
)

// effect is what an op does to its key.
type effect uint8

const (
	effectNone   effect = iota // nothing is written and the version counter stays
	effectWrite                // the key holds outcome.value and has outcome.life from now on
	effectRemove               // the key is gone
)

// outcome is an op worked out against the current state of its key, before anything is written.
type outcome struct {
	effect effect
	value  []byte // the op's, the current record's, or digits
	tail   []byte // follows value: OpAppend
	life
	number int64
}

func (o *outcome) write(value []byte, l life) {
	o.effect, o.value, o.life = effectWrite, value, l
}

// workOut decides what op does to a key that is now current, nil if it is missing or expired. The op is
// valid, and its own key and value are within limits. It reads nothing but its arguments: this is the
// whole of what replicas must agree on. The outcome is zero before, and stays so unless the status is StatusOK.
// A number is written into digits, where that has room.
func (o *outcome) workOut(op *Op, current *record, now Time, valueBytesMax int, digits []byte) Status {
	if !conditionMet(op, current) {
		return StatusConditionNotMet
	}
	switch op.Kind {
	case OpSet:
		o.write(op.Value, lifeOfSet(op, current, now))
	case OpAttach:
		o.write(op.Value, attachedTo(op.Lease))
	case OpIncrement:
		return o.increment(op, current, digits)
	case OpAppend:
		return o.append(op, current, valueBytesMax)
	default:
		if current == nil {
			return StatusNotFound
		}
		o.ofExisting(op, current, now)
	}
	return StatusOK
}

// ofExisting is workOut for the kinds that need their key.
func (o *outcome) ofExisting(op *Op, current *record, now Time) {
	switch op.Kind {
	case OpDelete:
		o.effect = effectRemove
	case OpCompareAndSet:
		o.write(op.Value, current.life)
	case OpExpire:
		o.write(current.value, life{expiresAt: now.after(op.TTL)})
	case OpPersist:
		if current.expiresAt != 0 {
			o.write(current.value, life{})
			o.number = 1
		}
	case OpGet: // its value is in Result.describe
		if current.expiresAt > 0 { // of an attached key the batch knows
			o.number = int64(current.expiresAt - now)
		}
	default: // OpTouch, the last kind that Validate lets pass
		o.write(current.value, current.life)
	}
}

// conditionMet also holds compare-and-set's comparison, which a missing key loses.
func conditionMet(op *Op, current *record) bool {
	if !op.Condition.holds(current, op.IfVersion, nil) {
		return false
	}
	return op.Kind != OpCompareAndSet || CondValue.holds(current, 0, op.Old)
}

// holds compares a key, nil if it is missing, with the version or value that the condition is about.
func (c Condition) holds(current *record, version Version, value []byte) bool {
	switch c {
	case CondAbsent:
		return current == nil
	case CondExists:
		return current != nil
	case CondVersion, CondAlone: // whether it is alone the store has to see
		return current.versionOrZero() == version
	case CondValue:
		return current != nil && bytes.Equal(current.value, value)
	}
	return true
}

func lifeOfSet(op *Op, current *record, now Time) life {
	switch {
	case op.TTL != 0:
		return life{expiresAt: now.after(op.TTL)}
	case op.KeepTTL && current != nil:
		return current.life
	}
	return life{}
}

func (o *outcome) increment(op *Op, current *record, digits []byte) Status {
	var number int64
	var kept life
	if current != nil {
		parsed, ok := parseDecimal(current.value)
		if !ok {
			return StatusNotInteger
		}
		number, kept = parsed, current.life
	}
	if (op.Delta > 0 && number > math.MaxInt64-op.Delta) || (op.Delta < 0 && number < math.MinInt64-op.Delta) {
		return StatusOverflow
	}
	number += op.Delta
	o.write(strconv.AppendInt(digits, number, 10), kept)
	o.number = number
	return StatusOK
}

// parseDecimal accepts exactly what increment writes: no sign +, no leading zero, no -0, no space. So a
// value's text and number determine each other.
func parseDecimal(text []byte) (int64, bool) {
	const textMax = len("-9223372036854775808")
	if len(text) == 0 || len(text) > textMax {
		return 0, false
	}
	number, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return 0, false
	}
	var canonical [textMax]byte
	return number, bytes.Equal(text, strconv.AppendInt(canonical[:0], number, 10))
}

func (o *outcome) append(op *Op, current *record, valueBytesMax int) Status {
	var old []byte
	var kept life
	if current != nil {
		old, kept = current.value, current.life
	}
	length := len(old) + len(op.Value)
	if length > valueBytesMax {
		return StatusTooLarge
	}
	o.write(old, kept)
	o.tail = op.Value
	o.number = int64(length)
	return StatusOK
}
