package balance

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

const metaChanging = "the meta group is changing its members"

// awaitJoining says what a new node lacks, apart from shard replicas; empty: nothing.
func (p *planner) awaitJoining(node shard.NodeID) string {
	if !p.up(node) {
		return unreachableText(node)
	}
	meta := p.obs.Groups[shard.MetaGroup]
	member, _ := p.from.MemberOn(shard.MetaGroup, node)
	if !slices.Contains(slices.Concat(meta.Voters, meta.NonVoters), member.Replica) {
		return metaChanging
	}
	return p.awaitMetaVoters()
}

// awaitsSlots reports whether some of a node's share of the data is still to arrive by moves.
func (p *planner) awaitsSlots(node shard.NodeID) bool {
	return slices.ContainsFunc(p.pending, func(t shard.SlotMove) bool { return holds(p.shard(t.To), node) })
}

// awaitMetaVoters is empty if the meta group has all the voters that it should have. While a voter is down it may be
// unable to promote any, which is not waited for.
func (p *planner) awaitMetaVoters() string {
	voters, candidates := 0, 0
	for _, m := range p.next.Meta {
		switch {
		case p.down(m.Node) && m.Voter:
			return ""
		case p.obs.votes(m):
			voters++
		case !p.down(m.Node):
			candidates++
		}
	}
	if candidates > 0 && voters < raftfsm.MetaVotersMax {
		return metaChanging
	}
	return ""
}

// goneMetaVoter returns the index in the meta group of a voter on a node that is gone, if a node that is up can vote in
// its place; else -1.
func (p *planner) goneMetaVoter() int {
	members := p.next.Meta
	canVote := func(m raftfsm.Member) bool { return !m.Voter && p.up(m.Node) && !p.leaving(m.Node) }
	if !slices.ContainsFunc(members, canVote) {
		return -1
	}
	return slices.IndexFunc(members, func(m raftfsm.Member) bool {
		return m.Voter && p.gone(m.Node) && !p.leaving(m.Node) && hasQuorum(members, m.Node, p.up)
	})
}

// repairMeta replaces a gone voter of the meta group with a non-voter on the same node. The group's leader then gives
// the vote to another node. It says what the repair waits for; empty: it is complete.
func (p *planner) repairMeta() string {
	if at := p.goneMetaVoter(); at >= 0 {
		p.next.Meta, p.changed = slices.Clone(p.next.Meta), true
		p.next.Meta[at].Replica, p.next.Meta[at].Voter = p.newReplicaID(), false
	}
	if !p.obs.Groups[shard.MetaGroup].hasOnly(p.next.Meta) {
		return metaChanging
	}
	return p.awaitMetaVoters()
}

// stepRemoval takes a drained node out of the meta group, and then out of the cluster. It says what the removal waits
// for; empty: it is complete.
func (p *planner) stepRemoval(node shard.NodeID) string {
	if _, member := p.from.Map.Node(node); !member {
		return p.awaitMetaVoters()
	}
	for i := range p.shards {
		// A shard without a leader is waited for too: its configuration may still need the node's vote.
		s := &p.shards[i]
		if holds(s, node) || !p.obs.Groups[s.ID].hasOnly(raftfsm.MembersOf(*s)) {
			return cmp.Or(p.obstacle(s, nil), fmt.Sprintf("shard %d is changing its replicas", s.ID))
		}
	}
	meta := p.obs.Groups[shard.MetaGroup]
	_, inMeta := p.from.MemberOn(shard.MetaGroup, node)
	switch {
	case !inMeta && meta.hasOnly(p.from.Meta):
		p.edits = append(p.edits,
			func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s.WithNodeRemoved(node) })
	case !inMeta:
	case !hasQuorum(p.next.Meta, node, p.up):
		return fmt.Sprintf("the meta group needs %s for its quorum until more nodes are up", node)
	case !p.metaShrinks && (meta.hasOnly(p.from.Meta) || !p.up(node)):
		// One at a time, so that the quorum above is the real one. A dead voter may be what holds up the one before.
		p.metaShrinks = true
		p.edits = append(p.edits,
			func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s.WithoutMetaReplica(node) })
	}
	return metaChanging
}
