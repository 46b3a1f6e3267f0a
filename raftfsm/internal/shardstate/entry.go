package shardstate

import (
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A log entry of a shard is one msgpack array:
//
//	[format, kind, time, payload…]
//
//	format  1, 2 for ops with sessions, 3, 4 for clock and move entries, or 6 for rounds
//	kind    1 ops, 2 own, 3 tick, 4 reap, 5 clock, 6 move, 7 round
//	time    shard time in milliseconds, stamped by the leader, never below an earlier entry's
//
//	ops     [op, op, …]         op = [kind, flags, client, request, lowest, attempt, key, value, old, delta, ttl,
//	                             version, value bytes at most]
//	own     [[from, to], …]     the slots a shard starts with, [from, to)
//	tick    nothing             moves shard time on
//	reap    slot, cutoff, limit removes expired keys; with limit 0 it marks an audit of the slots [slot, cutoff)
//	                            from format level 5, slot 16384 stands for the slots whose keys expired first
//	clock   offset              moves shard time on, and sets its offset to the wall clock
//	move    step                bytes: one step of a move of slots (step.go)
//	round   step                bytes: one step of transactions across shards (roundstep.go); from format level 5
//
// In format 2, which nobody writes below format level 2:
//
//	ops     [session, session, …], [op, op, …]
//	                            session = [client, age, lowest], age: how long before the entry's time it began
//	                            op = [kind, flags, session, request, attempt, key, value, old, delta, ttl, version,
//	                             value bytes at most], session: its number in the list, from 1; 0: none
//
// A busy client has many ops in an entry: its session is written once.
//
// In format 3, of format level 3, which an entry has if one of its ops needs it:
//
//	ops     [session, session, …], [write, write, …]
//	                            write = [session, request, attempt, op]
//	                            op = [kind, flags, key, value, old, delta, ttl, version, value bytes at most]
//	                            op = [13, [comparison, …], [op, …], [op, …], result bytes at most]
//	                            comparison = [condition, key, version, value]
//
// An attach (9) has its lease in place of old. The second form is a batch: if, then and else, with ops of the first
// form. Bit 3 of flags is free.
//
// A restore (14), of format level 4, has its lease in place of old, its floor in place of delta, and in place of ttl
// its deadline by the wall clock; bit 2 of its flags means that the item is typed.
//
// A run (15), of format level 4, has a redis.Program as its value, redis.Rights in place of old, and in place of delta
// the most bytes that its replies may take. From format level 5 on it has in place of version a store.MemoryState,
// with its limit for scripts and its capacity in the bits above (scriptShift, capacityShift).
//
// A txn (16), of format level 5, has the form of a batch. Its keys may be in any slots of the shard.
//
// Any entry may come behind a format level above 4, to which it raises the shard's before it is applied:
//
//	[5, level, entry]
//
// The shard's level selects what writes do (store.Store.Level). A leader puts it before each entry from when it hears
// of the cluster's upgrade until it has applied such an entry.
//
// An unknown format, level, kind or number of fields stops the replica.
const (
	// entryRound is the format of rounds, the highest.
	entryRound = 6
	// entryRaise is the format that wraps an entry with a format level.
	entryRaise = 5
	// entryWall is the format of clock and move entries.
	entryWall = 4
	// entryFull is the format of ops with batches or leases.
	entryFull = 3
	// entryOnce is the format of ops with sessions, entryPlain that of all other entries.
	entryOnce  = 2
	entryPlain = 1
)

// Kind says what an entry does.
type Kind uint8

const (
	KindOps   Kind = 1
	KindOwn   Kind = 2
	KindTick  Kind = 3
	KindReap  Kind = 4
	KindClock Kind = 5
	KindMove  Kind = 6
	KindRound Kind = 7
)

// hasFormat reports whether entries of the kind exist in a format.
func (k Kind) hasFormat(format uint64) bool {
	switch k {
	case KindOps:
		return entryPlain <= format && format <= entryFull
	case KindClock, KindMove:
		return format == entryWall
	case KindRound:
		return format == entryRound
	}
	return format == entryPlain
}

// Session identifies a write, so that its retry is recognised. A zero ClientID or Born means no session: the write is
// applied each time it arrives.
type Session struct {
	ClientID [16]byte
	// Born is the shard time at which the client began the session, as a replica reported it.
	Born store.Time
	// Request counts a session's writes from 1 and is the same on each attempt.
	Request uint64
	// Lowest is the lowest request the client still waits for, at most Request: records below it may be dropped.
	Lowest uint64
	// Attempt is 1 for the first attempt, and for any before which the client knows that nothing was applied.
	Attempt uint32
}

// None reports whether the write has no session.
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
	// Level is the format level to which the entry raises the shard's; 0: none.
	Level    uint32
	Kind     Kind
	Time     store.Time
	Sessions []sessionRow
	Ops      []SessionOp
	Ranges   []shard.Range
	Slot     uint16
	Cutoff   store.Time
	Limit    int
	Offset   store.Time
	Step     *Step
	Round    *RoundStep
}

// AnySlot, as the slot of a reap, removes expired keys of as many slots as its limit allows. It needs AnySlotLevel.
const (
	AnySlot      = store.SlotCount
	AnySlotLevel = 5
)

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
	flagTyped          = 1 << 2
	flagConditionShift = 4 // the condition's number sits in bits 4..7

	// OpOverhead bounds what an encoded op takes beyond key, value and old, with its session.
	OpOverhead = 112
	// entryOpsMax bounds what decoding allocates for an entry's op list before it has read them.
	entryOpsMax = 1 << 16
)
