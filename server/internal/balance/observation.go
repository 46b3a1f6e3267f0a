package balance

import (
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// Observation is what the meta leader has just learned from the nodes. It may be older than the state.
type Observation struct {
	Now   time.Time
	Nodes map[shard.NodeID]Node
	// Groups has the groups whose leader answered, the meta group among them.
	Groups map[shard.ID]Group
	// Leaderless says for how long each other shard has not been seen with a leader.
	Leaderless map[shard.ID]time.Duration
	// SlotBytes is the size of each slot's keys and values. Start needs it; Step moves no slots while it is nil.
	SlotBytes *[shard.SlotCount]int64
}

// Node is one node's part of an Observation. The zero value is a node that has not been asked yet.
type Node struct {
	Up bool
	// Away is for how long the node has not answered this meta leader.
	Away time.Duration
	// Memory is what the node's replicas use. MemoryLimit is 0 if there is none.
	Memory, MemoryLimit int64
	// NonVoters are the node's replicas that have no vote by their own logs, whatever their leaders say.
	NonVoters []shard.ReplicaID
}

// Group is a Raft group as its leader sees it.
type Group struct {
	Leader shard.NodeID
	// Voters and NonVoters are the committed configuration. Both are empty while a change of it is pending.
	Voters, NonVoters []shard.ReplicaID
	// Bytes is the size of the shard's keys and values, and Memory what they take on each replica.
	Bytes, Memory int64
	// Move is the move out of the shard that is under way, and MoveBytes what it has copied.
	Move      shard.Epoch
	MoveBytes int64
	// CopyBytes is how much of a snapshot has been sent to new replicas.
	CopyBytes int64
	// SpansSlots means that the shard has served a Redis write that was atomic across slots.
	SpansSlots bool
}

// spansSlots reports whether any shard does.
func (o *Observation) spansSlots() bool {
	for _, g := range o.Groups {
		if g.SpansSlots {
			return true
		}
	}
	return false
}

// hasOnly reports whether the configuration is known and holds no replica besides members.
func (g Group) hasOnly(members []raftfsm.Member) bool {
	for _, id := range slices.Concat(g.Voters, g.NonVoters) {
		if !slices.ContainsFunc(members, func(m raftfsm.Member) bool { return m.Replica == id }) {
			return false
		}
	}
	return len(g.Voters) > 0
}

// matches reports whether the configuration is exactly members.
func (g Group) matches(members []raftfsm.Member) bool {
	return g.hasOnly(members) && !slices.ContainsFunc(members, func(m raftfsm.Member) bool {
		if m.Voter {
			return !slices.Contains(g.Voters, m.Replica)
		}
		return !slices.Contains(g.NonVoters, m.Replica)
	})
}

// memoryFor estimates what bytes of the shard's keys and values take in memory.
func (g Group) memoryFor(bytes int64) int64 {
	if g.Bytes == 0 {
		return bytes
	}
	return int64(float64(bytes) * float64(g.Memory) / float64(g.Bytes))
}

// votes reports whether a member has a vote, and knows it if its node answered.
func (o *Observation) votes(m raftfsm.Member) bool {
	return m.Voter && !slices.Contains(o.Nodes[m.Node].NonVoters, m.Replica)
}

func (o *Observation) bytesIn(ranges []shard.Range) (bytes int64) {
	if o.SlotBytes == nil {
		return 0
	}
	for _, r := range ranges {
		for _, size := range o.SlotBytes[r.From:r.To] {
			bytes += size
		}
	}
	return bytes
}
