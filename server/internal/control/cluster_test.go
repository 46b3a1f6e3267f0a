package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/simnet"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// testCluster changes a cluster's state step by step, as the planner does, and waits for the nodes to follow.
type testCluster struct {
	t       *testing.T
	network *simnet.Network
	nodes   []*testNode
	// acknowledged and inDoubt count the increments of shard 1's counter.
	acknowledged, inDoubt int
}

// startCluster bootstraps nodes n1, n2, … with one shard.
func startCluster(t *testing.T, count int) *testCluster {
	t.Helper()
	nodes, req := startBlank(t, count)
	if _, err := nodes[0].bootstrap(req); err != nil {
		t.Fatal(err)
	}
	c := &testCluster{t: t, network: nodes[0].network, nodes: nodes}
	c.increment()
	c.settle()
	return c
}

// node returns the process that was started last under an ID.
func (c *testCluster) node(id shard.NodeID) *testNode {
	for _, n := range slices.Backward(c.nodes) {
		if n.spec.GetId() == string(id) {
			return n
		}
	}
	panic("no node " + id)
}

// hosts are those of the nodes that run and are members.
func (c *testCluster) hosts() (hosts []*raftfsm.Host) {
	for _, n := range c.nodes {
		if n.node != nil && n.node.Host() != nil {
			hosts = append(hosts, n.node.Host())
		}
	}
	return hosts
}

// update changes the state on the meta leader, and returns the result. change must be idempotent.
func (c *testCluster) update(change func(*raftfsm.ClusterState) (*raftfsm.ClusterState, error),
) (s *raftfsm.ClusterState) {
	c.t.Helper()
	soon(c.t, "the state is changed", func() bool {
		return slices.ContainsFunc(c.hosts(), func(h *raftfsm.Host) bool {
			meta := h.Meta()
			if meta == nil {
				return false
			}
			var err error
			if s, err = meta.Update(c.t.Context(), change); errors.Is(err, raftfsm.ErrBadMeta) &&
				!errors.Is(err, raftfsm.ErrLastVoter) {
				c.t.Fatal(err)
			}
			return err == nil
		})
	})
	return s
}

func (c *testCluster) state() *raftfsm.ClusterState {
	c.t.Helper()
	return c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s, nil })
}

// editMap changes copies of the map's nodes and shards. fresh gives out replica IDs.
func (c *testCluster) editMap(edit func(_ []shard.Node, _ []shard.Shard, fresh func() shard.ReplicaID) []shard.Shard) {
	c.t.Helper()
	c.update(func(s *raftfsm.ClusterState) (_ *raftfsm.ClusterState, err error) {
		next, nodes, shards := *s, slices.Clone(s.Map.Nodes()), slices.Clone(s.Map.Shards())
		for i := range shards {
			shards[i].Replicas = slices.Clone(shards[i].Replicas)
		}
		shards = edit(nodes, shards, func() shard.ReplicaID { next.NextReplica++; return next.NextReplica - 1 })
		if next.Map, err = shard.NewMap(s.Map.Epoch()+1, nodes, shards); err != nil {
			c.t.Fatal(err)
		}
		return &next, nil
	})
}

// add starts a blank node on a host, adds it, and waits until it is ready.
func (c *testCluster) add(id shard.NodeID, host string) *testNode {
	c.t.Helper()
	n := newTestNode(c.t, c.network, string(id), host)
	c.nodes = append(c.nodes, n)
	c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
		if _, ok := s.Map.Node(id); ok {
			return s, nil
		}
		return s.WithNodeAdded(shard.Node{ID: id, Address: n.spec.GetAddress()})
	})
	soon(c.t, string(id)+" is ready", n.ready)
	return n
}

// addReplicas gives nodes non-voting replicas of a shard. If the shard is new, the first node founds it.
func (c *testCluster) addReplicas(id shard.ID, on ...shard.NodeID) {
	c.t.Helper()
	c.editMap(func(_ []shard.Node, shards []shard.Shard, fresh func() shard.ReplicaID) []shard.Shard {
		at := slices.IndexFunc(shards, func(s shard.Shard) bool { return s.ID == id })
		if at < 0 {
			at, shards = len(shards), append(shards, shard.Shard{ID: id, Preferred: on[0]})
		}
		s := &shards[at]
		for _, node := range on {
			if !slices.ContainsFunc(s.Replicas, func(r shard.Replica) bool { return r.Node == node }) {
				s.Replicas = append(s.Replicas, shard.Replica{ID: fresh(), Node: node, Voter: len(s.Replicas) == 0})
			}
		}
		return shards
	})
}

