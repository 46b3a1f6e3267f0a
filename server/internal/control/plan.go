package control

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// A plan is everything that a cluster's first members must agree on. This file makes, chooses and validates plans.

const (
	nodesMax    = 1024
	shardsMax   = 256
	replicasMax = 7
	// clusterIDBytesMax bounds a cluster's id, which every handshake carries. Ours have 32.
	clusterIDBytesMax = 64
)

// NewPlan draws up a cluster: its id, its map, and who votes in the meta group. fixed are the addresses of nodes that
// accept no other.
func NewPlan(req *ostrakapb.BootstrapRequest, fixed map[string]string) (*ostrakapb.BootstrapPlan, error) {
	var id [16]byte
	rand.Read(id[:])
	nodes := make([]shard.Node, len(req.GetNodes()))
	meta := make([]*ostrakapb.MapReplica, len(nodes))
	at := make(map[string]string)
	for i, spec := range req.GetNodes() {
		nodes[i] = shard.Node{ID: shard.NodeID(spec.GetId()), Address: cmp.Or(fixed[spec.GetId()], spec.GetAddress()),
			Zone: spec.GetZone()}
		if other, taken := at[nodes[i].Address]; taken {
			return nil, fmt.Errorf("%w: nodes %s and %s have the same address %s", ErrBootstrapRequest, other,
				spec.GetId(), nodes[i].Address)
		}
		at[nodes[i].Address] = spec.GetId()
		meta[i] = &ostrakapb.MapReplica{Id: uint64(i + 1), Node: spec.GetId(), Voter: i < raftfsm.MetaVotersMax}
	}
	m, err := shard.Initial(nodes, int(req.GetShards()), int(req.GetReplicas()), shard.ReplicaID(len(nodes)+1))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBootstrapRequest, err)
	}
	return &ostrakapb.BootstrapPlan{Format: identity.PlanFormat, ClusterId: hex.EncodeToString(id[:]),
		Map: ostrakapb.EncodeMap(m), Meta: meta,
		NextReplicaId: uint64(len(nodes)) + uint64(req.GetShards())*uint64(req.GetReplicas()) + 1,
		FormatLevel:   raftfsm.FormatLevel, Request: req}, nil
}

// choosePlan returns the plan to carry out, and whether it has been carried out already. A node in a phase that this
// build doesn't know counts as a member, which is the safe side.
func choosePlan(req *ostrakapb.BootstrapRequest,
	found []*ostrakapb.HelloResponse) (plan *ostrakapb.BootstrapPlan, already bool, err error) {
	var blank, members []string
	fixed := make(map[string]string)
	for _, answer := range found {
		node, held := answer.GetSelf().GetNodeId(), answer.GetPlan()
		if answer.GetAddressFixed() {
			fixed[node] = answer.GetSelf().GetAddress()
		}
		if held == nil {
			blank = append(blank, node)
			continue
		}
		cluster := held.GetClusterId()
		switch {
		case !proto.Equal(held.GetRequest(), req):
			return nil, false, fmt.Errorf("%w: node %s is in cluster %s, which was bootstrapped with other arguments",
				ErrAlreadyMember, node, cluster)
		case plan != nil && plan.GetClusterId() != cluster:
			return nil, false, fmt.Errorf("%w: node %s is in cluster %s, another node in %s", ErrAlreadyMember, node,
				cluster, plan.GetClusterId())
		}
		plan = held
		if answer.GetPhase() != ostrakapb.NodePhase_NODE_PHASE_ADOPTING {
			members = append(members, node)
		}
	}
	switch {
	case plan == nil:
		if plan, err = NewPlan(withOwnZones(req, found), fixed); err == nil {
			plan.Request = req // by which a repeated request is recognized
		}
		return plan, false, err
	case len(members) > 0 && len(blank) > 0:
		return nil, false, fmt.Errorf("%w: cluster %s runs on %s, but %s is blank: its data is gone, "+
			"so it can't be bootstrapped again; it rejoins automatically once a majority of the others is running",
			ErrAlreadyMember, plan.GetClusterId(), strings.Join(members, ", "), strings.Join(blank, ", "))
	}
	return plan, len(members) == len(found), nil
}

// withOwnZones returns a request in which the nodes that were started with a zone have that one.
func withOwnZones(req *ostrakapb.BootstrapRequest, found []*ostrakapb.HelloResponse) *ostrakapb.BootstrapRequest {
	zones := make(map[string]string)
	for _, answer := range found {
		zones[answer.GetSelf().GetNodeId()] = answer.GetSelf().GetZone()
	}
	req = proto.CloneOf(req)
	for _, spec := range req.GetNodes() {
		spec.Zone = cmp.Or(zones[spec.GetId()], spec.GetZone())
	}
	return req
}

