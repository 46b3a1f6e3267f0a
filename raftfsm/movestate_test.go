package raftfsm

import (
	"bytes"
	"fmt"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// scriptedShard is a shard's machine without raft. It keeps its log, and freezes a snapshot after every entry.
type scriptedShard struct {
	*shardstate.Machine
	t         *testing.T
	id        shard.ID
	log       [][]byte
	snapshots []*shardstate.Snapshot
}

// scriptedSlot is the slot that scripted moves take.
var scriptedSlot = uint16(shard.SlotOfString("{s}"))

var scriptedRanges = []shard.Range{{From: scriptedSlot, To: scriptedSlot + 1}}

func (s *scriptedShard) apply(ent *shardstate.Entry) any {
	s.t.Helper()
	ent.Time = 1000
	data, err := new(shardstate.Encoder).Encode(ent)
	if err != nil {
		s.t.Fatal(err)
	}
	s.log = append(s.log, data)
	response, err := s.Apply(uint64(len(s.log)), data)
	if r, _ := response.(shardstate.StepResult); err != nil || r.Err != nil {
		s.t.Fatalf("shard %d, %+v: %v, %v", s.id, ent.Step, err, r.Err)
	}
	s.snapshots = append(s.snapshots, s.Freeze(uint64(len(s.log))))
	return response
}

// write increments a counter, and adds a key that is attached to it.
func (s *scriptedShard) write() {
	counter := []byte("{s}counter")
	s.apply(&shardstate.Entry{Kind: shardstate.KindOps, Ops: []shardstate.SessionOp{
		{Op: store.Op{Kind: store.OpIncrement, Key: counter, Delta: 1}},
		{Op: store.Op{Kind: store.OpAttach, Key: fmt.Append(nil, "{s}", s.Store().Version()), Lease: counter}},
	}})
}

// moveTo moves the slot under writes, a key per chunk. With abort, it gives up once the target is ready.
func (s *scriptedShard) moveTo(to *scriptedShard, id shard.Epoch, abort bool) {
	step := func(at *scriptedShard, step shardstate.Step) store.Version {
		step.Move, step.Time = id, 1000
		return at.apply(&shardstate.Entry{Kind: shardstate.KindMove, Step: &step}).(shardstate.StepResult).Version
	}
	step(s, shardstate.Step{Kind: shardstate.StepBegin, Peer: to.id, Ranges: scriptedRanges})
	step(to, shardstate.Step{Kind: shardstate.StepOpen, Peer: s.id, Ranges: scriptedRanges})
	export := s.Store().Export([]uint16{scriptedSlot})
	defer export.Close()
	send := func() {
		if err := export.Next(math.MaxInt, func(_ uint16, item store.Item) {
			items := shardstate.AppendItem(nil, &item)
			step(to, shardstate.Step{Kind: shardstate.StepChunk, Number: to.Move().Chunks, Items: items})
		}); err != nil {
			s.t.Fatal(err)
		}
	}
	send()
	s.write()
	step(s, shardstate.Step{Kind: shardstate.StepFence})
	send()
	ready := step(to, shardstate.Step{Kind: shardstate.StepReady, Number: to.Move().Chunks, Checksum: s.Move().Checksum})
	owner, other := to, s
	if abort {
		owner, other = s, to
		step(s, shardstate.Step{Kind: shardstate.StepAbort})
		step(to, shardstate.Step{Kind: shardstate.StepDiscard})
	} else {
		released := step(s, shardstate.Step{Kind: shardstate.StepRelease, Version: ready})
		step(to, shardstate.Step{Kind: shardstate.StepActivate, Version: released})
	}
	owner.write()
	step(other, shardstate.Step{Kind: shardstate.StepDrop})
}

// restore returns the machine that the snapshot after an entry installs. It can be called once for each.
func (s *scriptedShard) restore(entry int) *shardstate.Machine {
	s.t.Helper()
	return restored(s.t, s.id, s.snapshots[entry])
}

func restored(t *testing.T, id shard.ID, snapshot *shardstate.Snapshot) *shardstate.Machine {
	t.Helper()
	defer snapshot.Release()
	var written bytes.Buffer
	m := shardstate.New(id, 0)
	err := snapshot.Persist(&written)
	if err == nil {
		_, err = m.Load(&written)
	}
	if err != nil {
		t.Fatalf("a snapshot of shard %d: %v", id, err)
	}
	return m
}

// scriptedMoves takes a slot from shard 1 to 2, back to 1 and on to 3, with two aborted moves in between.
func scriptedMoves(t *testing.T) (shards [3]*scriptedShard) {
	for i := range shards {
		id := shard.ID(i + 1)
		shards[i] = &scriptedShard{Machine: shardstate.New(id, 0), t: t, id: id}
	}
	a, b, c := shards[0], shards[1], shards[2]
	a.apply(&shardstate.Entry{Kind: shardstate.KindOwn, Ranges: scriptedRanges})
	a.write()
	a.moveTo(b, 10, false)
	b.moveTo(c, 11, true)
	b.moveTo(a, 12, false)
	a.moveTo(c, 13, true)
	a.moveTo(c, 14, false)
	return shards
}

// A snapshot is frozen after every entry and written only after all later ones, which import keys with older versions.
// A replica that installs it and applies the rest of the log ends up equal.
func TestSnapshotsDuringImports(t *testing.T) {
	for _, s := range scriptedMoves(t) {
		for entry := range s.log {
			m := s.restore(entry)
			for i := entry + 1; i < len(s.log); i++ {
				if _, err := m.Apply(uint64(i+1), s.log[i]); err != nil {
					t.Fatal(err)
				}
			}
			got, want := m.Store(), s.Store()
			if got.Stats() != want.Stats() || got.Version() != want.Version() || !reflect.DeepEqual(m.Move(), s.Move()) ||
				!slices.Equal(got.OwnedSlots(), want.OwnedSlots()) || !slices.Equal(got.HiddenSlots(), want.HiddenSlots()) {
				t.Fatalf("shard %d from entry %d: %+v and %+v, want %+v and %+v", s.id, entry+1, got.Stats(), m.Move(),
					want.Stats(), s.Move())
			}
		}
	}
}

// Of any two shards at any two ages, the one that counts as newer has at least the other's writes. Settled as the
// slot's owner, a replica serves all of its copy, or nothing if that was not complete.
func TestRecoveryFindsTheNewestCopy(t *testing.T) {
	type aged struct {
		*Holdings
		shard shard.ID
		keys  int64
	}
	var copies []aged
	for _, s := range scriptedMoves(t) {
		for entry := range s.log {
			m := s.restore(entry)
			c := aged{m.Holdings(), s.id, m.Store().Stats().Keys}
			if c.Unborn {
				t.Fatalf("shard %d after entry %d would take its first slots again", s.id, entry+1)
			}
			if len(c.Served)+len(c.Hidden) > 0 {
				copies = append(copies, c)
			} else {
				c.keys = 0
			}
			m.Settle(shard.Shard{ID: s.id, Ranges: scriptedRanges, SlotsEpoch: 20, SlotsVersion: 99})
			m = restored(t, s.id, m.Freeze(1))
			if got := m.Store(); got.Stats().Keys != c.keys || !got.Owns(scriptedSlot) || got.Version() != 99 ||
				*m.Layout() != (shardstate.Layout{SlotsVersion: 99, Settled: true}) || m.Move().ID != 20 {
				t.Fatalf("%+v is settled with %+v, %+v, %+v", c.Holdings, got.Stats(), m.Layout(), m.Move())
			}
		}
	}
	for _, a := range copies {
		for _, b := range copies {
			if a.shard != b.shard && (a.Newer(b.Holdings) == b.Newer(a.Holdings) || a.Newer(b.Holdings) && a.keys < b.keys) {
				t.Fatalf("%+v with %d keys, newer: %v, than %+v with %d",
					a.Holdings, a.keys, a.Newer(b.Holdings), b.Holdings, b.keys)
			}
		}
	}
}
