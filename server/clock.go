package server

import (
	"context"
	"slices"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

var clockDecisions = map[ostrakapb.ClockDecision]raftfsm.ClockDecision{
	ostrakapb.ClockDecision_CLOCK_DECISION_ACCEPT: raftfsm.ClockAccept,
	ostrakapb.ClockDecision_CLOCK_DECISION_IGNORE: raftfsm.ClockIgnore,
}

// DecideClock implements ostrakapb.AdminServer. Each node decides for the shards that it leads.
func (s *adminService) DecideClock(ctx context.Context, r *ostrakapb.DecideClockRequest) (*ostrakapb.DecideClockResponse, error) {
	decision, ok := clockDecisions[r.GetDecision()]
	if !ok {
		return nil, &fieldError{"decision", "want accept or ignore"}
	}
	m, host := s.node.Map(), s.node.Host()
	if m == nil || host == nil {
		return nil, whyNoMap(s.node)
	}
	local := func() *ostrakapb.DecideClockResponse {
		answer := new(ostrakapb.DecideClockResponse)
		for _, id := range host.DecideClock(ctx, decision) {
			answer.Shards = append(answer.Shards, uint32(id))
		}
		return answer
	}
	if r.GetLocal() {
		return local(), nil
	}
	ask := func(ctx context.Context, node shard.NodeID) (*ostrakapb.DecideClockResponse, error) {
		conn, err := s.node.PeerConn(node)
		if err != nil {
			return nil, err
		}
		return ostrakapb.NewAdminClient(conn).DecideClock(ctx, &ostrakapb.DecideClockRequest{Local: true, Decision: r.GetDecision()})
	}
	answer := new(ostrakapb.DecideClockResponse)
	for _, part := range askEach(ctx, s.node.NodeID(), m, local, ask) {
		answer.Shards = append(answer.Shards, part.GetShards()...)
	}
	slices.Sort(answer.Shards)
	return answer, nil
}
