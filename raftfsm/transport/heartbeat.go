package transport

import (
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Heartbeats are most of what an idle cluster sends: each leader beats each of its followers twice a second. Those to
// one node gather, by a tick (pace.go) or for Config.HeartbeatGather, into a round, which is a few columns of numbers in a frame, and are answered
// in one frame once all are:
//
//	raft's heartbeat goroutines                                          raft's main loops
//	group 1 ─┐                                                       ┌─► group 1 ─┐
//	group 4 ─┼─► round 17: groups 1 4 9, terms … ══ one frame ═══════┼─► group 4 ─┼─► gatherer
//	group 9 ─┘                                                       └─► group 9 ─┘      │
//	    ▲─────────────────── one frame ══════════════════════════════════════════════════┘
//
// A group whose raft is slow holds nobody up: what is answered leaves after another HeartbeatGather at the latest.
//
// They also tell how far the leader has committed. raft does that by appends without entries alone, of which an idle group
// would have to send many for its followers to learn soon of its last write; see agreement.

// roundRowsMax bounds the heartbeats of one round, and the answers of one frame: ErrQueueFull. A node holds far fewer groups.
const roundRowsMax = 4096

// rounds are the heartbeats that one node is sent. Its dialed's mu guards it.
type rounds struct {
	last      uint64
	held      []heartbeat       // wait for the next tick; one for each replica that is led from here
	gathering *round            // waits for a frame; nil: none does
	sent      map[uint64]*round // those that somebody waits for, the gathering one among them
}

// round is the heartbeats of one frame.
type round struct {
	rows    *ostrakapb.Heartbeats // not changed once it left
	waiting []heartbeat           // by row
	left    int                   // of waiting
	expiry  *time.Timer           // Config.VoteTimeout after the first one
}

// heartbeat is one whose answer somebody waits for; the zero value: nobody any more.
type heartbeat struct {
	facade   *Facade
	to       shard.ReplicaID
	term     uint64
	protocol raft.ProtocolVersion
	answer   chan<- beatAnswer // has room
	// gathered is when it was put into its round, which is before it left.
	gathered time.Time
}

type beatAnswer struct {
	sent    time.Time // see heartbeat.gathered
	term    uint64
	success bool
	agreed  uint64
	promise uint32 // in milliseconds
	err     error
}

// beat sends a heartbeat and waits for the answer: no longer than Config.VoteTimeout after its tick, and not at all once the Facade is
// closed. Of the answer, raft's heartbeat goroutine looks at Success only; LastLog is not carried.
func (f *Facade) beat(address raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	to, err := f.target(address)
	if err != nil {
		return err
	}
	d := to.peer.link.up()
	if d == nil {
		patience := time.NewTimer(f.t.cfg.VoteTimeout)
		defer patience.Stop()
		if d, err = to.peer.link.acquire(limit{f.ctx, patience.C}, false); err != nil {
			return err
		}
	}
	f.leads(args.Term)
	answer := f.t.beats.get()
	wait := f.untilTick(to, args.Term)
	if err := d.addHeartbeat(heartbeat{facade: f, to: to.replica, term: args.Term, protocol: args.ProtocolVersion, answer: answer}, wait); err != nil {
		f.t.beats.put(answer)
		return err
	}
	if wait <= 0 {
		d.pipe.outbox.join(true)
	}
	a := <-answer // always comes: see addHeartbeat
	f.t.beats.put(answer)
	to.beat.note(args.Term, a)
	if a.err != nil {
		return a.err
	}
	if a.success {
		f.back(to.replica, a.term, a.sent, a.promise)
	}
	*resp = raft.AppendEntriesResponse{Term: a.term, Success: a.success}
	return nil
}

// addHeartbeat puts a heartbeat into the gathering round, now or after a wait. Exactly one answer comes: of the peer, when the round expires,
// from Close of the Facade, or when the pipe ends. A select over all of these for each heartbeat costs more than the rest.
func (d *dialed) addHeartbeat(h heartbeat, wait time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.ended != nil:
		return d.ended
	case h.facade.ctx.Err() != nil: // Close looks for its heartbeats afterwards
		return ErrClosed
	case wait > 0:
		d.holdLocked(h, wait)
		return nil
	}
	return d.gatherLocked(h)
}

