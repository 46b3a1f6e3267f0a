package server

import (
	"context"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// Configure implements ostrakapb.AdminServer: as the meta group's leader, or by passing it on to that.
func (s *adminService) Configure(ctx context.Context, r *ostrakapb.ConfigureRequest) (*ostrakapb.ConfigureResponse, error) {
	policy, err := raftfsm.ParseEviction(r.GetEviction())
	if err != nil {
		return nil, reqerr.Field("eviction", err.Error())
	}
	own, other, err := s.metaLeader(r.GetForwarded())
	if err != nil {
		return nil, err
	}
	if other != nil {
		answer, err := other.Configure(ctx, &ostrakapb.ConfigureRequest{Forwarded: true, Eviction: r.GetEviction()})
		return answer, other.explain(err, "settings")
	}
	state, err := own.SetEviction(ctx, policy)
	if err != nil {
		return nil, err
	}
	return &ostrakapb.ConfigureResponse{Eviction: state.Eviction.String()}, nil
}
