package metastate

import (
	"slices"

	"github.com/ostraka-db/ostraka/shard"
)

// Rebuilt returns the state with the nodes and shards that a recovery has found, at an epoch above s's, and without
// unfinished work: moves are gone, jobs have failed at now (Unix milliseconds), and no node is leaving. Recovered then
// chooses the replicas.
func (s *ClusterState) Rebuilt(epoch shard.Epoch, nodes []shard.Node, shards []shard.Shard,
	now int64,
) (*ClusterState, error) {
	next := *s
	next.Moves, next.Retired = nil, nil
	next.Meta, next.Jobs, nodes = slices.Clone(s.Meta), slices.Clone(s.Jobs), slices.Clone(nodes)
	for i := range next.Jobs {
		if job := &next.Jobs[i]; !job.Finished() {
			job.State, job.FinishedAt, job.Transfers, job.Reason = JobFailed, now, nil, "the cluster was recovered"
		}
	}
	for i, n := range nodes {
		nodes[i].State = shard.NodeActive
		if s.WasRemoved(n.ID, n.Incarnation) { // its directory is among the survivors
			next.Removed = slices.DeleteFunc(slices.Clone(next.Removed), func(t Tombstone) bool { return t.Node == n.ID })
		}
		if _, ok := s.MemberOn(shard.MetaGroup, n.ID); !ok {
			next.Meta = append(next.Meta, Member{Node: n.ID}) // Recovered gives it an ID
		}
	}
	var err error
	if next.Map, err = shard.NewMap(epoch, nodes, shards); err != nil {
		return nil, err
	}
	for _, old := range s.Map.Shards() {
		if _, stays := next.Map.Shard(old.ID); !stays {
			next.NextShard = max(next.NextShard, old.ID+1)
		}
	}
	if slices.ContainsFunc(shards, func(s shard.Shard) bool { return s.SlotsEpoch != 0 }) {
		next.FormatLevel = max(next.FormatLevel, ChangeLevel) // s may be older than the upgrade
	}
	return &next, nil
}