// checkPlan validates a plan from the network, which is trusted once it is adopted. Errors: ErrBootstrapRequest.
func checkPlan(plan *ostrakapb.BootstrapPlan, self shard.NodeID) error {
	if err := checkState(plan); err != nil {
		return err
	}
	if _, err := metaReplicaOf(plan, self); err != nil {
		return fmt.Errorf("%w: %w", ErrBootstrapRequest, err)
	}
	return nil
}

// checkState is checkPlan for a plan that need not name this node.
func checkState(plan *ostrakapb.BootstrapPlan) error {
	refuse := func(format string, args ...any) error {
		return fmt.Errorf("%w: the plan %s", ErrBootstrapRequest, fmt.Sprintf(format, args...))
	}
	switch n := len(plan.GetClusterId()); {
	case plan.GetFormat() != identity.PlanFormat:
		return refuse("has format %d, this build reads up to %d", plan.GetFormat(), identity.PlanFormat)
	case n == 0 || n > clusterIDBytesMax:
		return refuse("has a cluster id of %d bytes, want 1 to %d", n, clusterIDBytesMax)
	case plan.GetFormatLevel() < 1 || plan.GetFormatLevel() > raftfsm.FormatLevel:
		return refuse("has format level %d, this build supports 1 to %d", plan.GetFormatLevel(), raftfsm.FormatLevel)
	}
	if _, err := identity.EvictionOf(plan); err != nil {
		return refuse("has an unknown policy: %v", err)
	}
	m, err := ostrakapb.DecodeMap(plan.GetMap())
	if err != nil {
		return fmt.Errorf("%w: %w", ErrBootstrapRequest, err)
	}
	for _, n := range m.Nodes() {
		if err := identity.CheckNodeID(string(n.ID)); err != nil {
			return refuse("has an invalid node: %v", err)
		}
		if err := identity.CheckReachable("address of "+string(n.ID), n.Address); err != nil {
			return refuse("has an invalid address: %v", err)
		}
	}
	// A running cluster may exceed the limits: by retired shards, and by replicas that are being moved.
	running := len(plan.GetState()) > 0
	if n := len(m.Shards()); n > shardsMax && !running {
		return refuse("has %d shards, the limit is %d", n, shardsMax)
	}
	replicas := make(map[shard.ReplicaID]bool)
	for _, s := range m.Shards() {
		if len(s.Replicas) > replicasMax && !running {
			return refuse("has %d replicas of shard %d, the limit is %d", len(s.Replicas), s.ID, replicasMax)
		}
		for _, r := range s.Replicas {
			replicas[r.ID] = true
		}
	}
	if err := checkMeta(plan, m, replicas); err != nil {
		return refuse("%v", err)
	}
	for id := range replicas {
		if uint64(id) >= plan.GetNextReplicaId() {
			return refuse("has replica %d, which is not below the next ID %d", id, plan.GetNextReplicaId())
		}
	}
	if state, err := identity.StateOf(plan); err != nil || state.ClusterID != plan.GetClusterId() {
		return refuse("has a state that is invalid, or of another cluster")
	}
	return nil
}

// checkMeta says what is wrong with a plan's meta group, and adds its replicas to those that have an id.
func checkMeta(plan *ostrakapb.BootstrapPlan, m *shard.Map, replicas map[shard.ReplicaID]bool) error {
	voters := 0
	nodes := make(map[shard.NodeID]bool)
	for _, r := range identity.MembersOf(plan.GetMeta()) {
		_, known := m.Node(r.Node)
		switch {
		case r.Replica == 0:
			return fmt.Errorf("has a meta replica without an id on node %s", r.Node)
		case replicas[r.Replica]:
			return fmt.Errorf("uses replica ID %d twice", r.Replica)
		case !known || nodes[r.Node]:
			return fmt.Errorf("places a meta replica on %q, which is unknown or already has one", r.Node)
		}
		replicas[r.Replica], nodes[r.Node] = true, true
		if r.Voter {
			voters++
		}
	}
	if voters < 1 || voters > raftfsm.MetaVotersMax {
		return fmt.Errorf("has %d voters in the meta group, want 1 to %d", voters, raftfsm.MetaVotersMax)
	}
	return nil
}

// metaReplicaOf returns the id of a node's replica of the meta group, which every node of a plan has.
func metaReplicaOf(plan *ostrakapb.BootstrapPlan, node shard.NodeID) (shard.ReplicaID, error) {
	for _, m := range identity.MembersOf(plan.GetMeta()) {
		if m.Node == node {
			return m.Replica, nil
		}
	}
	return 0, fmt.Errorf("the plan of cluster %s does not name node %s", plan.GetClusterId(), node)
}
