package raftfsm

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// shardMachine is the replicated state of one shard: its store and its sessions, driven by log entries.
//
// apply, freeze and restore run on raft's FSM goroutine. Readers take the store from an atomic pointer, since
// a restore builds another store aside and swaps it in.
type shardMachine struct {
	shard shard.ID
	clock Clock
	// reverses: see knownbad.ApplyOrder; replica is for knownbad.MemoryBit.
	reverses bool
	replica  shard.ReplicaID
	store    atomic.Pointer[store.Store]
	// sessions are raft's FSM goroutine's alone.
	sessions *sessionTable
	// found are the sessions of the entry that is being applied, by their rows in it.
	found []foundSession
	// history is the store's latest changes, for those who watch it; nil: none are kept. It outlives restores.
	history *store.History
	// pace relates shard time to this node's monotonic clock; a new leader begins with it.
	pace atomic.Pointer[pace]
	// offset is the wall clock minus shard time (shardtime.go); nil: the shard does not follow the wall clock yet.
	offset atomic.Pointer[store.Time]
	// reached is the index of the entry or snapshot that readers may see something of, at most; the one that is being applied counts.
	reached atomic.Uint64
	// capture is the latest audit; auditor counts it.
	capture atomic.Pointer[capture]
	auditor *auditor
}

// foundSession is the session of an entry's row, as found in the table.
type foundSession struct {
	session *session // nil: none, or not looked for yet
	refused refusal
	// evictions is the table's count when it was found: after another one it may be gone.
	evictions uint64
	looked    bool
}

// pace is an entry's time and when, by this node's monotonic clock, it was stamped or applied.
type pace struct {
	last store.Time
	at   time.Duration
}

// now is that time moved on by the clock.
func (p pace) now(c Clock) store.Time {
	return p.last + store.Time((c.Monotonic()-p.at)/time.Millisecond)
}

// formatLimits are what a replica applies whatever its node's configuration says: replicas with different
// limits would come to differ. The limits that users set are checked before an op is proposed, and for what
// only applying can tell (the length after an append) the leader stamps its limit into the op.
var formatLimits = store.MaxLimits()

func newShardMachine(id shard.ID, clock Clock) *shardMachine {
	m := &shardMachine{shard: id, clock: clock, auditor: newAuditor(VerifyConfig{})}
	m.swap(store.New(formatLimits), newSessionTable(formatBounds))
	return m
}

func (m *shardMachine) swap(s *store.Store, sessions *sessionTable) {
	if m.history != nil {
		s.KeepHistory(m.history)
	}
	if old := m.store.Swap(s); old != nil && old != s {
		old.BreakRanges() // who reads them would hold all of its memory
		if c := m.capture.Swap(nil); c != nil {
			c.giveUp() // and so would this
		}
	}
	m.sessions = sessions
	m.keepPace(s.Time())
}

// keepHistory begins a history of so many bytes. Before anything is applied.
func (m *shardMachine) keepHistory(bytes int) {
	m.history = store.NewHistory(bytes)
	m.swap(m.store.Load(), m.sessions)
}

func (m *shardMachine) keepPace(t store.Time) {
	m.pace.Store(&pace{last: t, at: m.clock.Monotonic()})
}

// now is shard time as far as this node knows it: the last applied entry's time moved on by the monotonic
// clock. Before a shard's first entry it is 0.
func (m *shardMachine) now() store.Time {
	p := m.pace.Load()
	if p.last == 0 {
		return 0
	}
	return p.now(m.clock)
}

// entries are used again by all machines, for the sake of their lists of operations.
var entries = sync.Pool{New: func() any { return new(entry) }}

// release gives an entry back. It lets go of the log's bytes, which keys and values are.
func (ent *entry) release() {
	clear(ent.Ops)
	*ent = entry{Ops: ent.Ops[:0], Sessions: ent.Sessions[:0]}
	entries.Put(ent)
}

// opResults is the response to an entry of ops.
type opResults struct {
	// results has one for each, in order.
	results []store.Result
	// refused says which of them were not applied, and have no result; nil: all were.
	refused []refusal
	// now is shard time at the entry.
	now store.Time
}

func (r *opResults) refuse(i int, why refusal) {
	if r.refused == nil {
		r.refused = make([]refusal, len(r.results))
	}
	r.refused[i] = why
}

// err is why an op was not applied; nil: it was.
func (r *opResults) err(i int, attempt uint32) error {
	if r.refused == nil {
		return nil
	}
	return r.refused[i].err(r.now, attempt)
}

