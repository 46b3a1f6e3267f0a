package client

import (
	"context"
	"errors"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// history is what a call, or a watch's stream, remembers of its attempts at one shard.
type history struct {
	attempts int
	// redirects counts answers that named another leader.
	redirects int
	// renewals counts answers that gave a write a new ID.
	renewals int
	// moveRetries counts answers that slots are moving, and moveWait adds up the pauses after them.
	moveRetries int
	moveWait    time.Duration
	// turn counts the replicas asked for want of a known leader.
	turn int
	// last is the latest error.
	last error
}

// tries counts the attempts that were not held up by a move.
func (h *history) tries() int { return max(h.attempts-h.moveRetries, 1) }

// choose returns the node for the shard's stale or linearizable requests in this round.
func (s *callShard) choose(sr *shardRoute, stale bool) *node {
	chosen := &s.round.leader
	if stale {
		chosen = &s.round.replica
	}
	if *chosen == nil {
		*chosen = s.history.next(sr, stale)
	}
	return *chosen
}

// next picks the node of the next attempt: the leader if it is known and not suspected; otherwise, and for
// stale reads, the replicas in turn, suspects only if there is nobody else.
func (h *history) next(sr *shardRoute, stale bool) *node {
	h.attempts++
	if stale && h.attempts == 1 {
		h.turn = sr.staleTurn()
	}
	leader := sr.leader.Load()
	if !stale && leader != nil && !leader.suspected() {
		return leader
	}
	for range sr.replicas {
		n := sr.replicas[h.turn%len(sr.replicas)]
		h.turn++
		if !n.suspected() && !(stale && n.passedOver()) {
			return n
		}
	}
	// All are suspects, and the turn is back where it was. The known leader is as good a guess as any.
	if !stale && leader != nil && h.attempts%2 == 1 {
		return leader
	}
	n := sr.replicas[h.turn%len(sr.replicas)]
	h.turn++
	return n
}

// doubt makes a node that did not answer the last choice for a while, and no shard's leader.
func doubt(n *node, shards ...*shardRoute) {
	n.suspect()
	for _, sr := range shards {
		sr.forget(n)
	}
}

// noteFailure learns what any failed attempt tells: that the node is alive, and whether there is a newer map.
func (c *Client) noteFailure(sr *shardRoute, n *node, f *failure) {
	if f.detail != nil {
		n.trust()
		if shard.Epoch(f.detail.GetEpoch()) > c.Map().Epoch() {
			c.refresher.noteAhead(n)
			c.refreshSoon()
		}
	}
	c.cfg.logger.Debug("attempt failed", "node", n.address, "shard", sr.id, "error", f.err)
}

// redirect applies the remedy of a failure that will be retried, so that the next attempt goes to a better node. It
// returns how long to pause before that.
func (c *Client) redirect(ctx context.Context, h *history, rt *routes, sr *shardRoute, n *node,
	f *failure) time.Duration {
	c.noteFailure(sr, n, f)
	pause := backOff(h.tries())
	switch f.remedy {
	case followLeader:
		sr.forget(n)
		if leader := c.named(rt, f.detail); leader != nil && leader != n {
			sr.learn(leader)
			// Two nodes may each take the other for the leader for a while: only the first hops are free.
			h.redirects++
			switch down := leader.hurry(); {
			case down && h.redirects <= 4: // what is sent before it is connected fails
				pause = min(pause, pauseFirst)
			case h.redirects <= 2 && !leader.suspected():
				pause = 0
			}
		}
	case newWriteID:
		if h.renewals++; h.renewals <= 2 {
			pause = 0
		}
	case askLeader:
		pause = 0
	case refreshMap:
		pause = c.followMove(ctx, h, rt, sr, n, f.detail)
	case verifyCluster:
		doubt(n, sr)
		c.refresh(ctx)
	case goElsewhere:
		sr.forget(n)
		// Nobody answered there: the node may have moved, and only the others know. One that took the request was there.
		if f.detail == nil && !errors.Is(f.err, ErrOutcomeUnknown) {
			c.search()
		}
		if f.detail != nil && f.detail.GetEpoch() == 0 { // a node without a map may have left the cluster
			c.refreshIfDue()
		}
	}
	if wish := f.retryAfter(); wish > 0 {
		pause = max(pause, jitter(wish))
	}
	return pause
}

const (
	// movePause is the least pause of a request whose slot is moving. Most moves block a slot for a few of them.
	movePause = time.Millisecond
	// After moveWaitUsual other nodes are asked for the map, and after moveWaitLong for the shard's leader as well.
	moveWaitUsual = 20 * time.Millisecond
	moveWaitLong  = 500 * time.Millisecond
)

// followMove handles a node's answer that the request does not fit its shard, and returns how long to pause.
//
// While a slot is fenced, and until its move is published, there is no newer map to fetch. The answers tell the node's
// epoch, so the request itself finds out when there is one. Each pause is a quarter of the wait so far, which adds
// little to a short move and few attempts to a long one.
func (c *Client) followMove(ctx context.Context, h *history, rt *routes, sr *shardRoute, n *node,
	d *ostrakapb.ErrorDetail) time.Duration {
	h.moveRetries++
	switch theirs := shard.Epoch(d.GetEpoch()); {
	case theirs > c.Map().Epoch() || theirs == 0:
		c.refresh(ctx)
	case h.moveWait >= moveWaitUsual:
		c.refreshIfDue()
	}
	if c.routes.Load() != rt {
		return 0
	}
	if d.GetLeaderNode() != "" || h.moveWait >= moveWaitLong { // the node has no replica, or may be cut off
		sr.forget(n)
	}
	pause := jitter(min(max(h.moveWait/4, movePause), pauseMax))
	h.moveWait += pause
	return pause
}

// named is the leader that an answer names; nil: it names none that can be reached. The address of the answer
// comes first: it may be newer than the map.
func (c *Client) named(rt *routes, d *ostrakapb.ErrorDetail) *node {
	address := d.GetLeaderAddress()
	if address == "" {
		described, ok := rt.m.Node(shard.NodeID(d.GetLeaderNode()))
		if !ok {
			return nil
		}
		address = described.Address
	}
	n, err := c.pool.node(address)
	if err != nil {
		return nil
	}
	return n
}
