// Package exectest provides replicas without Raft, for tests of package exec and its front ends.
package exectest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Node is node n1 of cluster c1. It leads four shards.
type Node struct {
	Routes   *shard.Map
	Replicas Replicas
}

// NewNode returns a node with empty shards.
func NewNode(t testing.TB) *Node {
	t.Helper()
	var shards []shard.Shard
	for i, r := range shard.FreshRanges(4) {
		shards = append(shards, shard.Shard{ID: shard.ID(i + 1), Ranges: []shard.Range{r}, Preferred: "n1",
			Replicas: []shard.Replica{{ID: shard.ReplicaID(i + 1), Node: "n1", Voter: true}}})
	}
	m, err := shard.NewMap(1, []shard.Node{{ID: "n1", Address: "n1.test:7400"}}, shards)
	if err != nil {
		t.Fatal(err)
	}
	return &Node{Routes: m, Replicas: NewReplicas(m)}
}

// Config returns the configuration of an executor for the node.
func (n *Node) Config() exec.Config {
	return exec.Config{Node: n, Replica: n.Replicas.Find,
		Watches: watch.NewHubs(watch.Limits{WatchesMax: 1 << 16, BytesMax: 64 << 20, BacklogBytes: 512 << 20},
			func(f func()) { go f() }),
		Limits: exec.Limits{Sizes: store.DefaultLimits(), BatchOpsMax: 1024, BatchBytesMax: 32 << 20,
			ScanItemsMax: 1000, ScanBytesMax: 1 << 20, RequestTimeout: 10 * time.Second}}
}

func (n *Node) NodeID() shard.NodeID                       { return "n1" }
func (n *Node) ClusterID() string                          { return "c1" }
func (n *Node) Adopting() bool                             { return false }
func (n *Node) Map() *shard.Map                            { return n.Routes }
func (n *Node) FormatLevel() uint32                        { return raftfsm.FormatLevel }
func (n *Node) Eviction() raftfsm.Eviction                 { return raftfsm.EvictNone }
func (n *Node) LostReplicas() map[shard.ID]shard.ReplicaID { return nil }

// Replicas holds one replica for each shard.
type Replicas map[shard.ID]*Replica

// NewReplicas returns empty replicas of a map's shards.
func NewReplicas(m *shard.Map) Replicas {
	all := make(Replicas)
	for _, s := range m.Shards() {
		all[s.ID] = NewReplica(s.Ranges)
	}
	return all
}

// Find is an exec.Config.Replica.
func (all Replicas) Find(id shard.ID) (exec.Replica, bool) {
	r, ok := all[id]
	return r, ok
}

// Of returns the replica that holds a key.
func (all Replicas) Of(m *shard.Map, key string) *Replica {
	return all[m.ShardOf(shard.SlotOfString(key))]
}

const (
	// Now is the time of every store.
	Now store.Time = 1_000_000
	// Age is the age of every stale read.
	Age = time.Second
)

// Replica is an exec.Replica that applies writes straight to a real store. Lock it to touch a field while it is in use.
type Replica struct {
	sync.Mutex
	Store   *store.Store
	History *store.History
	// Ended may be closed to stop the replica's changes.
	Ended    chan struct{}
	LeaderID shard.NodeID
	// Current lets a stale read meet any bound on its age.
	Current bool
	// Slots is the last move that the replica has applied. Fenced says that the next one has fenced some slots.
	Slots  raftfsm.SlotsState
	Fenced bool

	// Faults. ReadErr fails linearizable reads when they are opened, GetErr every Get and Peek.
	WriteErr, SubmitErr, ReadErr, GetErr, ChangesErr error
	GetPanics, SubmitPanics                          bool
	// BeforeWrite is called at the start of each write, without the lock.
	BeforeWrite func(context.Context)
	// Held, unless nil, keeps submitted writes in the queue until it is closed.
	Held chan struct{}

	// What the replica was asked to do.
	Submits, Reads int
	Sessions       []raftfsm.Session
	Ops            []store.Op
}

// NewReplica returns an empty replica, led by n1, that owns the given slots.
func NewReplica(ranges []shard.Range) *Replica {
	s := store.New(store.MaxLimits())
	for _, r := range ranges {
		for slot := r.From; slot < r.To; slot++ {
			s.Own(slot)
		}
	}
	s.SetTime(Now)
	history := store.NewHistory(1 << 20)
	s.KeepHistory(history)
	return &Replica{Store: s, History: history, Ended: make(chan struct{}), LeaderID: "n1"}
}

// Submit carries out each write on its own goroutine.
func (r *Replica) Submit(writes []*raftfsm.Write) (int, error) {
	r.Lock()
	defer r.Unlock()
	r.Submits++
	if r.SubmitPanics {
		panic("injected")
	}
	if r.SubmitErr != nil {
		return 0, r.SubmitErr
	}
	for _, w := range slices.Clone(writes) {
		go r.commit(w, r.Held)
	}
	return len(writes), nil
}

func (r *Replica) commit(w *raftfsm.Write, held <-chan struct{}) {
	if held != nil {
		<-held
	}
	if w.Withdraw() { // claims the write, as the proposer does
		w.Result, w.Err = r.Write(context.Background(), &w.Op, w.Session)
		w.To.Written([]*raftfsm.Write{w})
	}
}