// apply implements machine. Nothing here depends on a clock, a random source or map order, except keepPace,
// which only leaders' later stamps depend on.
func (m *shardMachine) apply(index uint64, data []byte) (any, error) {
	ent := entries.Get().(*entry)
	defer ent.release()
	if err := ent.decode(data); err != nil {
		return nil, err
	}
	m.reached.Store(index)
	s := m.store.Load()
	s.SetTime(ent.Time)
	m.keepPace(s.Time())
	response, err := m.applyEntry(s, index, ent)
	if m.history != nil {
		m.history.Publish()
	}
	m.sessions.age(s.Time())
	m.sessions.trim(s.Time())
	return response, err
}

func (m *shardMachine) applyEntry(s *store.Store, index uint64, ent *entry) (any, error) {
	switch ent.Kind {
	case entryOps:
		return m.applyOps(s, ent)
	case entryOwn:
		// Every leader that finds its shard without slots proposes this; only the first counts.
		if len(s.OwnedSlots()) == 0 {
			for _, r := range ent.Ranges {
				for slot := r.From; slot < r.To; slot++ {
					s.Own(slot)
				}
			}
		}
		return nil, nil
	case entryTick:
		return nil, nil
	case entryClock:
		m.offset.Store(new(ent.Offset))
		return nil, nil
	case entryReap:
		if ent.isMark() {
			m.mark(index, ent.Slot, ent.Cutoff)
			return index, nil
		}
		return m.reap(s, ent), nil
	}
	return nil, fmt.Errorf("%w: kind %d", ErrUnknownEntry, ent.Kind)
}

func (m *shardMachine) applyOps(s *store.Store, ent *entry) (any, error) {
	if knownbad.ApplyOrder && m.reverses {
		slices.Reverse(ent.Ops)
	}
	m.found = append(m.found[:0], make([]foundSession, len(ent.Sessions))...)
	r := opResults{results: make([]store.Result, len(ent.Ops)), now: s.Time()}
	var places [store.WarmMax]store.Place
	for i := range ent.Ops {
		if i%store.WarmMax == 0 {
			warm(s, ent.Ops[i:], &places)
		}
		op := &ent.Ops[i]
		if err := op.Op.Validate(); errors.Is(err, store.ErrOpUnknown) {
			return nil, fmt.Errorf("%w: %w", ErrUnknownEntry, err)
		}
		slot := places[i%store.WarmMax].Slot
		if op.row == noRow || knownbad.RetryTable {
			m.applyOp(s, slot, &op.Op, &r.results[i])
			continue
		}
		if why := m.applyOnce(s, ent, op, slot, &r.results[i]); why != refusedNot {
			r.refuse(i, why)
		}
	}
	if knownbad.ApplyOrder && m.reverses {
		slices.Reverse(r.results)
	}
	return r, nil
}

func (m *shardMachine) applyOp(s *store.Store, slot uint16, op *store.Op, result *store.Result) {
	if op.Batch != nil {
		if _, _, crosses := CrossSlot(op.Batch); crosses { // a server has refused it before
			result.Status = store.StatusInvalid
			return
		}
	}
	s.ApplyInto(result, slot, op)
	m.rot(s, op.Key)
}

// CrossSlot names two keys of a batch that are not of one slot, if there are any. Such a batch is invalid: a slot may move to
// another shard, and a batch must not be torn by that.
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

// warm finds the slots of the next operations, and lets the store get ready for them.
func warm(s *store.Store, ops []sessionOp, places *[store.WarmMax]store.Place) {
	ops = ops[:min(len(ops), store.WarmMax)]
	for i := range ops {
		key := ops[i].Op.Key
		places[i] = store.Place{Slot: uint16(shard.SlotOf(key)), Key: key}
	}
	if len(ops) > 1 {
		s.WarmForWrites(places[:len(ops)])
	}
}

// applyOnce applies a write of a session, unless that was done before.
func (m *shardMachine) applyOnce(s *store.Store, ent *entry, op *sessionOp, slot uint16, result *store.Result) refusal {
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
	case why != refusedNot:
		return why
	case known != nil:
		if *result = f.session.result(known); !answers(result, &op.Op) {
			*result = store.Result{Status: store.StatusInvalid}
		}
		return refusedNot
	}
	m.applyOp(s, slot, &op.Op, result)
	// A slot that is another shard's was not asked: the write goes on to that one.
	if result.Status != store.StatusNotOwned {
		t.keep(f.session, at, op.Session.Request, slot, result)
		f.evictions = t.evictions // it may have made others go, not this one
	}
	return refusedNot
}
