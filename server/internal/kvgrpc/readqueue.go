package kvgrpc

import (
	"context"
	"errors"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// The reads of a pipeline take turns to encode their answers, in the order in which their groups were opened. Turns are
// given only while the outbox is nearly empty. So under overload the backlog forms here and not there: a queued read
// holds no value in memory, and can be shed while its caller still has time to retry (raftfsm.QueueDelay).
//
//	reader ─► enter ─┬──────► answer ──► outbox ──► sender
//	                 │          ▲                     │
//	                 └─ queue ─ helper ◄── has space ─┘
//
// Queued reads need no goroutine. Whoever finishes a turn goes on with the queue, and a helper goroutine is started if
// nobody does. A turn produces about one message, or one larger value.

const (
	// turnsMax bounds the concurrent turns while nothing is queued. With a queue, unsent answers and turns are bounded
	// to about two messages: enough to keep the sender busy, and more would only add delay.
	turnsMax = 4
)

// readQueue is guarded by pipeline.mu.
type readQueue struct {
	first, last *openGroup
	// turns counts those in use.
	turns int
	// helperStarting means that a helper was started and has not looked at the queue yet.
	helperStarting bool
	delay          raftfsm.QueueDelay
}

// openGroup is a group of reads that may be read now.
type openGroup struct {
	*exec.ReadGroup
	view   exec.View
	cancel context.CancelFunc // of the view's context; nil for a view that never waits
	// answered counts the reads that are done.
	answered int
	queued   time.Time
	next     *openGroup
}

// push copies a group to the back of the queue, or to the front. So only a group that has to wait is on the heap.
func (q *readQueue) push(group openGroup, front bool) {
	g := &group
	switch {
	case q.first == nil:
		q.first, q.last = g, g
	case front:
		g.next, q.first = q.first, g
	default:
		q.last.next, q.last = g, g
	}
}

func (q *readQueue) pop() {
	g := q.first
	q.first, g.next = g.next, nil
}

// enter gives a group a turn, or queues it.
func (p *pipeline) enter(g *openGroup) (limit raftfsm.DelayLimit, turn bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	g.queued = time.Now() // the wait for other nodes is no sign of overload, so it does not count
	if p.reads.first != nil || p.reads.turns == turnsMax || p.answers.bytes > answerMessageBytes || p.aborted {
		g.CopyKeys()
		p.reads.push(*g, false)
		return limit, false
	}
	p.reads.turns++
	return p.reads.delay.Look(g.queued, g.queued), true
}

// dequeue returns the oldest group, with a turn if one is free, or without one if its next read is to be shed.
func (p *pipeline) dequeue() (g *openGroup, limit raftfsm.DelayLimit, turn bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads.helperStarting = false
	if p.reads.first == nil || p.aborted {
		return nil, limit, false
	}
	g, turn = p.reads.first, p.turnFreeLocked()
	limit = p.reads.delay.Look(time.Now(), g.queued)
	if !turn && limit.Refuse(g.queued, g.Reads[g.answered].Deadline) == nil {
		return nil, limit, false
	}
	p.reads.pop()
	if turn {
		p.reads.turns++
	}
	return g, limit, turn
}

// turnFreeLocked reports whether a queued group may have a turn.
func (p *pipeline) turnFreeLocked() bool {
	return p.answers.bytes+p.reads.turns*answerMessageBytes <= answerMessageBytes && !p.aborted
}

// help answers queued groups while turns are free.
func (p *pipeline) help() {
	for more := true; more; {
		g, limit, turn := p.dequeue()
		if g == nil {
			return
		}
		more = p.answer(g, limit, turn)
		p.wakeSender()
	}
}

func (p *pipeline) startHelper() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.startHelperLocked()
}

func (p *pipeline) startHelperLocked() {
	if p.reads.first != nil && !p.reads.helperStarting && p.turnFreeLocked() {
		p.reads.helperStarting = true
		p.running.Go(p.help)
	}
}

// yieldTurn gives up a turn before its answers are queued.
func (p *pipeline) yieldTurn() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads.turns--
	p.startHelperLocked()
}

// answer produces one message of answers. Without a turn it only sheds reads. What is left of the group goes to the
// front of the queue. It reports whether the queue has groups. The caller must wake the sender.
func (p *pipeline) answer(g *openGroup, limit raftfsm.DelayLimit, turn bool) (queued bool) {
	out := p.newAnswers()
	served, shed, waits := 0, 0, false
	if turn && g.cancel != nil {
		g.view.OnWait(func() { // logging an expiry may take long
			if turn {
				turn = false
				p.yieldTurn()
			}
		})
	}
	for ; g.answered < len(g.Reads) && !out.full(); g.answered++ {
		read := &g.Reads[g.answered]
		if late := limit.Refuse(g.queued, read.Deadline); late != nil {
			out.failRead(read, g.Received, reqerr.AtShard(g.Shard(), late))
			shed++
			continue
		}
		if !turn {
			break
		}
		g.view.Prefetch(g.Reads, g.answered)
		err := out.read(&g.view, read, g.Received)
		if errors.Is(err, raftfsm.ErrLongRead) {
			p.serveApart(g.Only(g.answered))
			continue
		}
		if waits = errors.Is(err, raftfsm.ErrWouldWait); waits {
			break
		}
		if err != nil {
			out.failRead(read, g.Received, err)
		}
		served++
	}
	p.service.readDelays.Count(time.Duration(served)*limit.Waited(), served, shed)
	out.tally.Flush()
	complete := g.answered == len(g.Reads)
	switch {
	case complete && g.cancel != nil:
		g.cancel()
	case waits:
		g.Reads = g.Reads[g.answered:]
		p.serveApart(g.ReadGroup)
	}
	p.mu.Lock()
	if turn {
		p.reads.turns--
	}
	if !complete && !waits {
		p.reads.push(*g, true)
	}
	p.putLocked(out)
	queued = p.reads.first != nil
	p.mu.Unlock()
	return queued
}
