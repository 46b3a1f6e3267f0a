package shardstate

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A log entry of a shard is one msgpack array:
//
//	[format, kind, time, payload…]
//
//	format  1, 2 for ops with sessions, 3, or 4 for a clock entry
//	kind    entryOps | entryOwn | entryTick | entryReap | entryClock
//	time    shard time in milliseconds, stamped by the leader, never below an earlier entry's
//
//	ops     [op, op, …]         op = [kind, flags, client, request, lowest, attempt, key, value, old, delta, ttl,
//	                             version, value bytes at most]
//	own     [[from, to], …]     the slots a shard is born with, [from, to)
//	tick    nothing             moves shard time on
//	reap    slot, cutoff, limit removes expired keys; of limit 0 it is a mark for an audit of the slots [slot, cutoff): audit.go
//	clock   offset              moves shard time on, and sets its offset to the wall clock: shardtime.go
//
// In format 2, which nobody writes below format level 2:
//
//	ops     [session, session, …], [op, op, …]
//	                            session = [client, age, lowest], age: how long before the entry's time it was born
//	                            op = [kind, flags, session, request, attempt, key, value, old, delta, ttl, version,
//	                             value bytes at most], session: its number in the list, from 1; 0: none
//
// A busy client has many ops in an entry: its session stands there once.
//
// In format 3, of format level 3, which an entry has if one of its ops needs it:
//
//	ops     [session, session, …], [write, write, …]
//	                            write = [session, request, attempt, op]
//	                            op = [kind, flags, key, value, old, delta, ttl, version, value bytes at most]
//	                            op = [13, [comparison, …], [op, …], [op, …], result bytes at most]
//	                            comparison = [condition, key, version, value]
//
// In place of old, which an attach (9) has no use for, it has its lease. The second form is a batch: if, then, else, with ops of the first
// form. Bits 2 and 3 of flags are free.
//
// An entry of a higher format or another kind stops the replica, and so does an op with a number of
// fields that it doesn't know.
const (
	// entryWall is the format of clock entries, the highest.
	entryWall = 4
	// entryFull is the format of ops with batches or leases.
	entryFull = 3
	// entryOnce is the format of ops with sessions, entryPlain that of all other entries.
	entryOnce  = 2
	entryPlain = 1
)

type Kind uint8

const (
	KindOps   Kind = 1
	KindOwn   Kind = 2
	KindTick  Kind = 3
	KindReap  Kind = 4
	KindClock Kind = 5
)

// hasFormat reports whether entries of the kind exist in a format.
func (k Kind) hasFormat(format uint64) bool {
	switch k {
	case KindOps:
		return entryPlain <= format && format <= entryFull
	case KindClock:
		return format == entryWall
	}
	return format == entryPlain
}

// Session identifies a write to those who must recognise its retry. A zero ClientID or Born means no session: the write is
// applied each time that it comes.
type Session struct {
	ClientID [16]byte
	// Born is the shard's time when the client began the session, as a replica told it (Group.SessionTime).
	Born store.Time
	// Request counts a session's writes from 1 and is the same on each attempt.
	Request uint64
	// Lowest is the lowest request the client still waits for, at most Request: records below it may be dropped.
	Lowest uint64
	// Attempt is 1 for the first sending, and for each before which the client knows that nothing was done.
	Attempt uint32
}

func (s *Session) None() bool { return s.Born == 0 || s.ClientID == [16]byte{} }

// SessionOp is one mutation with the identity of its sender.
type SessionOp struct {
	Op      store.Op
	Session Session
	// row is the session's place in the entry; noRow: it has none.
	row int32
}

const noRow = -1

// sessionRow is a session of an entry. lowest is the highest that one of its ops says.
type sessionRow struct {
	sessionName
	lowest uint64
}

// Entry is a decoded log entry of a shard. Which fields mean anything depends on Kind.
type Entry struct {
	Kind     Kind
	Time     store.Time
	Sessions []sessionRow
	Ops      []SessionOp
	Ranges   []shard.Range
	Slot     uint16
	Cutoff   store.Time
	Limit    int
	Offset   store.Time
}

