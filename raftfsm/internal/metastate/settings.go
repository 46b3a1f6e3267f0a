package metastate

import (
	"cmp"
	"time"
)

// Settings steer jobs and the balancer. A zero field stands for its default: read them by ClusterState's methods.
type Settings struct {
	// Replicas is how many replicas each shard should have. It is 0 until the first job.
	Replicas    int  `msgpack:"r,omitempty"`
	BalancerOff bool `msgpack:"o,omitempty"`
	// RepairAfter is how long a node may be unreachable before the balancer re-creates its replicas elsewhere.
	RepairAfter time.Duration `msgpack:"a,omitempty"`
	// BytesPerSecond bounds all moves of slots together, and the snapshots that each node sends to new replicas.
	BytesPerSecond int64 `msgpack:"b,omitempty"`
}

const (
	// defaultRepairAfter outlasts a restart or a reboot, after which copying would be wasted.
	defaultRepairAfter = 5 * time.Minute
	// defaultBytesPerSecond is about a tenth of a 10 Gbit/s link.
	defaultBytesPerSecond = 128 << 20
)

// Replicas is how many replicas each shard should have. Before the first job all have the number that they were
// bootstrapped with.
func (s *ClusterState) Replicas() int {
	return cmp.Or(s.Settings.Replicas, len(s.Map.Shards()[0].Replicas))
}

// RepairAfter is Settings.RepairAfter or its default.
func (s *ClusterState) RepairAfter() time.Duration {
	return cmp.Or(s.Settings.RepairAfter, defaultRepairAfter)
}

// BytesPerSecond is Settings.BytesPerSecond or its default.
func (s *ClusterState) BytesPerSecond() int64 {
	return cmp.Or(s.Settings.BytesPerSecond, defaultBytesPerSecond)
}
