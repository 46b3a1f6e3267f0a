package identity

import (
	"cmp"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// PlanFormat is the version of ostrakapb.BootstrapPlan that this build writes and reads.
const PlanFormat = 1

// MembersOf converts the replicas of a plan.
func MembersOf(replicas []*ostrakapb.MapReplica) []raftfsm.Member {
	members := make([]raftfsm.Member, len(replicas))
	for i, r := range replicas {
		members[i] = raftfsm.Member{Node: shard.NodeID(r.GetNode()), Replica: shard.ReplicaID(r.GetId()),
			Voter: r.GetVoter()}
	}
	return members
}

// PlanOf puts the cluster's state into the form of a plan, which is what a node needs to become a member. made is the
// plan that created the cluster: its request is kept, so that a repeated bootstrap is still recognized.
func PlanOf(state *raftfsm.ClusterState, made *ostrakapb.BootstrapPlan) *ostrakapb.BootstrapPlan {
	plan := &ostrakapb.BootstrapPlan{Format: PlanFormat, ClusterId: state.ClusterID,
		Map:           ostrakapb.EncodeMap(state.Map),
		NextReplicaId: uint64(state.NextReplica), FormatLevel: state.FormatLevel, Request: made.GetRequest()}
	if state.Eviction != raftfsm.EvictNone { // omitted otherwise: builds of format level 2 refuse the field
		plan.Eviction = state.Eviction.String()
	}
	if state.FormatLevel >= raftfsm.ChangeLevel {
		plan.State = raftfsm.EncodeState(state)
	}
	for _, m := range state.Meta {
		plan.Meta = append(plan.Meta,
			&ostrakapb.MapReplica{Id: uint64(m.Replica), Node: string(m.Node), Voter: m.Voter})
	}
	return plan
}

// StateOf is the inverse of PlanOf, for a plan that has been validated.
func StateOf(plan *ostrakapb.BootstrapPlan) (*raftfsm.ClusterState, error) {
	if state := plan.GetState(); len(state) > 0 {
		return raftfsm.DecodeState(state)
	}
	m, err := ostrakapb.DecodeMap(plan.GetMap())
	if err != nil {
		return nil, err
	}
	eviction, err := EvictionOf(plan)
	if err != nil {
		return nil, err
	}
	return &raftfsm.ClusterState{ClusterID: plan.GetClusterId(), FormatLevel: plan.GetFormatLevel(), Map: m,
		Meta: MembersOf(plan.GetMeta()), NextReplica: shard.ReplicaID(plan.GetNextReplicaId()), Eviction: eviction}, nil
}

// EvictionOf returns a plan's policy. A cluster begins without one, and plans before the first change of it don't say.
func EvictionOf(plan *ostrakapb.BootstrapPlan) (raftfsm.Eviction, error) {
	return raftfsm.ParseEviction(cmp.Or(plan.GetEviction(), raftfsm.EvictNone.String()))
}
