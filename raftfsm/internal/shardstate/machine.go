package shardstate

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// Machine is the replicated state of one shard: its store, its sessions, the offset of its time, its latest move
// and its part in rounds.
//
// Apply, Freeze and Load run on one goroutine. Store, Offset, History, Reached, Move, Layout and Rounds may be called
// from any.
type Machine struct {
	shard shard.ID
	// replica is used by known-bad builds alone: see knownbad.ApplyOrder and knownbad.MemoryBit.
	replica shard.ReplicaID
	// store is behind a pointer because Load builds another aside and swaps it in.
	store    atomic.Pointer[store.Store]
	offset   atomic.Pointer[store.Time]
	move     atomic.Pointer[MoveState]
	layout   atomic.Pointer[Layout]
	rounds   atomic.Pointer[RoundState]
	reached  atomic.Uint64
	history  *store.History
	sessions *sessionTable
	// found are the sessions of the entry that is being applied, by their rows in it.
	found []foundSession
	// work is what the Redis programs of that entry have cost.
	work int64
}

// foundSession is the session of an entry's row, as found in the table.
type foundSession struct {
	session *session // nil: none, or not looked for yet
	refused refusal
	// evictions is the table's count when it was found: after another one it may be gone.
	evictions uint64
	looked    bool
}

// formatLimits are what every replica applies, whatever its node's configuration: replicas with different limits would
// diverge. Configured limits are checked before an op is proposed. For what only applying can tell, the length after an
// append, the leader puts its limit into the op.
var formatLimits = store.MaxLimits()

// New returns the empty machine of a shard's replica.
func New(id shard.ID, replica shard.ReplicaID) *Machine {
	m := &Machine{shard: id, replica: replica}
	m.unsettle()
	m.publishMove(new(MoveState))
	m.publishRounds(new(RoundState))
	m.swap(store.New(formatLimits), newSessionTable(formatBounds))
	return m
}

// KeepHistory starts a history of the latest changes, of at most so many bytes. Call it before anything is applied.
func (m *Machine) KeepHistory(bytes int) {
	m.history = store.NewHistory(bytes)
	m.swap(m.store.Load(), m.sessions)
}

// Store returns the current store. Load replaces it.
func (m *Machine) Store() *store.Store { return m.store.Load() }

// Offset is the wall clock minus shard time, as the last clock entry gave it; nil: there was none yet.
func (m *Machine) Offset() *store.Time { return m.offset.Load() }

// History returns the latest changes, for watches; nil: none are kept. It outlives restores.
func (m *Machine) History() *store.History { return m.history }

// Reached is the highest index whose effects a reader may see, counting the entry that is being applied.
func (m *Machine) Reached() uint64 { return m.reached.Load() }

func (m *Machine) swap(s *store.Store, sessions *sessionTable) {
	if m.history != nil {
		s.KeepHistory(m.history)
		if move := m.Move(); move.ID != 0 && move.Phase != Fenced && len(s.OwnedSlots()) == 0 {
			// Imports raise the version, but nothing has changed since the last marker.
			at := store.Position{Version: store.Version(move.Slots.Version)}
			if at.Version > 0 {
				at.Index = store.LastIndex
			}
			m.history.Reset(at)
		}
	}
	if old := m.store.Swap(s); old != nil && old != s {
		old.BreakRanges() // their readers would hold on to all of its memory
	}
	m.sessions = sessions
}

// entries are pooled for the sake of their slices.
var entries = sync.Pool{New: func() any { return new(Entry) }}

// release returns an entry to the pool, without the keys and values, which alias the log's bytes.
func (ent *Entry) release() {
	clear(ent.Ops)
	*ent = Entry{Ops: ent.Ops[:0], Sessions: ent.Sessions[:0]}
	entries.Put(ent)
}

// Results is the response to an entry of ops.
type Results struct {
	// All has one result for each op, in order.
	All []store.Result
	// refused says which of them were not applied, and have no result; nil: all were.
	refused []refusal
	// now is shard time at the entry.
	now store.Time
}

func (r *Results) refuse(i int, why refusal) {
	if r.refused == nil {
		r.refused = make([]refusal, len(r.All))
	}
	r.refused[i] = why
}

// Err is why an op was not applied; nil: it was.
func (r *Results) Err(i int, attempt uint32) error {
	if r.refused == nil {
		return nil
	}
	return r.refused[i].err(r.now, attempt)
}

// Reaped is the response to a reap entry: the number of keys removed.
type Reaped int

// Mark is the response to a mark: the caller should audit the slots [From, To) before it applies anything else.
type Mark struct{ From, To uint16 }

