package store

import (
	"bytes"
	"math"
	"strconv"
)

// input is all that an evaluation function may read. Together with the command table these functions define what
// replicas must agree on, so they use no clock, random source or other state.
//
// Input and outcome are passed by value: a pointer passed to a function value escapes to the heap, which would cost
// an allocation per write.
type input struct {
	op *Op // valid, within the limits, and its Condition holds

	// The key before the op. Value and expiry are zero if it is missing or expired.
	exists bool
	value  []byte
	expiry

	now           Time
	valueBytesMax int
	digits        []byte // an empty buffer to format a number into; may be nil
}

// effect is what an op does to its key.
type effect uint8

const (
	effectNone    effect = iota // nothing is written and the version counter stays
	effectWrite                 // the key gets outcome.value and outcome.expiry
	effectRemove                // the key is deleted
	effectRestore               // as effectWrite, but with the version of Op.Backup
)

// outcome is what an op will do, computed before anything is written. Unless status is StatusOK, the rest is zero.
type outcome struct {
	status Status
	effect effect
	value  []byte // aliases the op's value, the stored value or input.digits
	tail   []byte // is stored after value
	expiry
	typed  bool  // value is a Head
	number int64 // see Result.Number
}

// evaluate computes the outcome of a valid op on a key whose record is current: nil if it is missing or expired.
func evaluate(op *Op, current *record, now Time, valueBytesMax int, digits []byte) outcome {
	c := &commands[op.Kind]
	switch {
	case c.eval == nil:
		return outcome{status: StatusInvalid}
	case !op.Condition.holds(current, op.IfVersion, nil):
		return outcome{status: StatusConditionNotMet}
	case current == nil && c.flags&needsKey != 0:
		return outcome{status: StatusNotFound}
	case current != nil && current.typed && op.readsValue():
		if current.pagedString() != nil { // see Tx.whole
			return outcome{status: StatusTooLarge}
		}
		return outcome{status: StatusWrongType}
	}
	in := input{op: op, now: now, valueBytesMax: valueBytesMax, digits: digits}
	if current != nil {
		in.exists, in.value, in.expiry = true, current.value, current.expiry
		if current.typed && c.flags&keepsValue != 0 {
			o := c.eval(in)
			o.typed = true
			return o
		}
	}
	return c.eval(in)
}

// holds compares a key, nil if it is missing, with the version or value that the condition is about.
func (c Condition) holds(current *record, version Version, value []byte) bool {
	switch c {
	case CondAbsent:
		return current == nil
	case CondExists:
		return current != nil
	case CondVersion, CondAlone: // applyRemove checks for attached keys
		return current.versionOrZero() == version
	case CondValue:
		return current != nil && !current.typed && bytes.Equal(current.value, value)
	}
	return true
}

// written is the outcome of an op that stores value.
func written(value []byte, l expiry) outcome {
	return outcome{status: StatusOK, effect: effectWrite, value: value, expiry: l}
}

func evalSet(in input) outcome {
	switch {
	case in.op.TTL != 0:
		return written(in.op.Value, expiry{expiresAt: in.now.after(in.op.TTL)})
	case in.op.KeepTTL:
		return written(in.op.Value, in.expiry)
	}
	return written(in.op.Value, expiry{})
}

func evalAttach(in input) outcome { return written(in.op.Value, attachedTo(in.op.Lease)) }

func evalDelete(input) outcome { return outcome{status: StatusOK, effect: effectRemove} }

func evalCompareAndSet(in input) outcome {
	if !in.exists || !bytes.Equal(in.value, in.op.Old) {
		return outcome{status: StatusConditionNotMet}
	}
	return written(in.op.Value, in.expiry)
}

func evalIncrement(in input) outcome {
	var number int64
	if in.exists {
		var ok bool
		if number, ok = parseDecimal(in.value); !ok {
			return outcome{status: StatusNotInteger}
		}
	}
	delta := in.op.Delta
	if (delta > 0 && number > math.MaxInt64-delta) || (delta < 0 && number < math.MinInt64-delta) {
		return outcome{status: StatusOverflow}
	}
	o := written(strconv.AppendInt(in.digits, number+delta, 10), in.expiry)
	o.number = number + delta
	return o
}

// parseDecimal accepts exactly what evalIncrement writes: no sign +, no leading zero, no -0, no space. So a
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

func evalAppend(in input) outcome {
	length := len(in.value) + len(in.op.Value)
	if length > in.valueBytesMax {
		return outcome{status: StatusTooLarge}
	}
	o := written(in.value, in.expiry)
	o.tail, o.number = in.op.Value, int64(length)
	return o
}

func evalExpire(in input) outcome {
	return written(in.value, expiry{expiresAt: in.now.after(in.op.TTL)})
}

func evalPersist(in input) outcome {
	if in.expiresAt == 0 {
		return outcome{status: StatusOK}
	}
	o := written(in.value, expiry{})
	o.number = 1
	return o
}

func evalTouch(in input) outcome { return written(in.value, in.expiry) }

// evalGet computes the remaining TTL. Result.describe adds the value, and the batch the TTL of a key with a lease.
func evalGet(in input) outcome {
	o := outcome{status: StatusOK}
	if in.expiresAt > 0 {
		o.number = int64(in.expiresAt - in.now)
	}
	return o
}
