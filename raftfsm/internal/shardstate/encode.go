package shardstate

import (
	"bytes"
	"fmt"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/store"
)

// EncodedSize is an upper bound of an op's bytes inside an entry.
func EncodedSize(op *store.Op) int {
	if op.Batch != nil {
		return (1+op.Batch.Len())*OpOverhead + op.Batch.Bytes()
	}
	return OpOverhead + len(op.Key) + len(op.Value) + len(op.Old) + len(op.Lease)
}

// Encoder builds entries in a reused buffer. It is not safe for concurrent use.
type Encoder struct {
	buf []byte
	// sessions and ops are those of the entry being built.
	sessions []sessionRow
	ops      []addedOp
	// full: one of them needs format 3.
	full bool
	// rowOf finds sessions where there are more than a few.
	rowOf map[sessionName]int32
}

// addedOp is an operation, its session, and that session's row in the entry.
type addedOp struct {
	op      *store.Op
	session *Session
	row     int32
}

// encoderBytesMax is the largest buffer that an encoder keeps for reuse.
const encoderBytesMax = 1 << 20

// done returns a copy of what was built: raft keeps it in its log, for as long as it may be sent to others.
func (e *Encoder) done() []byte {
	data := bytes.Clone(e.buf)
	if cap(e.buf) > encoderBytesMax {
		e.buf = nil
	}
	return data
}

// Encode returns an entry's bytes; they are the caller's.
func (e *Encoder) Encode(ent *Entry) ([]byte, error) {
	switch ent.Kind {
	case KindOps:
		for i := range ent.Ops {
			e.Add(&ent.Ops[i].Op, &ent.Ops[i].Session)
		}
		return WithLevel(ent.Level, e.EncodeOps(ent.Time)), nil
	case KindOwn:
		e.begin(entryPlain, ent.Kind, ent.Time, 1)
		e.buf = codec.AppendArray(e.buf, len(ent.Ranges))
		for _, r := range ent.Ranges {
			e.buf = codec.AppendArray(e.buf, 2)
			e.buf = codec.AppendUint(e.buf, uint64(r.From))
			e.buf = codec.AppendUint(e.buf, uint64(r.To))
		}
	case KindTick:
		e.begin(entryPlain, ent.Kind, ent.Time, 0)
	case KindReap:
		e.begin(entryPlain, ent.Kind, ent.Time, 3)
		e.buf = codec.AppendUint(e.buf, uint64(ent.Slot))
		e.buf = codec.AppendInt(e.buf, int64(ent.Cutoff))
		e.buf = codec.AppendInt(e.buf, int64(ent.Limit))
	case KindClock:
		e.begin(entryWall, ent.Kind, ent.Time, 1)
		e.buf = codec.AppendInt(e.buf, int64(ent.Offset))
	case KindMove:
		e.begin(entryWall, ent.Kind, ent.Time, 1)
		e.buf = codec.AppendBytes(e.buf, ent.Step.Encode())
	case KindRound:
		e.begin(entryRound, ent.Kind, ent.Time, 1)
		e.buf = codec.AppendBytes(e.buf, marshal(ent.Round))
	default:
		return nil, fmt.Errorf("%w: kind %d", codec.ErrUnknownEntry, ent.Kind)
	}
	return WithLevel(ent.Level, e.done()), nil
}

// WithLevel returns an entry that raises the shard's format level, and then does what entry does. For level 0 it
// returns entry.
func WithLevel(level uint32, entry []byte) []byte {
	if level == 0 {
		return entry
	}
	return append(codec.AppendUint(codec.AppendUint(codec.AppendArray(nil, 3), entryRaise), uint64(level)), entry...)
}

// Add adds an operation to the entry that EncodeOps returns. Neither argument may change until then.
func (e *Encoder) Add(op *store.Op, session *Session) {
	e.full = e.full || op.FormatLevel() >= entryFull
	row := int32(noRow)
	if !session.None() {
		row = e.row(sessionName{session.ClientID, session.Born})
		e.sessions[row].lowest = max(e.sessions[row].lowest, min(session.Lowest, session.Request))
	}
	e.ops = append(e.ops, addedOp{op, session, row})
}

// EncodeOps returns an entry of the operations added since the last call. The bytes are the caller's.
func (e *Encoder) EncodeOps(at store.Time) []byte {
	e.headOps(at, len(e.ops))
	for _, added := range e.ops {
		switch {
		case e.full:
			e.buf = appendFullWrite(e.buf, added.op, added.session, added.row)
		case len(e.sessions) == 0:
			e.buf = appendOp(e.buf, added.op, added.session)
		default:
			e.buf = appendOnceOp(e.buf, added.op, added.session, added.row)
		}
	}
	clear(e.ops)
	clear(e.rowOf)
	e.sessions, e.ops, e.full = e.sessions[:0], e.ops[:0], false
	return e.done()
}

