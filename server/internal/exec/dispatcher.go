package exec

import (
	"context"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// Dispatcher batches the requests of a message by shard: a shard's writes are submitted together, and its reads of one
// level share one confirmation of leadership. It is for one goroutine, and is reused for the messages of a connection.
//
//	Begin ─┬─ AddWrite ─► Lane of the shard ──────────── Flush ─► Replica.Submit ─► Receiver.WritesDone
//	       └─ AddRead  ─► ReadGroup of shard and level ─ Flush ───────────────────► Receiver.ServeReads
type Dispatcher struct {
	executor *Executor
	caller   Caller
	receiver Receiver

	call     Call
	received time.Time
	targets  map[shard.ID]target
	lanes    map[shard.ID]*Lane
	// pending are the lanes with queued writes, and groups the queued reads.
	pending []*Lane
	groups  []*ReadGroup
}

// Receiver gets each request that a Dispatcher has queued, exactly once.
type Receiver interface {
	// WritesDone gets writes of one shard that have ended, with Result or Err set. accepted says whether the replica
	// had taken them. It is called from any goroutine and must not block. It may keep the writes, but not the slice.
	WritesDone(id shard.ID, writes []*raftfsm.Write, accepted bool)
	// ServeReads gets a group to open, read and answer. It is called by Flush, and must not wait there for other nodes.
	ServeReads(*ReadGroup)
}

// NewDispatcher returns a Dispatcher for the messages of one caller.
func (e *Executor) NewDispatcher(caller Caller, receiver Receiver) *Dispatcher {
	return &Dispatcher{executor: e, caller: caller, receiver: receiver,
		targets: make(map[shard.ID]target), lanes: make(map[shard.ID]*Lane)}
}

// Begin starts a message that arrived at the given time. After an error, which is that of Executor.Begin, no request of
// the message may be added.
func (d *Dispatcher) Begin(ctx context.Context, received time.Time) (err error) {
	before := d.call.routes
	d.call, err = d.executor.Begin(ctx, d.caller)
	d.call.targets, d.received = d.targets, received
	clear(d.targets)
	if d.call.routes != before {
		clear(d.lanes) // some shards may be gone
	}
	return err
}

// AddWrite queues a write, as Call.Write would carry it out. After an error nothing was done, and w is the caller's.
func (d *Dispatcher) AddWrite(route Route, w *raftfsm.Write, openSession bool) error {
	to, err := d.call.prepare(&request{route: route, write: w, openSession: openSession})
	if err != nil {
		return err
	}
	lane := d.lanes[to.shard]
	if lane == nil {
		lane = &Lane{Shard: to.shard, receiver: d.receiver}
		d.lanes[to.shard] = lane
	}
	if len(lane.Writes) == 0 {
		lane.replica = to.replica
		d.pending = append(d.pending, lane)
	}
	w.To, w.Received = lane, d.received
	lane.Writes = append(lane.Writes, w)
	return nil
}

// groupCapacityMax bounds the capacity that a group starts with, because the rest of the message may be writes.
const groupCapacityMax = 32

// AddRead queues a read. remaining is how many requests the message still has, including this one.
func (d *Dispatcher) AddRead(route Route, r Read, demand raftfsm.Demand, remaining int) error {
	to, err := d.call.prepareRead(route, &r, demand)
	if err != nil {
		return err
	}
	for _, g := range d.groups {
		if g.target.shard == to.shard && g.Demand.Level == demand.Level && g.Demand.Waits() == demand.Waits() {
			g.Demand.Join(&demand)
			g.Reads = append(g.Reads, r)
			return nil
		}
	}
	// The first group may well get all remaining reads; each further one is likely to get fewer.
	reads := append(make([]Read, 0, min(remaining, groupCapacityMax)>>len(d.groups)), r)
	d.groups = append(d.groups, &ReadGroup{Demand: demand, Reads: reads, Received: d.received, target: to})
	return nil
}

// Pending returns the lanes whose writes the next Flush submits. The slice is valid until then.
func (d *Dispatcher) Pending() []*Lane { return d.pending }

// Flush submits the queued writes and hands out the queued reads. It may be called several times in a message.
func (d *Dispatcher) Flush() {
	if r := d.call.reader; r != nil {
		d.call.reader = nil
		readers.Put(r)
	}
	for _, lane := range d.pending {
		lane.submit()
	}
	d.pending = d.pending[:0]
	for i, g := range d.groups {
		d.groups[i] = nil
		d.receiver.ServeReads(g)
	}
	d.groups = d.groups[:0]
	clear(d.targets) // an idle connection must not keep a removed replica in memory
}

// Lane holds the queued writes of one shard.
type Lane struct {
	Shard  shard.ID
	Writes []*raftfsm.Write

	replica  Replica
	receiver Receiver
	shed     error
}

// Shed makes the next Flush fail the lane's writes with err instead of submitting them.
func (l *Lane) Shed(err error) { l.shed = err }

func (l *Lane) submit() {
	accepted, err := 0, l.shed
	if err == nil {
		accepted, err = l.replica.Submit(l.Writes)
	}
	if refused := l.Writes[accepted:]; len(refused) > 0 {
		for _, w := range refused {
			w.Err = err
		}
		l.done(refused, false)
	}
	clear(l.Writes)
	l.Writes, l.shed, l.replica = l.Writes[:0], nil, nil
}

// Written implements raftfsm.Receiver.
func (l *Lane) Written(writes []*raftfsm.Write) { l.done(writes, true) }

func (l *Lane) done(writes []*raftfsm.Write, accepted bool) {
	for _, w := range writes {
		complete(l.Shard, w)
	}
	l.receiver.WritesDone(l.Shard, writes, accepted)
}

// ReadGroup holds reads of one shard and level. Stale reads that never wait are kept apart from those that may.
type ReadGroup struct {
	// Demand joins the demands of all reads.
	Demand   raftfsm.Demand
	Reads    []Read
	Received time.Time

	target target
}

// Shard returns the shard that the group reads.
func (g *ReadGroup) Shard() shard.ID { return g.target.shard }

// Begin starts the confirmation that linearizable reads need, so that one goroutine can wait for those of many groups.
// It is optional. ended gets a token when the group is no longer Pending.
func (g *ReadGroup) Begin(ended chan<- struct{}) {
	if g.Demand.Level == raftfsm.Linearizable {
		g.Demand.Round = g.target.replica.BeginRound(ended)
	}
}

// Pending reports whether the confirmation that Begin started still waits for other nodes.
func (g *ReadGroup) Pending() bool { return g.Demand.Round.Pending() }

// Open waits until the group may be read. The view uses ctx for as long as it is read.
func (g *ReadGroup) Open(ctx context.Context) (View, error) { return g.target.open(ctx, g.Demand) }

// TryOpen is Open, but it and the view's reads fail with raftfsm.ErrWouldWait rather than wait.
func (g *ReadGroup) TryOpen(ctx context.Context) (View, error) {
	d := g.Demand
	d.AtOnce = true
	return g.target.open(ctx, d)
}

// Only returns a group with one of the reads.
func (g *ReadGroup) Only(i int) *ReadGroup {
	one := *g
	one.Reads = []Read{g.Reads[i]}
	one.CopyKeys()
	return &one
}

// Deadline returns the latest deadline of the group's reads.
func (g *ReadGroup) Deadline() time.Time {
	latest := g.Reads[0].Deadline
	for i := range g.Reads {
		if g.Reads[i].Deadline.After(latest) {
			latest = g.Reads[i].Deadline
		}
	}
	return latest
}

// CopyKeys gives keys and programs their own memory, so that a group that waits does not keep its whole message alive.
func (g *ReadGroup) CopyKeys() {
	size := 0
	for i := range g.Reads {
		size += len(g.Reads[i].Key) + len(g.Reads[i].Program)
	}
	keys := make([]byte, 0, size)
	for i := range g.Reads {
		r, from := &g.Reads[i], len(keys)
		keys = append(append(keys, r.Key...), r.Program...)
		r.Key, r.Program = keys[from:from+len(r.Key)], keys[from+len(r.Key):]
	}
}
