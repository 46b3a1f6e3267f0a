// Package watch delivers the changes of a shard to the watches of their keys, in order and without gaps.
//
// It knows no protocol and checks no request: exec admits watches, and a front end supplies the [Sink].
//
//	history ──► hub (one goroutine per shard) ── changes ──► backlog of each watch ──► Stream.Run ──► Sink
//	                                                              ▲
//	                                 Stream.Create, Grant, Cancel ┘
//
// The hub reads every change before the history drops it, and keeps for each watch only what that has asked for. So
// other writes never end a watch that is current. One whose client does not keep up ends with ErrTooSlow, and one that
// starts before the history's oldest change with store.ErrCompacted. Writes never wait for clients.
//
// Start with stream.go for a client's side, and hub.go for a shard's. backlog.go bounds the memory, and marker.go
// deals with slots that move.
package watch

import (
	"sync"
	"sync/atomic"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Spec describes one watch.
type Spec struct {
	// Number identifies the watch on its stream. The client chooses it.
	Number uint64
	// Start and End select the keys in [Start, End). An empty End has no bound.
	Start, End []byte
	// After is the position after which changes are delivered.
	After store.Position
	// Previous adds the previous value to each change. KeysOnly leaves out the new value.
	Previous, KeysOnly bool
	// Stored asks for changes as the store holds them, for a backup: with reserved keys, and with collections' heads.
	Stored bool
	// Patches accepts a patch in place of a large value; see store.PartPatch.
	Patches bool
	// Markers asks for a store.ChangeMarker wherever the watch's keys may move. Without it, such a move ends the watch.
	Markers bool
	// Credit is how many bytes may be delivered before the client grants more.
	Credit int64
}

// SeesReserved reports whether the watch gets the reserved keys in its range.
func (s *Spec) SeesReserved() bool { return s.Stored || shard.IsReserved(s.Start) }

// parts returns the values that the watch has asked for.
func (s *Spec) parts() (parts store.Parts) {
	if !s.KeysOnly {
		parts |= store.PartValue
	}
	if s.Previous {
		parts |= store.PartPrevious
	}
	if s.Patches {
		parts |= store.PartPatch
	}
	return parts
}

// Sink encodes and sends what a stream delivers. Only the goroutine of Stream.Run calls it.
type Sink interface {
	// Change adds a change to the current message. The sink may keep c, and must not modify it.
	Change(watch uint64, c *store.Change)
	// End adds the end of a watch to the current message.
	End(End)
	// Flush sends the current message.
	Flush() error
	// Progress sends a message of its own.
	Progress(Progress) error
}

// End says why one watch has ended. The other watches of its stream continue.
type End struct {
	Watch uint64
	Err   error
	// Restart is set with store.ErrCompacted: a position from which this replica can serve a new watch.
	Restart *store.Position

	// needsMap means that Restart is safe only for a client with a current map.
	needsMap bool
}

// Progress promises that every change up to Position was sent to the first Creates watches of the stream, other than
// those in Except.
type Progress struct {
	Position store.Position
	Except   []uint64
	Creates  uint64
	// Leader is the node that the replica believes to lead the shard. It sees changes first.
	Leader shard.NodeID
	// Epoch is that of the node's map.
	Epoch shard.Epoch
}

// Client describes the other end of a stream.
type Client struct {
	// Address tells its connection from others.
	Address string
	// Map returns the newest map that it could fetch from this node.
	Map func() *shard.Map
	// ValueBytesMax bounds the paged strings that it gets as values.
	ValueBytesMax int
}

// Source is a shard's replica on this node.
type Source interface {
	Changes() (raftfsm.Changes, error)
	// Leader is the node that the replica believes to lead; empty if it knows none.
	Leader() shard.NodeID
	SlotsState() raftfsm.SlotsState
}

// Limits bound the watches of a node.
type Limits struct {
	// WatchesMax and BytesMax bound the watches themselves, and their keys.
	WatchesMax, BytesMax int
	// BacklogBytes bounds the changes that wait to be sent to them.
	BacklogBytes int
}

// Names of the limits, as errors and the configuration give them.
const (
	LimitWatches = "watches_max"
	LimitBytes   = "watch_bytes_max"
	LimitBacklog = "watch_backlog_bytes"
)

// Hubs holds a node's hubs: one for each shard that has an open stream. It is safe for concurrent use.
type Hubs struct {
	limits Limits
	spawn  func(func())

	serial                               atomic.Uint64
	watches, bytes, backlogBytes         atomic.Int64
	changes, compacted, tooSlow, refused atomic.Uint64
	refreshes                            *lru.Cache[refreshKey, refresh]

	// runningMu is held while backlogs are shed. It comes after mu, and before that of any hub.
	runningMu sync.Mutex
	running   map[*hub]struct{}

	mu   sync.Mutex
	hubs map[shard.ID]*hub
}

// NewHubs returns an empty set. spawn starts a goroutine that the node joins when it stops.
func NewHubs(limits Limits, spawn func(func())) *Hubs {
	refreshes, _ := lru.New[refreshKey, refresh](refreshesMax) // fails only for a size below 1
	return &Hubs{limits: limits, spawn: spawn, refreshes: refreshes, hubs: make(map[shard.ID]*hub),
		running: make(map[*hub]struct{})}
}

// Stats are the figures of a node's watches.
type Stats struct {
	Watches, Bytes, BacklogBytes         int64  // current
	Changes, Compacted, TooSlow, Refused uint64 // since the start; Compacted includes TooSlow
}

// Stats returns the current figures.
func (hs *Hubs) Stats() Stats {
	return Stats{Watches: hs.watches.Load(), Bytes: hs.bytes.Load(), BacklogBytes: hs.backlogBytes.Load(),
		Changes: hs.changes.Load(), Compacted: hs.compacted.Load(), TooSlow: hs.tooSlow.Load(),
		Refused: hs.refused.Load()}
}

// acquire returns the hub of a shard, and starts it if necessary. The caller must release it.
func (hs *Hubs) acquire(id shard.ID, source Source) (*hub, error) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h := hs.hubs[id]; h != nil {
		if !h.ended() {
			h.refs++
			return h, nil
		}
		<-h.done // only one goroutine at a time may wait for a history's notifications
	}
	changes, err := source.Changes()
	if err != nil {
		return nil, reqerr.AtShard(id, err)
	}
	h := newHub(hs, id, changes, source.Leader)
	h.refs = 1
	hs.hubs[id] = h
	hs.spawn(h.run)
	return h, nil
}