func (e *Encoder) begin(format uint64, kind Kind, at store.Time, payload int) {
	e.buf = codec.AppendArray(e.buf[:0], 3+payload)
	e.buf = codec.AppendUint(e.buf, format)
	e.buf = codec.AppendUint(e.buf, uint64(kind))
	e.buf = codec.AppendInt(e.buf, int64(at))
}

// sessionsFew is how many sessions are searched linearly.
const sessionsFew = 8

// row returns the place of a session, which is the last op's, most of the time.
func (e *Encoder) row(name sessionName) int32 {
	if n := len(e.ops); n > 0 && e.ops[n-1].row != noRow && e.sessions[e.ops[n-1].row].sessionName == name {
		return e.ops[n-1].row
	}
	if len(e.sessions) <= sessionsFew {
		for i := range e.sessions {
			if e.sessions[i].sessionName == name {
				return int32(i)
			}
		}
	} else if row, ok := e.rowOf[name]; ok {
		return row
	}
	row := int32(len(e.sessions))
	e.sessions = append(e.sessions, sessionRow{sessionName: name})
	switch {
	case row < sessionsFew:
	case row == sessionsFew:
		if e.rowOf == nil {
			e.rowOf = make(map[sessionName]int32)
		}
		for i := range e.sessions {
			e.rowOf[e.sessions[i].sessionName] = int32(i)
		}
	default:
		e.rowOf[name] = row
	}
	return row
}

func (e *Encoder) headOps(at store.Time, ops int) {
	if len(e.sessions) == 0 && !e.full {
		e.begin(entryPlain, KindOps, at, 1)
	} else {
		format := uint64(entryOnce)
		if e.full {
			format = entryFull
		}
		e.begin(format, KindOps, at, 2)
		e.buf = codec.AppendArray(e.buf, len(e.sessions))
		for i := range e.sessions {
			s := &e.sessions[i]
			e.buf = codec.AppendArray(e.buf, sessionRowFields)
			e.buf = codec.AppendBytes(e.buf, s.client[:])
			e.buf = codec.AppendInt(e.buf, int64(at-s.born))
			e.buf = codec.AppendUint(e.buf, s.lowest)
		}
	}
	e.buf = codec.AppendArray(e.buf, ops)
}

// appendOnceOp appends an op of format 2.
func appendOnceOp(b []byte, op *store.Op, session *Session, row int32) []byte {
	b = codec.AppendArray(b, onceFields)
	b = codec.AppendUint(b, uint64(op.Kind))
	b = codec.AppendUint(b, opFlags(op))
	b = codec.AppendUint(b, uint64(row+1))
	b = codec.AppendUint(b, session.Request)
	b = codec.AppendUint(b, uint64(session.Attempt))
	return appendOpRest(b, op)
}

func opFlags(op *store.Op) uint64 {
	flags := uint64(op.Condition) << flagConditionShift
	if op.KeepTTL {
		flags |= flagKeepTTL
	}
	if op.ReturnPrevious {
		flags |= flagReturnPrevious
	}
	if op.Backup != nil && op.Backup.Typed {
		flags |= flagTyped
	}
	return flags
}

// appendOp appends an op of format 1.
func appendOp(b []byte, op *store.Op, session *Session) []byte {
	b = codec.AppendArray(b, opFields)
	b = codec.AppendUint(b, uint64(op.Kind))
	b = codec.AppendUint(b, opFlags(op))
	if session.ClientID == ([16]byte{}) {
		b = codec.AppendBytes(b, nil)
	} else {
		b = codec.AppendBytes(b, session.ClientID[:])
	}
	b = codec.AppendUint(b, session.Request)
	b = codec.AppendUint(b, session.Lowest)
	b = codec.AppendUint(b, uint64(session.Attempt))
	return appendOpRest(b, op)
}

// A run's Memory, ScriptMiB and Capacity share one number, from the lowest bits up.
const scriptShift, capacityShift = 2, 10

// appendOpRest appends what both formats end with.
func appendOpRest(b []byte, op *store.Op) []byte {
	b = codec.AppendBytes(b, op.Key)
	b = codec.AppendBytes(b, op.Value)
	if r := op.Backup; r != nil {
		b = codec.AppendBytes(b, op.Lease)
		b = codec.AppendInt(b, int64(r.Floor))
		b = codec.AppendInt(b, int64(r.ExpiresAt))
		b = codec.AppendUint(b, uint64(r.Version))
		return codec.AppendUint(b, uint64(op.ValueBytesMax))
	}
	if op.Kind == store.OpAttach {
		b = codec.AppendBytes(b, op.Lease)
	} else {
		b = codec.AppendBytes(b, op.Old)
	}
	b = codec.AppendInt(b, op.Delta)
	b = codec.AppendInt(b, op.TTL)
	if op.Kind == store.OpRun {
		capacity := uint64(min(max(op.Capacity, 0), store.BytesMax))
		b = codec.AppendUint(b, capacity<<capacityShift|uint64(op.ScriptMiB)<<scriptShift|uint64(op.Memory))
	} else {
		b = codec.AppendUint(b, uint64(op.IfVersion))
	}
	return codec.AppendUint(b, uint64(op.ValueBytesMax))
}