// gatherLocked makes a row of a heartbeat.
func (d *dialed) gatherLocked(h heartbeat) error {
	f := h.facade
	if f.gate.Stalled() {
		return ErrDiskStalled
	}
	h.gathered = time.Now()
	commit := f.commitIndex()
	if err := f.history.checkTerm(h.term); err != nil { // after the index: it is of this term's log
		return err
	}
	g := d.rounds.gathering
	if g == nil {
		d.rounds.last++
		g = &round{rows: &ostrakapb.Heartbeats{Round: d.rounds.last}}
		g.expiry = time.AfterFunc(f.t.cfg.VoteTimeout, func() {
			d.endHeartbeats(ErrTimeout, func(r *round, _ *Facade) bool { return r == g })
		})
		d.rounds.gathering, d.rounds.sent[d.rounds.last] = g, g
	}
	if len(g.waiting) == roundRowsMax {
		return ErrQueueFull
	}
	g.rows.Group = append(g.rows.Group, uint32(f.group))
	g.rows.FromReplica = append(g.rows.FromReplica, uint64(f.replica))
	g.rows.ToReplica = append(g.rows.ToReplica, uint64(h.to))
	g.rows.Term = append(g.rows.Term, h.term)
	g.rows.Protocol = append(g.rows.Protocol, uint32(h.protocol))
	g.rows.Commit = append(g.rows.Commit, commit)
	g.waiting = append(g.waiting, h)
	g.left++
	return nil
}

// answer ends the waiting for a row, if somebody still does.
func (r *rounds) answer(g *round, row int, a beatAnswer) {
	w := &g.waiting[row]
	if w.facade == nil {
		return
	}
	a.sent = w.gathered
	w.answer <- a
	*w = heartbeat{}
	g.left--
	if g.left > 0 {
		return
	}
	g.expiry.Stop()
	delete(r.sent, g.rows.Round)
	if r.gathering == g { // nobody wants it any more
		r.gathering = nil
	}
}

// endHeartbeats ends the waiting for those that match. The round of one that is held is nil.
func (d *dialed) endHeartbeats(err error, match func(*round, *Facade) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rounds.held = slices.DeleteFunc(d.rounds.held, func(h heartbeat) bool {
		ends := match(nil, h.facade)
		if ends {
			h.answer <- beatAnswer{err: err}
		}
		return ends
	})
	for _, g := range d.rounds.sent {
		for row, w := range g.waiting {
			if w.facade != nil && match(g, w.facade) {
				d.rounds.answer(g, row, beatAnswer{err: err})
			}
		}
	}
}

// end refuses further heartbeats, and ends the waiting for all.
func (d *dialed) end(err error) {
	d.mu.Lock()
	d.ended = err
	d.mu.Unlock()
	d.endHeartbeats(err, func(*round, *Facade) bool { return true })
}

// settleHeartbeats hands the answers to some heartbeats of a round to who waits for them. mu is held.
func (d *dialed) settleHeartbeats(replies *ostrakapb.HeartbeatReplies) error {
	n := len(replies.Row)
	if len(replies.Term) != n || len(replies.Success) != n || len(replies.Agreed) != n && len(replies.Agreed) != 0 {
		return fmt.Errorf("%w: heartbeat responses in columns of %d, %d, %d and %d rows", ErrMalformed,
			n, len(replies.Term), len(replies.Success), len(replies.Agreed))
	}
	g := d.rounds.sent[replies.Round]
	if g == nil {
		return nil // nobody waits for it any more
	}
	for i, row := range replies.Row {
		a := beatAnswer{term: replies.Term[i], success: replies.Success[i], promise: replies.PromiseMs}
		if len(replies.Agreed) > 0 {
			a.agreed = replies.Agreed[i]
		}
		if int(row) < len(g.waiting) {
			d.rounds.answer(g, int(row), a)
		}
	}
	for _, refused := range replies.Refused {
		if int(refused.GetRow()) < len(g.waiting) {
			d.rounds.answer(g, int(refused.GetRow()), beatAnswer{err: &RemoteError{Node: d.pipe.peer.node, Text: refused.GetError()}})
		}
	}
	return nil
}

// board puts the gathering round into a frame.
func (d *dialed) board(frame *ostrakapb.Frame) (more bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if g := d.rounds.gathering; g != nil {
		frame.Heartbeats = g.rows
		d.rounds.gathering = nil
	}
	frame.DiskStalled, d.stall.due = d.stall.due, false
	return false
}