// Apply applies the entry at an index. The response is Results, Reaped, Mark, StepResult, RoundResult or nil, by the
// entry's kind. An error wraps codec.ErrUnknownEntry, and the replica must stop.
func (m *Machine) Apply(index uint64, data []byte) (any, error) {
	ent := entries.Get().(*Entry)
	defer ent.release()
	if err := ent.decode(data); err != nil {
		return nil, err
	}
	m.reached.Store(index)
	s := m.store.Load()
	s.RaiseLevel(ent.Level)
	s.SetTime(ent.Time)
	response, err := m.applyEntry(s, ent)
	if m.history != nil {
		m.history.Publish()
	}
	m.sessions.age(s.Time())
	m.sessions.trim(s.Time())
	return response, err
}

func (m *Machine) applyEntry(s *store.Store, ent *Entry) (any, error) {
	switch ent.Kind {
	case KindOps:
		return m.applyOps(s, ent)
	case KindOwn:
		// Every leader that finds its shard without slots proposes this; only the first counts.
		if m.Unborn() {
			for _, r := range ent.Ranges {
				for slot := r.From; slot < r.To; slot++ {
					s.Own(slot)
				}
			}
		}
		return nil, nil
	case KindTick:
		return nil, nil
	case KindClock:
		m.offset.Store(new(ent.Offset))
		return nil, nil
	case KindMove:
		return m.applyStep(s, ent.Step), nil
	case KindRound:
		if s.Level() >= RoundsLevel {
			return m.applyRound(s, ent.Round), nil
		}
	case KindReap:
		if ent.Slot == AnySlot && (ent.isMark() || s.Level() < AnySlotLevel) {
			break
		}
		if ent.isMark() {
			return Mark{From: ent.Slot, To: uint16(min(max(ent.Cutoff, 0), store.SlotCount))}, nil
		}
		if ent.Slot == AnySlot {
			return Reaped(s.ReapEarliest(ent.Cutoff, ent.Limit)), nil
		}
		return Reaped(s.Reap(ent.Slot, ent.Cutoff, ent.Limit)), nil
	}
	return nil, fmt.Errorf("%w: kind %d", codec.ErrUnknownEntry, ent.Kind)
}

// Unborn reports whether the shard has yet to take its first slots, unlike one that has given them all away. It may be
// called from any goroutine.
func (m *Machine) Unborn() bool {
	return (m.Move().ID == 0 || knownbad.Born) && len(m.Store().OwnedSlots()) == 0
}

func (m *Machine) applyOps(s *store.Store, ent *Entry) (any, error) {
	if knownbad.ApplyOrder && m.replica%2 == 1 {
		slices.Reverse(ent.Ops)
	}
	m.found = append(m.found[:0], make([]foundSession, len(ent.Sessions))...)
	m.work = 0
	r := Results{All: make([]store.Result, len(ent.Ops)), now: s.Time()}
	var places [store.WarmMax]store.Place
	for i := range ent.Ops {
		if i%store.WarmMax == 0 {
			warm(s, ent.Ops[i:], &places)
		}
		op := &ent.Ops[i]
		if err := op.Op.Validate(); errors.Is(err, store.ErrOpUnknown) {
			return nil, fmt.Errorf("%w: %w", codec.ErrUnknownEntry, err)
		}
		slot := places[i%store.WarmMax].Slot
		var why refusal
		if op.row == noRow || knownbad.RetryTable {
			why = m.applyOp(s, slot, &op.Op, &r.All[i])
		} else {
			why = m.applyOnce(s, ent, op, slot, &r.All[i])
		}
		if why != notRefused {
			r.refuse(i, why)
		}
	}
	if knownbad.ApplyOrder && m.replica%2 == 1 {
		slices.Reverse(r.All)
	}
	return r, nil
}

func (m *Machine) applyOp(s *store.Store, slot uint16, op *store.Op, result *store.Result) refusal {
	if op.Kind == store.OpBatch {
		if _, _, crosses := CrossSlot(op.Batch); crosses { // a server has refused it before
			result.Status = store.StatusInvalid
			return notRefused
		}
	}
	if op.Backup != nil && m.Offset() != nil {
		op.Backup.Shift(-*m.Offset()) // from the wall clock to shard time
	}
	if op.Kind == store.OpRun {
		return m.applyRun(s, slot, op, result)
	}
	if anySlot(slot, op, s.IsLocked) {
		return refusedLocked
	}
	s.ApplyInto(result, slot, op)
	m.flipBit(s, op.Key)
	if result.Status == store.StatusNotOwned && anySlot(slot, op, m.Move().Fences) {
		return refusedFenced
	}
	return notRefused
}

// anySlot reports whether an op's slot matches, or any slot of a transaction.
func anySlot(slot uint16, op *store.Op, matches func(uint16) bool) bool {
	return matches(slot) || op.Kind == store.OpTxn && slices.ContainsFunc(op.Batch.Slots, matches)
}

