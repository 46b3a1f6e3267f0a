package admin

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Quorums implements ostrakapb.ClusterServer. A voter is ready if its leader finds it up to date and its node answers
// now: the leader's view alone may be an election timeout old.
func (s *Service) Quorums(ctx context.Context, r *ostrakapb.QuorumsRequest) (*ostrakapb.QuorumsResponse, error) {
	m, host := s.node.Map(), s.node.Host()
	switch {
	case m == nil || host == nil:
		return nil, reqerr.NoMap(s.node)
	case s.node.Draining(): // it is about to stop, so its votes do not count
		return nil, reqerr.ErrDraining
	case s.node.FormatLevel() < raftfsm.ChangeLevel: // other nodes may not know the method
		return nil, raftfsm.ErrChangeLevel
	}
	answer := &ostrakapb.QuorumsResponse{Node: string(s.node.NodeID()), ClusterId: s.node.ClusterID()}
	local := func() *ostrakapb.QuorumsResponse {
		return &ostrakapb.QuorumsResponse{Node: answer.Node, ClusterId: answer.ClusterId, Quorums: ledQuorums(host)}
	}
	if r.GetLocal() {
		return local(), nil
	}
	ask := func(ctx context.Context, conn *grpc.ClientConn, _ shard.NodeID) (*ostrakapb.QuorumsResponse, error) {
		return ostrakapb.NewClusterClient(conn).Quorums(ctx, &ostrakapb.QuorumsRequest{Local: true})
	}
	answered := make(map[string]bool)
	newest := make(map[shard.ID]*ostrakapb.Quorum)
	for _, part := range control.AskEach(ctx, s.node, m, local, ask) {
		if part.GetClusterId() != answer.ClusterId {
			continue
		}
		answered[part.GetNode()] = true
		for _, q := range part.GetQuorums() {
			if id := shard.ID(q.GetGroup()); q.GetTerm() > newest[id].GetTerm() {
				newest[id] = q
			}
		}
	}
	groups := []shard.ID{shard.MetaGroup}
	for _, sh := range m.Shards() {
		groups = append(groups, sh.ID)
	}
	for _, id := range groups {
		q := newest[id]
		if q == nil {
			q = &ostrakapb.Quorum{Group: uint32(id)}
		}
		for _, v := range q.GetVoters() {
			v.Ready = v.GetReady() && answered[v.GetNode()]
		}
		answer.Quorums = append(answer.Quorums, q)
	}
	return answer, nil
}

func ledQuorums(host *raftfsm.Host) (quorums []*ostrakapb.Quorum) {
	for _, led := range host.Quorums() {
		q := &ostrakapb.Quorum{Group: uint32(led.Group), Term: led.Term, Changing: led.Changing}
		for _, node := range led.Voters {
			ready := slices.Contains(led.UpToDate, node)
			q.Voters = append(q.Voters, &ostrakapb.QuorumVoter{Node: string(node), Ready: ready})
		}
		quorums = append(quorums, q)
	}
	return quorums
}
