package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/store"
)

// machine is the state that a group replicates: shardMachine holds keys, metaMachine the cluster's own state. Its
// methods run on raft's FSM goroutine.
type machine interface {
	// Apply applies one command entry. An error stops the replica: it means that the entry can't be read, not
	// that an operation was refused.
	Apply(index uint64, data []byte) (response any, err error)
	// freeze captures the state at index in O(slots) and returns what writes it out beside later applies.
	freeze(index uint64) (frozen, error)
	// Load builds the state of a snapshot aside and swaps it in once all of it was read and checked.
	Load(r io.Reader) (index uint64, err error)
}

// frozen is a machine's state at one index.
type frozen interface {
	Persist(w io.Writer) error
	// SharedBytes is how much of it is not a copy yet, and becomes one as it is overwritten.
	SharedBytes() int64
	Release()
}

// fsm adapts a machine to raft. It keeps the applied index itself, since raft's own moves when entries are
// queued rather than applied (docs/raft-edges.md), and it is where a replica stops that met something it can't apply.
type fsm struct {
	machine machine
	applied appliedIndex
	// log has the data that is left out of large entries.
	log *storage.Log
	// halt reports an error after which the replica must not go on. Called once.
	halt func(error)
	// halted is set on the FSM goroutine; after it nothing is applied, so the applied index stays true.
	halted bool
	// running is set once raft has started: a restore is an InstallSnapshot's from then on.
	running atomic.Bool
	// pace is that of snapshots, shared by all replicas of a node; nil: they are written as fast as it goes.
	pace *snapshotPace
	// ctx ends the writing of a snapshot, which takes minutes for a large shard.
	ctx context.Context
	// installs counts restores of one identical snapshot with nothing applied in between (raft#697).
	installs installCounter
	// damaged: a snapshot was given up for store.ErrDamaged.
	damaged atomic.Bool
}

// halted answers an entry that was not applied because the replica stopped at it or before.
type halted struct{ error }

var _ raft.BatchingFSM = (*fsm)(nil)

// Apply implements raft.FSM for single entries.
func (f *fsm) Apply(log *raft.Log) any { return f.ApplyBatch([]*raft.Log{log})[0] }

// ApplyBatch implements raft.BatchingFSM. It gets commands and configurations; no-ops and barriers never
// reach it, which is why waiting for an index goes through storage's LastVisible.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	for i, log := range logs {
		if f.halted {
			responses[i] = halted{ErrStopped}
			continue
		}
		if log.Type == raft.LogCommand {
			response, err := f.apply(*log)
			if err != nil {
				f.halted = true
				err = fmt.Errorf("entry %d of term %d: %w", log.Index, log.Term, err)
				f.halt(err)
				responses[i] = halted{err}
				continue
			}
			responses[i] = response
		}
		f.installs.reset()
		f.applied.advance(log.Index)
	}
	return responses
}

// apply takes a copy, so that the data of a large entry goes when it was applied, and not with all that raft hands over at once.
func (f *fsm) apply(log raft.Log) (response any, err error) {
	if len(log.Data) == 0 {
		if _, err := f.log.Load(&log, math.MaxInt); err != nil {
			return nil, err
		}
	}
	return f.machine.Apply(log.Index, log.Data)
}

// Snapshot implements raft.FSM.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.halted {
		return nil, ErrStopped
	}
	state, err := f.machine.freeze(f.applied.load())
	if err != nil {
		return nil, err
	}
	return &fsmSnapshot{state: state, fsm: f}, nil
}

// Restore implements raft.FSM. raft calls it at the start, where it may try an older snapshot after an error,
// and after an InstallSnapshot, where it would only log one and go on with a snapshot on disk that it does not
// hold in memory: there an error stops the replica.
func (f *fsm) Restore(source io.ReadCloser) error {
	defer source.Close()
	return f.load(source)
}

// load makes a snapshot's state the machine's, or after an error leaves that as it was.
func (f *fsm) load(source io.Reader) error {
	if f.halted {
		return ErrStopped
	}
	index, err := f.machine.Load(source)
	if err != nil {
		if f.running.Load() {
			f.halted = true
			f.halt(fmt.Errorf("installed snapshot: %w", err))
		}
		return err
	}
	f.installs.note(index)
	f.applied.set(index)
	return nil
}

// fsmSnapshot implements raft.FSMSnapshot. Persist runs beside later applies.
type fsmSnapshot struct {
	state frozen
	fsm   *fsm
}

func (s *fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	var out io.Writer = sink
	if f := s.fsm; f.pace != nil {
		out = &paced{ctx: f.ctx, out: sink, pace: f.pace, log: f.log, haste: haste(s.state.SharedBytes())}
	}
	if err := s.state.Persist(out); err != nil {
		if errors.Is(err, store.ErrDamaged) {
			s.fsm.damaged.Store(true)
		}
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (s *fsmSnapshot) Release() { s.state.Release() }

// appliedIndex is the index of the last entry that the machine holds, with waiting.
type appliedIndex struct {
	index atomic.Uint64
	mu    sync.Mutex
	// waiting holds those who wait for an index above the current one.
	waiting []appliedWaiter
}

type appliedWaiter struct {
	index uint64
	done  chan struct{}
}

func (a *appliedIndex) load() uint64 { return a.index.Load() }

// advance moves the index on. FSM goroutine only.
func (a *appliedIndex) advance(index uint64) {
	if index > a.index.Load() {
		a.set(index)
	}
}

// set gives the index any value: a restore may rewind it.
func (a *appliedIndex) set(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.index.Store(index)
	kept := a.waiting[:0]
	for _, w := range a.waiting {
		if w.index <= index {
			close(w.done)
		} else {
			kept = append(kept, w)
		}
	}
	clear(a.waiting[len(kept):])
	a.waiting = kept
}

// reached returns a channel that is closed once index is applied, or nil if it is already.
func (a *appliedIndex) reached(index uint64) <-chan struct{} {
	if a.index.Load() >= index {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.index.Load() >= index {
		return nil
	}
	done := make(chan struct{})
	a.waiting = append(a.waiting, appliedWaiter{index: index, done: done})
	return done
}

// forget drops a waiter that gave up, so that waits which time out don't pile up.
func (a *appliedIndex) forget(done <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i, w := range a.waiting {
		if w.done == done {
			last := len(a.waiting) - 1
			a.waiting[i] = a.waiting[last]
			a.waiting[last] = appliedWaiter{}
			a.waiting = a.waiting[:last]
			return
		}
	}
}

// installCounter counts how often the same snapshot was restored in a row. The watchdog reads it.
type installCounter struct {
	index atomic.Uint64
	count atomic.Uint32
}

func (c *installCounter) note(index uint64) {
	if c.index.Swap(index) != index {
		c.count.Store(0)
	}
	c.count.Add(1)
}

func (c *installCounter) reset() { c.count.Store(0) }
