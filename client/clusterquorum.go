package client

import (
	"context"
	"fmt"
	"slices"
	"strings"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// StopCheck is the result of [Admin.CanStop].
type StopCheck struct {
	Node    string `json:"node"`
	CanStop bool   `json:"can_stop"`
	// Groups are those that would have no majority without the node.
	Groups []GroupAtRisk `json:"groups"`
}

// GroupAtRisk is a Raft group that would have no majority without a node.
type GroupAtRisk struct {
	// Shard is 0 for the meta group.
	Shard  shard.ID `json:"shard"`
	Reason string   `json:"reason"`
}

// quorumsLevel is the format level from which all nodes serve Cluster.Quorums.
const quorumsLevel = 4

// CanStop reports whether every Raft group, the meta group too, keeps a majority of reachable, caught-up voters
// without a node. The answer holds for the moment of the call, and reserves nothing: stop one node at a time.
//
// Errors: [ErrInvalid] for an unknown node, [ErrUnavailable].
func (a *Admin) CanStop(ctx context.Context, id string) (StopCheck, error) {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	var status *Status
	if err := a.pool.untilReady(ctx, true, func() error { return a.anyMember(ctx, askStatus(&status)) }); err != nil {
		return StopCheck{}, err
	}
	if !slices.ContainsFunc(status.Nodes, func(n NodeStatus) bool { return n.ID == id }) {
		return StopCheck{}, &InvalidError{Field: "node", Message: fmt.Sprintf("the cluster has no node %q", id)}
	}
	if status.FormatLevel < quorumsLevel {
		return checkStop(id, quorumsFromStatus(status, id)), nil
	}
	resp, err := callCluster(ctx, a, false, ostrakapb.ClusterClient.Quorums, new(ostrakapb.QuorumsRequest))
	if err != nil {
		return StopCheck{}, err
	}
	return checkStop(id, resp.GetQuorums()), nil
}

func checkStop(node string, quorums []*ostrakapb.Quorum) StopCheck {
	check := StopCheck{Node: node, Groups: []GroupAtRisk{}}
	for _, q := range quorums {
		if reason := riskWithout(node, q); reason != "" {
			check.Groups = append(check.Groups, GroupAtRisk{Shard: shard.ID(q.GetGroup()), Reason: reason})
		}
	}
	check.CanStop = len(check.Groups) == 0
	return check
}

// riskWithout says why a group would have no majority without a node; empty if it would have one.
func riskWithout(node string, q *ostrakapb.Quorum) string {
	voters, left := len(q.GetVoters()), 0
	var unready []string
	for _, v := range q.GetVoters() {
		switch {
		case v.GetNode() == node:
		case v.GetReady():
			left++
		default:
			unready = append(unready, v.GetNode())
		}
	}
	reason := fmt.Sprintf("%d of %d voters would be left, %d needed", left, voters, voters/2+1)
	switch {
	case voters == 0:
		return "it has no reachable leader"
	case left <= voters/2 && len(unready) > 0:
		return reason + "; unreachable or behind: " + strings.Join(unready, ", ")
	case left <= voters/2:
		return reason
	case q.GetChanging():
		return "a change of its voters is not committed yet"
	}
	return ""
}

// metaVotersMax is the most voters that the meta group has.
const metaVotersMax = 5

// quorumsFromStatus stands in for Cluster.Quorums during a rolling upgrade. Below quorumsLevel replicas do not move,
// so the status lists every voter. It does not say which nodes of a large cluster vote in the meta group: this assumes
// the worst, that the node to stop and the unready ones do.
func quorumsFromStatus(s *Status, stop string) []*ostrakapb.Quorum {
	up := make(map[string]bool)
	var worst, others []*ostrakapb.QuorumVoter
	for _, n := range s.Nodes {
		up[n.ID] = n.State == "up"
		v := &ostrakapb.QuorumVoter{Node: n.ID, Ready: up[n.ID] && n.MetaReplica == "ok"}
		if v.Ready && n.ID != stop {
			others = append(others, v)
		} else {
			worst = append(worst, v)
		}
	}
	meta := new(ostrakapb.Quorum)
	if s.MetaLeader != "" {
		meta.Voters = append(worst, others...)[:min(len(s.Nodes), metaVotersMax)]
	}
	quorums := []*ostrakapb.Quorum{meta}
	for _, sh := range s.Shards {
		q := &ostrakapb.Quorum{Group: uint32(sh.ID)}
		for _, r := range sh.Replicas {
			ready := up[r.Node] && r.Voter && r.State == "ok" && r.Term == sh.Term
			q.Voters = append(q.Voters, &ostrakapb.QuorumVoter{Node: r.Node, Ready: ready})
		}
		if sh.Leader == "" {
			q.Voters = nil
		}
		quorums = append(quorums, q)
	}
	return quorums
}