// MarkEntry is the mark for the slots [from, to).
func MarkEntry(from, to uint16) *Entry {
	return &Entry{Kind: KindReap, Slot: from, Cutoff: store.Time(to), Limit: 0}
}

func (ent *Entry) isMark() bool { return ent.Kind == KindReap && ent.Limit == 0 }

const (
	opFields = 13
	// Of format 2.
	onceFields       = 12
	sessionRowFields = 3

	flagKeepTTL        = 1 << 0
	flagReturnPrevious = 1 << 1
	flagConditionShift = 4 // the condition's number sits in bits 4..7

	// OpOverhead bounds what an encoded op takes beyond key, value and old, with its session.
	OpOverhead = 112
	// entryOpsMax bounds what decoding allocates for an entry's op list before it has read them.
	entryOpsMax = 1 << 16
)

// EncodedSize is an upper bound of an op's bytes inside an entry.
func EncodedSize(op *store.Op) int {
	if op.Batch != nil {
		return (1+op.Batch.Len())*OpOverhead + op.Batch.Bytes()
	}
	return OpOverhead + len(op.Key) + len(op.Value) + len(op.Old) + len(op.Lease)
}

// Encoder builds entries in a buffer of its own. One goroutine's.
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

// encoderBytesMax is the largest buffer that an encoder keeps; one grown by a larger operation is let go.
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
		return e.EncodeOps(ent.Time), nil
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
	default:
		return nil, fmt.Errorf("%w: kind %d", codec.ErrUnknownEntry, ent.Kind)
	}
	return e.done(), nil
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

// sessionsFew is how many sessions are looked through one by one.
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

// appendOpRest appends what both formats end with.
func appendOpRest(b []byte, op *store.Op) []byte {
	b = codec.AppendBytes(b, op.Key)
	b = codec.AppendBytes(b, op.Value)
	if op.Kind == store.OpAttach {
		b = codec.AppendBytes(b, op.Lease)
	} else {
		b = codec.AppendBytes(b, op.Old)
	}
	b = codec.AppendInt(b, op.Delta)
	b = codec.AppendInt(b, op.TTL)
	b = codec.AppendUint(b, uint64(op.IfVersion))
	return codec.AppendUint(b, uint64(op.ValueBytesMax))
}

// Decode reads one entry. Keys and values are data's own. Anything this build doesn't know is codec.ErrUnknownEntry.
func Decode(data []byte) (*Entry, error) {
	ent := new(Entry)
	if err := ent.decode(data); err != nil {
		return nil, err
	}
	return ent, nil
}

// decode is decodeEntry into an entry whose lists are used again.
func (ent *Entry) decode(data []byte) error {
	r := entryReader{codec.Reader{Data: data}}
	fields := r.Array(16)
	format := r.Uint()
	*ent = Entry{Kind: Kind(r.UintMax(255)), Ops: ent.Ops[:0], Sessions: ent.Sessions[:0]}
	if r.Err == nil && !ent.Kind.hasFormat(format) {
		return fmt.Errorf("%w: format %d of kind %d, this build reads up to %d", codec.ErrUnknownEntry, format, ent.Kind, entryWall)
	}
	ent.Time = store.Time(r.Int())
	want := 3
	switch ent.Kind {
	case KindOps:
		want = 4
		if format != entryPlain {
			want = 5
			r.sessions(ent)
		}
		n := r.Array(entryOpsMax)
		ent.Ops = slices.Grow(ent.Ops, min(n, len(data)/batchFields))
		for i := 0; i < n && r.Err == nil; i++ {
			ent.Ops = append(ent.Ops, SessionOp{row: noRow})
			switch format {
			case entryPlain:
				r.op(&ent.Ops[i])
			case entryOnce:
				r.onceOp(ent, &ent.Ops[i])
			default:
				r.fullWrite(ent, &ent.Ops[i])
			}
		}
	case KindOwn:
		want = 4
		n := r.Array(store.SlotCount)
		for i := 0; i < n && r.Err == nil; i++ {
			ent.Ranges = append(ent.Ranges, r.slotRange())
		}
	case KindTick:
	case KindReap:
		want = 6
		ent.Slot = uint16(r.UintMax(store.SlotCount - 1))
		ent.Cutoff = store.Time(r.Int())
		ent.Limit = int(r.UintMax(1 << 20))
	case KindClock:
		want = 4
		ent.Offset = store.Time(r.Int())
	default:
		return fmt.Errorf("%w: kind %d", codec.ErrUnknownEntry, ent.Kind)
	}
	if r.Err == nil && fields != want {
		r.Err = fmt.Errorf("%d fields for kind %d, want %d", fields, ent.Kind, want)
	}
	if r.Err == nil && r.Left() != 0 {
		r.Err = fmt.Errorf("%d bytes after the end", r.Left())
	}
	if r.Err != nil {
		return fmt.Errorf("%w: %w", codec.ErrUnknownEntry, r.Err)
	}
	return nil
}

