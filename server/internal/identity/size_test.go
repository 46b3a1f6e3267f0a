package identity

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// BenchmarkLargeState decodes the state of a cluster of 500 nodes and 256 shards, and reports the sizes of that state
// and of its map. Shards that are added one by one cut the slots into more ranges.
func BenchmarkLargeState(b *testing.B) {
	for _, step := range []int{255, 1} {
		b.Run(fmt.Sprintf("shards added %d at a time", step), func(b *testing.B) {
			state := largeState(b, 500, 256, step)
			encoded := raftfsm.EncodeState(state)
			for b.Loop() {
				if _, err := raftfsm.DecodeState(encoded); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(encoded)), "state-bytes")
			b.ReportMetric(float64(proto.Size(ostrakapb.EncodeMap(state.Map))), "map-bytes")
		})
	}
}

// largeState returns a cluster with three replicas of each shard, which has grown from one shard in steps.
func largeState(b *testing.B, nodeCount, shardCount, step int) *raftfsm.ClusterState {
	state := &raftfsm.ClusterState{FormatLevel: raftfsm.FormatLevel, NextReplica: 1}
	fresh := func() shard.ReplicaID {
		state.NextReplica++
		return state.NextReplica - 1
	}
	nodes := make([]shard.Node, nodeCount)
	for i := range nodes {
		nodes[i] = shard.Node{ID: shard.NodeID(fmt.Sprintf("node-%03d", i)), Zone: fmt.Sprintf("eu-west-%d", i%3),
			Address: fmt.Sprintf("10.20.%d.%d:7400", i/250, i%250), Incarnation: shard.FirstIncarnation(uint64(i))}
		state.Meta = append(state.Meta, raftfsm.Member{Node: nodes[i].ID, Replica: fresh(), Voter: i < raftfsm.MetaVotersMax})
	}
	ring, ids := shard.Ring{{Shard: 1, Ranges: shard.FreshRanges(1)}}, []shard.ID{1}
	var err error
	for len(ids) < shardCount && err == nil {
		for range step {
			ids = append(ids, shard.ID(len(ids)+1))
		}
		ring, err = ring.Resize(ids)
	}
	var shards []shard.Shard
	for i, arcs := range ring {
		s := shard.Shard{ID: arcs.Shard, Ranges: arcs.Ranges, SlotsEpoch: 10_000, SlotsVersion: 1 << 32}
		for j := range 3 {
			s.Preferred = nodes[(3*i+j)%nodeCount].ID
			s.Replicas = append(s.Replicas, shard.Replica{ID: fresh(), Node: s.Preferred, Voter: true})
		}
		shards = append(shards, s)
	}
	if err == nil {
		state.Map, err = shard.NewMap(10_000, nodes, shards)
	}
	if err != nil {
		b.Fatal(err)
	}
	return state
}
