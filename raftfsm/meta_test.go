package raftfsm

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/shard"
)

// metaCluster lets the meta group look after itself, as on a real node.
type metaCluster struct {
	*memberTest
	on *testNode
}

func (c metaCluster) State() *ClusterState {
	if m := c.on.answering.Load().Meta(); m != nil {
		return m.State()
	}
	return nil
}

// The meta group replaces its own replicas, and gives the vote to whoever has caught up first, up to its bound.
func TestMetaReplicaReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 7
		c := &memberTest{testCluster: newTestCluster(t, nodes, nodes, 0, nil)}
		seed := testState(t)
		seed.Meta = nil
		var described []shard.Node
		for i, n := range c.nodes {
			seed.Meta = append(seed.Meta, Member{Node: n.id, Replica: shard.ReplicaID(100 + i), Voter: i < MetaVotersMax})
			described = append(described, shard.Node{ID: n.id, Address: string(n.id)})
		}
		var err error
		if seed.Map, err = shard.Initial(described, 1, 3, 4); err != nil {
			t.Fatal(err)
		}
		seed.NextReplica = 200
		for i, n := range c.nodes {
			n.host.SetCluster(metaCluster{c, n})
			if err := n.host.Bootstrap(shard.MetaGroup, seed.Meta[i].Replica, seed.Meta); err != nil {
				t.Fatal(err)
			}
			if _, err := n.host.StartMeta(seed.Meta[i].Replica, seed); err != nil {
				t.Fatal(err)
			}
		}
		var lead *testNode
		c.eventually("the meta group has a leader", func() bool {
			for _, n := range c.nodes {
				if m := n.host.Meta(); m != nil && m.IsLeader() && m.State() != nil {
					lead = n
					return true
				}
			}
			return false
		})
		lost := c.nodes[0]
		if lost == lead {
			lost = c.nodes[1]
		}
		old, _ := lead.host.Meta().State().MemberOn(shard.MetaGroup, lost.id)
		if err := lost.host.Drop(shard.MetaGroup); err != nil {
			t.Fatal(err)
		}
		if err := lead.host.Spare(shard.MetaGroup, old.Replica); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := background()
		defer cancel()
		s, err := lead.host.Meta().Replace(ctx, shard.MetaGroup, old.Replica)
		if err != nil {
			t.Fatal(err)
		}
		fresh, _ := s.MemberOn(shard.MetaGroup, lost.id)
		if err := lost.disks.Remove(shard.MetaGroup, old.Replica); err != nil {
			t.Fatal(err)
		}
		settled := make(chan struct{})
		if _, err := lost.host.StartMetaJoiner(fresh.Replica, func() error { close(settled); return nil }); err != nil {
			t.Fatal(err)
		}
		<-settled
		c.eventually("the fresh one has the state", func() bool {
			m := lost.host.Meta().State()
			return m != nil && m.Map.Epoch() >= s.Map.Epoch()
		})
		c.eventually("five vote", func() bool {
			voters := 0
			for _, m := range lead.host.Meta().State().Meta {
				if m.Voter {
					voters++
				}
			}
			return voters == MetaVotersMax
		})
		time.Sleep(time.Minute)
		voters := 0
		for _, m := range lead.host.Meta().State().Meta {
			got := c.node(m.Node).host.Standing(shard.MetaGroup, m.Replica)
			if !got.Running || got.Voter != m.Voter {
				t.Errorf("%+v stands as %+v", m, got)
			}
			if m.Voter {
				voters++
			}
		}
		if voters != MetaVotersMax {
			t.Errorf("%d voters", voters)
		}
	})
}

// Promoted implements Cluster.
func (c metaCluster) Promoted(ctx context.Context, group shard.ID, id shard.ReplicaID) error {
	return c.on.host.Meta().Promoted(ctx, group, id)
}

// testState has nodes n1, n2, n3 with meta replicas 1, 2, 3, and three shards on all of them: replicas 4 to 12.
func testState(t testing.TB) *ClusterState {
	t.Helper()
	nodes := []shard.Node{{ID: "n1", Address: "n1:1", Incarnation: 5}, {ID: "n2", Address: "n2:1", Incarnation: 6}, {ID: "n3", Address: "n3:1", Incarnation: 7}}
	m, err := shard.Initial(nodes, 3, 3, 4)
	if err != nil {
		t.Fatal(err)
	}
	return &ClusterState{ClusterID: "c", FormatLevel: 1, Map: m, NextReplica: 13,
		Meta: []Member{{Node: "n1", Replica: 1, Voter: true}, {Node: "n2", Replica: 2, Voter: true}, {Node: "n3", Replica: 3, Voter: true}}}
}