// entryReader reads the parts of an entry.
type entryReader struct{ codec.Reader }

func (r *entryReader) sessions(ent *Entry) {
	n := r.Array(entryOpsMax)
	for i := 0; i < n && r.Err == nil; i++ {
		r.Fields("session", sessionRowFields)
		var row sessionRow
		client := r.Bytes()
		if r.Err == nil && len(client) != len(row.client) {
			r.Fail(fmt.Errorf("client id of %d bytes", len(client)))
		}
		copy(row.client[:], client)
		row.born = ent.Time - store.Time(r.Int())
		row.lowest = r.Uint()
		ent.Sessions = append(ent.Sessions, row)
	}
}

// onceOp reads an op of format 2.
func (r *entryReader) onceOp(ent *Entry, so *SessionOp) {
	r.Fields("op", onceFields)
	so.Op.Kind = store.OpKind(r.UintMax(255))
	r.opFlags(&so.Op)
	so.row = int32(r.UintMax(uint64(len(ent.Sessions)))) - 1
	so.Session.Request = r.Uint()
	so.Session.Attempt = uint32(r.UintMax(1<<32 - 1))
	r.opRest(&so.Op)
	so.nameSession(ent)
}

// nameSession fills in what the op's session says once for all its ops.
func (so *SessionOp) nameSession(ent *Entry) {
	if so.row != noRow {
		row := &ent.Sessions[so.row]
		so.Session.ClientID, so.Session.Born, so.Session.Lowest = row.client, row.born, row.lowest
	}
}

// op reads an op of format 1.
func (r *entryReader) op(so *SessionOp) {
	r.Fields("op", opFields)
	so.Op.Kind = store.OpKind(r.UintMax(255))
	r.opFlags(&so.Op)
	client := r.Bytes()
	if len(client) != 0 && len(client) != len(so.Session.ClientID) {
		r.Fail(fmt.Errorf("client id of %d bytes", len(client)))
	}
	copy(so.Session.ClientID[:], client)
	so.Session.Request = r.Uint()
	so.Session.Lowest = r.Uint()
	so.Session.Attempt = uint32(r.UintMax(1<<32 - 1))
	r.opRest(&so.Op)
}

func (r *entryReader) opFlags(op *store.Op) {
	flags := r.UintMax(255)
	op.KeepTTL = flags&flagKeepTTL != 0
	op.ReturnPrevious = flags&flagReturnPrevious != 0
	op.Condition = store.Condition(flags >> flagConditionShift)
}

func (r *entryReader) opRest(op *store.Op) {
	op.Key = r.Bytes()
	op.Value = r.Bytes()
	if op.Kind == store.OpAttach {
		op.Lease = r.Bytes()
	} else {
		op.Old = r.Bytes()
	}
	op.Delta = r.Int()
	op.TTL = r.Int()
	op.IfVersion = store.Version(r.Uint())
	op.ValueBytesMax = int(r.UintMax(1 << 40))
}

func (r *entryReader) slotRange() shard.Range {
	r.Fields("range", 2)
	rng := shard.Range{From: uint16(r.UintMax(store.SlotCount)), To: uint16(r.UintMax(store.SlotCount))}
	if r.Err == nil && rng.From >= rng.To {
		r.Fail(fmt.Errorf("slots [%d, %d) are empty", rng.From, rng.To))
	}
	return rng
}
