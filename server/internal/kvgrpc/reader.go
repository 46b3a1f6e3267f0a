package kvgrpc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
)

// One reader goroutine serves the reads of a message, whatever their shards. It begins all confirmations together, so
// that they share a message to the peer, and it answers the confirmed groups together, so that they share a response.
// It never waits for one shard: a group that has to wait for anything else gets a goroutine of its own.

const (
	// idleReadersMax bounds the reader goroutines that are kept for reuse, with the stacks that they have grown.
	idleReadersMax = 8
	// readerPatience is how long a reader waits for confirmations. After it, each group waits with its own deadline.
	readerPatience = 50 * time.Millisecond
)

// ServeReads implements exec.Receiver. A group that may wait for other nodes is kept for startReader.
func (p *pipeline) ServeReads(group *exec.ReadGroup) {
	// A lone caller's read that seldom waits, such as one under a leader lease, is spared a goroutine switch.
	if group.Demand.Waits() && (group.Demand.Level == raftfsm.Linearizable || !p.hasOneCall()) {
		p.unread = append(p.unread, group)
		return
	}
	if p.tryServe(group) {
		p.startHelper()
	}
	p.wakeSender()
}

func (p *pipeline) hasOneCall() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.open == 1
}

// startReader hands the groups that ServeReads has kept to a reader.
func (p *pipeline) startReader() {
	groups := p.unread
	if len(groups) == 0 {
		return
	}
	p.unread = make([]*exec.ReadGroup, 0, len(groups))
	select {
	case p.groups <- groups:
	default:
		p.readers.Go(func() { p.reader(groups) })
	}
}

// reader is a reader goroutine.
func (p *pipeline) reader(groups []*exec.ReadGroup) {
	ended, patience := make(chan struct{}, 1), time.NewTimer(readerPatience)
	for more := true; more; {
		p.serveTogether(groups, ended, patience)
		if p.idleReaders.Add(1) > idleReadersMax {
			p.idleReaders.Add(-1)
			return
		}
		groups, more = <-p.groups
		p.idleReaders.Add(-1)
	}
}

// serveTogether serves groups as their confirmations end.
func (p *pipeline) serveTogether(groups []*exec.ReadGroup, ended chan struct{}, patience *time.Timer) {
	until := groups[0].Received.Add(readerPatience)
	for _, g := range groups {
		g.Begin(ended)
		if deadline := g.Deadline(); deadline.Before(until) {
			until = deadline
		}
	}
	patience.Reset(time.Until(until))
	defer patience.Stop()
	for groups = p.serveConfirmed(groups); len(groups) > 0; groups = p.serveConfirmed(groups) {
		select {
		case <-ended:
		case <-patience.C:
			for _, g := range groups {
				p.serveApart(g)
			}
			return
		}
	}
}

// serveConfirmed serves the groups that are not pending, and returns the others.
func (p *pipeline) serveConfirmed(groups []*exec.ReadGroup) []*exec.ReadGroup {
	queued := false
	pending := slices.DeleteFunc(groups, func(g *exec.ReadGroup) bool {
		if g.Pending() {
			return false
		}
		queued = p.tryServe(g) || queued
		return true
	})
	if len(pending) < len(groups) {
		p.wakeSender()
	}
	switch {
	case queued && len(pending) == 0:
		p.help()
	case queued: // a queued group may wait for the log, and must not hold up the pending ones
		p.startHelper()
	}
	return pending
}

// tryServe answers or queues a group without waiting, and leaves what would wait to serveApart. It reports whether the
// queue has groups. The caller must wake the sender.
func (p *pipeline) tryServe(group *exec.ReadGroup) (queued bool) {
	view, err := group.TryOpen(p.ctx)
	switch {
	case errors.Is(err, raftfsm.ErrWouldWait):
		p.serveApart(group)
		return false
	case err != nil:
		p.failGroup(group, err)
		return false
	}
	return p.serveOpen(openGroup{ReadGroup: group, view: view})
}

// serveApart serves a group on a goroutine of its own, which waits until the group's deadline if it must.
func (p *pipeline) serveApart(group *exec.ReadGroup) {
	p.running.Go(func() {
		ctx, cancel := context.WithDeadline(p.ctx, group.Deadline())
		view, err := group.Open(ctx)
		if err != nil {
			cancel()
			p.failGroup(group, err)
			return
		}
		queued := p.serveOpen(openGroup{ReadGroup: group, view: view, cancel: cancel})
		p.wakeSender()
		if queued {
			p.help()
		}
	})
}

// serveOpen answers or queues a group. It reports whether the queue has groups.
func (p *pipeline) serveOpen(g openGroup) (queued bool) {
	if limit, turn := p.enter(&g); turn {
		return p.answer(&g, limit, true)
	}
	return true
}

func (p *pipeline) failGroup(group *exec.ReadGroup, err error) {
	out := p.newAnswers()
	for i := range group.Reads {
		out.failRead(&group.Reads[i], group.Received, err)
	}
	p.put(out)
}
