package raftfsm

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// TestFirstWriteAfterRest: what a shard at rest tells its followers waits for what other shards have to say, and a write must
// not wait behind it. Of two voters both are needed, and one in fifteen writes would find such a message waiting.
func TestFirstWriteAfterRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 2, 2, 1, nil)
		lead := c.leader(1)
		slow := 0
		for i := range 200 {
			time.Sleep(500*time.Millisecond + time.Duration(i%50)*5*time.Millisecond)
			began := time.Now()
			lead.mustSet(1, fmt.Sprint("k", i), "v")
			if time.Since(began) > 0 { // virtual
				slow++
			}
		}
		if slow > 0 {
			t.Errorf("%d of 200 writes waited", slow)
		}
	})
}

// TestFollowersLearnOfTheLastWrite with the next heartbeat: raft would tell them by its next append, a second or two later.
func TestFollowersLearnOfTheLastWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 3, 1, nil)
		lead := c.leader(1)
		for i := range 20 {
			time.Sleep(3 * time.Second)
			key := fmt.Sprint("k", i)
			lead.mustSet(1, key, "v")
			time.Sleep(500 * time.Millisecond)
			for _, n := range c.nodes {
				if _, ok, err := n.get(1, key, Stale); err != nil || !ok {
					t.Errorf("%s does not have %s yet (%v)", n.id, key, err)
				}
			}
		}
	})
}

// TestLeadersAtRest send a heartbeat at each tick, and nothing else. They have twice the time for a transfer, and one that stopped leading has a
// candidate's patience.
func TestLeadersAtRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 3, 1, nil)
		election := c.nodes[0].host.cfg.Timing.Election
		paced := func(lead *testNode) {
			t.Helper()
			for _, n := range c.nodes {
				want := election
				if n == lead {
					want = 2 * election
				}
				c.eventually("each has its timeout", func() bool {
					got := n.group(1).replica.current.Load().raft.ReloadableConfig()
					return got.HeartbeatTimeout == election && got.ElectionTimeout == want
				})
			}
		}
		lead := c.leader(1)
		paced(lead)
		peer := c.follower(1)
		time.Sleep(3 * election)
		before := lead.transport.Stats()[peer.id].Sent
		time.Sleep(100 * lead.host.cfg.Timing.HeartbeatEvery())
		after := lead.transport.Stats()[peer.id].Sent
		if beats, all := after.Heartbeats-before.Heartbeats, after.Envelopes-before.Envelopes; beats < 99 || beats > 101 || all > beats+1 {
			t.Errorf("%d heartbeats in 100 ticks, of %d messages", beats, all)
		}
		if err := lead.group(1).TransferLeadership(peer.id); err != nil {
			t.Fatal(err)
		}
		paced(c.leader(1, lead.id))
		c.isolate(c.leader(1).id)
		paced(c.leader(1, c.leader(1).id))
	})
}