// dropReplicas takes a shard's replicas from nodes. A shard without any leaves the map.
func (c *testCluster) dropReplicas(id shard.ID, from ...shard.NodeID) {
	c.t.Helper()
	c.editMap(func(_ []shard.Node, shards []shard.Shard, _ func() shard.ReplicaID) []shard.Shard {
		for i := range shards {
			if s := &shards[i]; s.ID == id {
				s.Replicas = slices.DeleteFunc(s.Replicas,
					func(r shard.Replica) bool { return slices.Contains(from, r.Node) })
				if len(s.Replicas) > 0 && slices.Contains(from, s.Preferred) {
					s.Preferred = s.Replicas[0].Node
				}
			}
		}
		return slices.DeleteFunc(shards, func(s shard.Shard) bool { return len(s.Replicas) == 0 })
	})
}

func (c *testCluster) markLeaving(id shard.NodeID) {
	c.t.Helper()
	c.editMap(func(nodes []shard.Node, shards []shard.Shard, _ func() shard.ReplicaID) []shard.Shard {
		nodes[slices.IndexFunc(nodes, func(n shard.Node) bool { return n.ID == id })].State = shard.NodeLeaving
		return shards
	})
}

// remove takes a node that holds no shard replica out of the cluster.
func (c *testCluster) remove(id shard.NodeID) {
	c.t.Helper()
	c.markLeaving(id)
	c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s.WithoutMetaReplica(id) })
	c.settle()
	c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s.WithNodeRemoved(id) })
}

// led returns a group as its leader sees it; the zero value without one.
func (c *testCluster) led(group shard.ID) (newest raftfsm.LedGroup) {
	for _, h := range c.hosts() {
		for _, g := range h.LedGroups(false) {
			if g.Group == group && g.Term > newest.Term {
				newest = g
			}
		}
	}
	return newest
}

// settle waits, while it writes, until each group has the members that the state names, with all the votes it may have.
func (c *testCluster) settle() {
	c.t.Helper()
	soon(c.t, "every group has its members", func() bool {
		c.tryIncrement()
		state := c.state()
		groups := []shard.ID{shard.MetaGroup}
		for _, s := range state.Map.Shards() {
			groups = append(groups, s.ID)
		}
		return !slices.ContainsFunc(groups, func(group shard.ID) bool {
			members, _ := state.Members(group)
			led, voters := c.led(group), len(members)
			if group == shard.MetaGroup {
				voters = min(voters, raftfsm.MetaVotersMax)
			}
			return len(led.Voters) != voters || len(led.NonVoters) != len(members)-voters ||
				slices.ContainsFunc(members, func(m raftfsm.Member) bool {
					return m.Voter != slices.Contains(led.Voters, m.Replica)
				})
		})
	})
}

// awaitHoldings waits until every running member holds and runs exactly the replicas that the state gives it.
func (c *testCluster) awaitHoldings() {
	c.t.Helper()
	state := c.state()
	for _, n := range c.nodes {
		if n.node == nil || n.node.Removed() {
			continue
		}
		want := state.GroupsOn(n.node.NodeID())
		soon(c.t, fmt.Sprintf("%s holds groups %v", n.node.NodeID(), want), func() bool {
			part := n.node.membership.Load()
			return len(n.node.holdings(part)) == len(want) && len(n.node.ReplicaStatuses()) == len(want) &&
				!slices.ContainsFunc(want, func(group shard.ID) bool { return !part.runs(group) })
		})
	}
}

var counterKey = []byte("counter")

func (c *testCluster) tryIncrement() bool {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	for _, h := range c.hosts() {
		g, ok := h.Group(1)
		if !ok {
			continue
		}
		op := &store.Op{Kind: store.OpIncrement, Key: counterKey, Delta: 1}
		switch _, err := g.Write(ctx, op, raftfsm.Session{}); {
		case err == nil:
			c.acknowledged++
			return true
		case errors.Is(err, raftfsm.ErrOutcomeUnknown):
			c.inDoubt++
		}
	}
	return false
}

func (c *testCluster) increment() {
	c.t.Helper()
	soon(c.t, "shard 1 takes a write", c.tryIncrement)
}

// checkCounter fails unless shard 1 takes a write, and has every increment that it acknowledged.
func (c *testCluster) checkCounter() {
	c.t.Helper()
	c.increment()
	var value []byte
	soon(c.t, "the counter is read", func() bool {
		return slices.ContainsFunc(c.hosts(), func(h *raftfsm.Host) bool {
			g, ok := h.Group(1)
			if !ok {
				return false
			}
			r, err := g.Read(c.t.Context(), raftfsm.Demand{})
			if err == nil {
				value, _, _, err = r.Get(counterKey, nil)
			}
			return err == nil
		})
	})
	if got, _ := strconv.Atoi(string(value)); got < c.acknowledged || got > c.acknowledged+c.inDoubt {
		c.t.Errorf("the counter is %d after %d increments, and %d in doubt", got, c.acknowledged, c.inDoubt)
	}
}

// link cuts a node off from all others, or connects it again.
func (c *testCluster) link(id shard.NodeID, up bool) {
	for _, other := range c.nodes {
		c.network.ChangeBoth(string(id), other.spec.GetId(), func(l *simnet.Link) { l.Down = !up })
	}
}