func (hs *Hubs) release(h *hub) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	if h.refs--; h.refs > 0 {
		return
	}
	close(h.quit)
	<-h.done
	if hs.hubs[h.shard] == h {
		delete(hs.hubs, h.shard)
	}
}

// reserve counts a watch against the node's limits.
func (hs *Hubs) reserve(w *watch) error {
	watches, bytes := hs.watches.Add(1), hs.bytes.Add(w.bytes())
	err := reqerr.CheckLimit(LimitWatches, int(watches), hs.limits.WatchesMax)
	if err == nil {
		err = reqerr.CheckLimit(LimitBytes, int(bytes), hs.limits.BytesMax)
	}
	if err != nil {
		hs.unreserve(w)
		hs.refused.Add(1)
	}
	return err
}

func (hs *Hubs) unreserve(w *watch) {
	hs.watches.Add(-1)
	hs.bytes.Add(-w.bytes())
}

// watch is one watch of a stream.
type watch struct {
	number   uint64
	serial   uint64 // unique on the node
	stream   *Stream
	start    []byte
	end      []byte // empty: no bound
	single   bool   // start is the only key in the range
	parts    store.Parts
	markers  bool
	stored   bool
	reserved bool // see Spec.SeesReserved
	events   bool // see Spec.seesEvents
	after    store.Position

	// Guarded by hub.mu.
	node    indexNode
	state   state
	backlog backlog
	// from is the offset of the first change not yet matched against a watch that is not current.
	from uint64

	// Guarded by stream.mu.
	credit    int64
	scheduled bool // it is in stream.ready
}

// watchOverhead is about the memory of an idle watch, without its keys.
const watchOverhead = 512

func (w *watch) bytes() int64 { return int64(len(w.start) + len(w.end) + watchOverhead) }

// state is where a watch stands in its hub.
//
//	create ──► joining ──► catchingUp ──► current
//	    └─────── nothing to catch up on ─────►┘
type state uint8

const (
	joining    state = iota // waits for the next catch-up pass
	catchingUp              // is in the current pass
	current                 // gets changes as they happen
	gone
)
