package control

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// NodeID returns this node's id.
func (n *Node) NodeID() shard.NodeID { return n.cfg.ID }

// Incarnation counts this node's starts, from 1 in its first life. While Run runs it changes only when a blank node is
// taken back into its cluster.
func (n *Node) Incarnation() uint64 { return n.identity.Load().Incarnation }

// ClusterID returns the cluster's id; empty while the node is blank.
func (n *Node) ClusterID() string { return n.identity.Load().ClusterID }

// Adopting reports whether the node holds the plan of a bootstrap that was not finished.
func (n *Node) Adopting() bool { return n.identity.Load().Phase == identity.Adopting }

// Host returns what runs this node's replicas; nil while the node is blank or starting.
func (n *Node) Host() *raftfsm.Host {
	if m := n.membership.Load(); m != nil {
		return m.host
	}
	return nil
}

// Map returns the newest map this node has applied; nil while the node is blank or starting.
func (n *Node) Map() *shard.Map {
	m := n.membership.Load()
	if m == nil {
		return nil
	}
	if state := m.state(); state != nil {
		return state.Map
	}
	return m.planned
}

// FormatLevel returns the cluster's format level, as far as this node knows it; 0 while it knows of none. A node that
// has just started may lead a shard before the meta group has a leader and tells it more than the plan does.
func (n *Node) FormatLevel() uint32 {
	m := n.membership.Load()
	if m == nil {
		return 0
	}
	return m.formatLevel()
}

// Eviction returns what leaders delete to make room, as far as this node knows of it.
func (n *Node) Eviction() raftfsm.Eviction {
	if m := n.membership.Load(); m != nil {
		if state := m.state(); state != nil {
			return state.Eviction
		}
	}
	return raftfsm.EvictNone
}

// MetaLeader returns the node believed to lead the meta group; empty where none is known.
func (n *Node) MetaLeader() shard.NodeID {
	if m := n.membership.Load(); m != nil {
		return m.metaLeader()
	}
	return ""
}

// Draining reports whether the node is on its way out.
func (n *Node) Draining() bool { return n.draining.Load() }

// Superseded reports whether the cluster has gone on with another life of this node.
func (n *Node) Superseded() bool { return n.superseded.Load() }

// Removed reports whether the node was removed from its cluster. It then serves nothing.
func (n *Node) Removed() bool { return n.removed.Load() }

// LostReplicas are the node's replicas that must not run again, by group.
func (n *Node) LostReplicas() map[shard.ID]shard.ReplicaID {
	m := n.membership.Load()
	if m == nil {
		return nil
	}
	lost := make(map[shard.ID]shard.ReplicaID)
	for group, l := range m.lostReplicas() {
		lost[group] = l.id
	}
	return lost
}

// Replaced tells whether the cluster's state, as known here, names a fresher replica for the place of one held here.
func (n *Node) Replaced(group shard.ID, id shard.ReplicaID) bool {
	m := n.membership.Load()
	if m == nil {
		return false
	}
	state := m.state()
	if state == nil {
		return false
	}
	want, ok := state.MemberOn(group, n.NodeID())
	return ok && want.Replica > id
}

// Address returns where a node listens, as far as this one knows.
func (n *Node) Address(id shard.NodeID) (string, bool) { return n.book.address(id) }

// PeerConn returns the connection shared with the raft streams to a node.
func (n *Node) PeerConn(id shard.NodeID) (*grpc.ClientConn, error) { return n.transport.Conn(id) }

// PeerStats counts the traffic with each peer that is a member.
func (n *Node) PeerStats() map[shard.NodeID]transport.PeerStats {
	stats := n.transport.Stats()
	maps.DeleteFunc(stats, func(id shard.NodeID, _ transport.PeerStats) bool { return !n.book.isMember(id) })
	return stats
}

// ReplicaStatuses describes the node's replicas, lost ones too, ordered by group. Each costs a look at the disk.
func (n *Node) ReplicaStatuses() []raftfsm.Status {
	host := n.Host()
	if host == nil {
		return nil
	}
	var all []raftfsm.Status
	if meta := host.Meta(); meta != nil {
		all = append(all, meta.Status())
	}
	for _, g := range host.Groups() {
		all = append(all, g.Status())
	}
	for group, id := range n.LostReplicas() {
		all = append(all, raftfsm.Status{Shard: group, Replica: id, Role: "shutdown", Lost: true,
			Alarm: host.Alarm(group)})
	}
	slices.SortFunc(all, func(a, b raftfsm.Status) int { return cmp.Compare(a.Shard, b.Shard) })
	return all
}

// LeaderHints names the leaders that the node's replicas know, ordered by shard.
func (n *Node) LeaderHints() (hints []*ostrakapb.LeaderHint) {
	host := n.Host()
	if host == nil {
		return nil
	}
	for _, g := range host.Groups() {
		if leader := g.Leader(); leader != "" {
			hints = append(hints,
				&ostrakapb.LeaderHint{Shard: uint32(g.Shard()), Node: string(leader),
					ShardTimeMs: int64(g.SessionTime())})
		}
	}
	slices.SortFunc(hints, func(a, b *ostrakapb.LeaderHint) int { return cmp.Compare(a.Shard, b.Shard) })
	return hints
}
