package client

import (
	"context"
	"errors"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// course is what one operation, or one shard's part of a multi-operation, remembers between its attempts.
type course struct {
	attempts int
	// redirects counts answers that named another leader.
	redirects int
	// renamed counts answers that gave the operation another name.
	renamed int
	// turn counts the replicas asked for want of a known leader.
	turn int
	// last is the latest failure as the caller would see it.
	last error
}

// next picks the node of the next attempt: the leader if it is known and not suspected; otherwise, and for
// stale reads, the replicas in turn, suspects only if there is nobody else.
func (w *course) next(sr *shardRoute, stale bool) *node {
	w.attempts++
	if stale && w.attempts == 1 {
		w.turn = sr.staleTurn()
	}
	leader := sr.leader.Load()
	if !stale && leader != nil && !leader.suspected() {
		return leader
	}
	for range sr.replicas {
		n := sr.replicas[w.turn%len(sr.replicas)]
		w.turn++
		if !n.suspected() && !(stale && n.passedOver()) {
			return n
		}
	}
	// All are suspects, and the turn is back where it was. The known leader is as good a guess as any.
	if !stale && leader != nil && w.attempts%2 == 1 {
		return leader
	}
	n := sr.replicas[w.turn%len(sr.replicas)]
	w.turn++
	return n
}

// doubt makes a node that did not answer the last choice for a while, and no shard's leader.
func doubt(n *node, shards ...*shardRoute) {
	n.suspect()
	for _, sr := range shards {
		sr.forget(n)
	}
}

// settle draws the consequences of a failed attempt: what it teaches about leaders and the map, and how long
// to pause before the next. An error means that there must be none.
func (c *Client) settle(ctx context.Context, way *course, rt *routes, sr *shardRoute, n *node, f *failure) (time.Duration, error) {
	way.last = f.err
	if f.detail != nil {
		n.trust()
		if shard.Epoch(f.detail.GetEpoch()) > rt.m.Epoch() && f.remedy != refreshMap {
			c.refreshSoon()
		}
	}
	c.cfg.logger.Debug("attempt failed", "node", n.address, "shard", sr.id, "attempt", way.attempts, "error", f.err)
	pause := backOff(way.attempts)
	switch f.remedy {
	case giveUp:
		return 0, f.err
	case followLeader:
		sr.forget(n)
		if leader := c.named(rt, f.detail); leader != nil && leader != n {
			sr.learn(leader)
			// Two nodes may each take the other for the leader for a while: only the first hops are free.
			way.redirects++
			switch down := leader.hurry(); {
			case down && way.redirects <= 4: // what is sent before it is connected fails
				pause = min(pause, pauseFirst)
			case way.redirects <= 2 && !leader.suspected():
				pause = 0
			}
		}
	case newName:
		if way.renamed++; way.renamed <= 2 {
			pause = 0
		}
	case askLeader:
		pause = 0
	case refreshMap:
		c.refresh(ctx)
		if c.routes.Load() != rt {
			pause = 0
		}
	case verifyCluster:
		doubt(n, sr)
		c.refresh(ctx)
	case goElsewhere:
		sr.forget(n)
		// Nobody answered there: the node may have moved, and only the others know. One that took the request was there.
		if f.detail == nil && !errors.Is(f.err, ErrOutcomeUnknown) {
			c.search()
		}
	}
	if wish := f.retryAfter(); wish > 0 {
		pause = max(pause, jitter(wish))
	}
	return pause, nil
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
