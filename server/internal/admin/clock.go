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

var clockDecisions = map[ostrakapb.ClockDecision]raftfsm.ClockDecision{
	ostrakapb.ClockDecision_CLOCK_DECISION_ACCEPT: raftfsm.ClockAccept,
	ostrakapb.ClockDecision_CLOCK_DECISION_IGNORE: raftfsm.ClockIgnore,
}

// DecideClock implements ostrakapb.ClusterServer. Each node decides for the shards that it leads.
func (s *Service) DecideClock(ctx context.Context,
	r *ostrakapb.DecideClockRequest) (*ostrakapb.DecideClockResponse, error) {
	decision, ok := clockDecisions[r.GetDecision()]
	if !ok {
		return nil, reqerr.Field("decision", "want accept or ignore")
	}
	m, host := s.node.Map(), s.node.Host()
	if m == nil || host == nil {
		return nil, reqerr.NoMap(s.node)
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
	ask := func(ctx context.Context, conn *grpc.ClientConn, _ shard.NodeID) (*ostrakapb.DecideClockResponse, error) {
		return ostrakapb.NewClusterClient(conn).DecideClock(ctx,
			&ostrakapb.DecideClockRequest{Local: true, Decision: r.GetDecision()})
	}
	answer := new(ostrakapb.DecideClockResponse)
	for _, part := range control.AskEach(ctx, s.node, m, local, ask) {
		answer.Shards = append(answer.Shards, part.GetShards()...)
	}
	slices.Sort(answer.Shards)
	return answer, nil
}