func (r *Replica) Write(ctx context.Context, op *store.Op, session raftfsm.Session) (store.Result, error) {
	if r.BeforeWrite != nil {
		r.BeforeWrite(ctx)
	}
	r.Lock()
	defer r.Unlock()
	if r.WriteErr != nil {
		return store.Result{}, r.WriteErr
	}
	if session.Born > Now {
		return store.Result{}, &raftfsm.SessionUnknownError{Now: Now, Resent: session.Attempt > 1}
	}
	r.Sessions, r.Ops = append(r.Sessions, session), append(r.Ops, *op)
	defer r.History.Publish()
	return r.Store.Apply(uint16(shard.SlotOf(op.Key)), op), nil
}

func (r *Replica) SessionTime() store.Time { return Now }
func (r *Replica) NoteUse(keys [][]byte)   { r.Store.NoteUse(keys) }

func (r *Replica) SlotsState() raftfsm.SlotsState {
	r.Lock()
	defer r.Unlock()
	return r.Slots
}

func (r *Replica) Changes() (raftfsm.Changes, error) {
	r.Lock()
	defer r.Unlock()
	return raftfsm.Changes{History: r.History, Ended: r.Ended}, r.ChangesErr
}

func (r *Replica) Position(context.Context) (store.Position, error) {
	r.Lock()
	defer r.Unlock()
	_, at := r.History.End()
	return at, r.ReadErr
}

func (r *Replica) Cut(context.Context) (raftfsm.Cut, error) {
	r.Lock()
	defer r.Unlock()
	return raftfsm.Cut{{SlotsEnd: shard.SlotCount, Version: r.Store.Version()}}, r.ReadErr
}

func (r *Replica) Leader() shard.NodeID {
	r.Lock()
	defer r.Unlock()
	return r.LeaderID
}

func (r *Replica) BeginRound(chan<- struct{}) raftfsm.Round { return raftfsm.Round{} }

func (r *Replica) Open(_ context.Context, d raftfsm.Demand) (exec.Reader, error) {
	r.Lock()
	defer r.Unlock()
	r.Reads++
	if r.ReadErr != nil && d.Level == raftfsm.Linearizable {
		return nil, r.ReadErr
	}
	return reader{r, r.Store, r.GetErr, r.GetPanics, d.Level == raftfsm.Stale, r.Current}, nil
}

type reader struct {
	replica                *Replica
	store                  *store.Store
	err                    error
	panics, stale, current bool
}

func (r reader) Warm([][]byte)                   {}
func (r reader) WallOffset() store.Time          { return 0 }
func (r reader) OnWait(func())                   {}
func (r reader) Age() (time.Duration, bool)      { return Age, r.stale }
func (r reader) Seen(store.Version) raftfsm.Seen { return raftfsm.Seen{Version: r.store.Version()} }

func (r reader) Meets(d *raftfsm.Demand) error {
	if r.store.Version() < d.Seen.Version || d.MaxAge > 0 && d.MaxAge < Age && !r.current {
		return raftfsm.ErrTooOld
	}
	return nil
}

func (r reader) CheckSlots(slotsVersion uint64) error {
	r.replica.Lock()
	defer r.replica.Unlock()
	if r.replica.Fenced || r.replica.Slots.Version != slotsVersion {
		return shard.ErrStaleEpoch
	}
	return nil
}

func (r reader) Peek(key []byte) (store.Meta, bool, error) {
	_, m, ok, err := r.Get(key, nil)
	return m, ok, err
}

func (r reader) Get(key, dst []byte) ([]byte, store.Meta, bool, error) {
	slot := uint16(shard.SlotOf(key))
	switch {
	case r.panics:
		panic("injected")
	case r.err != nil:
		return dst, store.Meta{}, false, r.err
	case !r.store.Owns(slot):
		return dst, store.Meta{}, false, shard.ErrStaleEpoch
	}
	value, m, ok := r.store.Get(slot, key, dst)
	return value, m, ok, nil
}

func (r reader) AppendString(dst []byte, p *store.PagedString) ([]byte, error) {
	return r.store.AppendString(dst, p)
}

func (r reader) TTL(m store.Meta) time.Duration {
	if m.ExpiresAt == 0 {
		return 0
	}
	return time.Duration(m.ExpiresAt-r.store.Time()) * time.Millisecond
}

// Query replies with the program itself.
func (r reader) Query(_, program, _ []byte, _, _ int, dst []byte) ([]byte, error) {
	return append(dst, program...), nil
}

func (r reader) OpenReply(_, _, _ []byte, _ int) (*raftfsm.Reply, error) {
	return nil, store.ErrOpInvalid
}

func (r reader) Scan(from, to []byte, _ bool, limit int,
	fn func(key, value []byte, m store.Meta) bool) ([]byte, bool) {
	return r.store.Scan(from, to, limit, 0, fn)
}

func (r reader) Freeze(from, to []byte) (*store.RangeView, error) {
	if r.panics {
		panic("injected")
	}
	return r.store.FreezeRange(from, to)
}