// applyRun evaluates a Redis program. Its replies are the result's Previous.
func (m *Machine) applyRun(s *store.Store, slot uint16, op *store.Op, result *store.Result) refusal {
	q := RunRequest(slot, op)
	if offset := m.Offset(); offset != nil {
		q.Offset = *offset
	}
	if m.Move().Phase == Fenced && rediseval.CoversShard(op.Value) {
		return refusedFenced
	}
	if Spans(op, s) && s.Level() >= RoundsLevel && s.Owns(slot) { // slot 0 has arrived since the leader looked
		return refusedFenced
	}
	if m.work > rediseval.EntryWork {
		return refusedBusy
	}
	if knownbad.WriteLocks {
		q.Locks = rediseval.IgnoreLocks
	}
	o := rediseval.Apply(s, &q)
	if m.work += o.Work; o.Locked {
		return refusedLocked
	}
	if o.Status == store.StatusNotOwned && m.Move().Fences(slot) || o.Crossed && m.Move().Fences(uint16(o.Missing)) {
		return refusedFenced
	}
	result.Status, result.Version = o.Status, s.Version()
	result.HasPrevious, result.Previous = o.Status == store.StatusOK, o.Replies
	return notRefused
}

// RunRequest returns what the evaluator needs of a store.OpRun that was routed by a slot.
func RunRequest(slot uint16, op *store.Op) rediseval.Request {
	return rediseval.Request{Slot: shard.Slot(slot), Program: op.Value, Rights: op.Old, ValueBytesMax: op.ValueBytesMax,
		ReplyBytesMax: int(min(max(op.Delta, 0), rediseval.ReplyBytesMax)), Memory: op.Memory, Capacity: op.Capacity,
		ScriptMiB: op.ScriptMiB}
}

// Spans reports whether a write that has come to a shard is for the coordinator. It is logged as an ordinary write by a
// shard that lacks slot 0, which answers from its sessions or refuses it.
func Spans(op *store.Op, s *store.Store) bool {
	if op.Kind == store.OpTxn {
		return slices.ContainsFunc(op.Batch.Slots, func(slot uint16) bool { return !s.Owns(slot) })
	}
	return op.Kind == store.OpRun && redis.ModeOf(op.Value)&redis.Spanning != 0
}

// CrossSlot returns two keys of a batch that are in different slots, if there are any. Such a batch is invalid: a slot
// may move to another shard, and that must not split a batch.
func CrossSlot(b *store.Batch) (first, other []byte, crosses bool) {
	first = b.FirstKey()
	slot := shard.SlotOf(first)
	b.Keys(func(key []byte) bool {
		if crosses = shard.SlotOf(key) != slot; crosses {
			other = key
		}
		return !crosses
	})
	return first, other, crosses
}

// warm computes the slots of the next operations, and prefetches their keys.
func warm(s *store.Store, ops []SessionOp, places *[store.WarmMax]store.Place) {
	ops = ops[:min(len(ops), store.WarmMax)]
	for i := range ops {
		key := ops[i].Op.Key
		places[i] = store.Place{Slot: uint16(shard.SlotOf(key)), Key: key}
	}
	if len(ops) > 1 {
		s.WarmForWrites(places[:len(ops)])
	}
}

// applyOnce applies a write of a session, unless it was applied before.
func (m *Machine) applyOnce(s *store.Store, ent *Entry, op *SessionOp, slot uint16, result *store.Result) refusal {
	t := m.sessions
	f := &m.found[op.row]
	row := &ent.Sessions[op.row]
	switch {
	case !f.looked:
		f.session, f.refused = t.use(row.sessionName, row.lowest, s.Time())
		f.evictions, f.looked = t.evictions, true
	case f.session != nil && f.evictions != t.evictions && !t.has(f.session):
		f.session, f.refused = nil, refusedUnknown
	}
	if f.session == nil {
		return f.refused
	}
	known, at, why := t.lookUp(f.session, op.Session.Request)
	switch {
	case why != notRefused:
		return why
	case known != nil:
		*result = resultFor(f.session.result(known), known.flags&recordReplies != 0, &op.Op)
		return notRefused
	}
	if why := m.applyOp(s, slot, &op.Op, result); why != notRefused {
		return why
	}
	// A write to another shard's slot is retried there, and needs no record. But the client of a retry takes this
	// result to mean that no attempt will ever be applied here, even if the slot comes back.
	if result.Status != store.StatusNotOwned || op.Session.Attempt > 1 && m.Move().ID != 0 {
		t.keep(f.session, at, op.Session.Request, slot, result, op.Op.Kind == store.OpRun)
		f.evictions = t.evictions // it may have made others go, not this one
	}
	return notRefused
}
