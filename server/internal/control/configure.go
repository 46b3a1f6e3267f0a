package control

import (
	"context"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Configure changes the cluster's settings.
func (n *Node) Configure(ctx context.Context, r *ostrakapb.ConfigureRequest) (*ostrakapb.ConfigureResponse, error) {
	policy, err := raftfsm.ParseEviction(r.GetEviction())
	if err != nil {
		return nil, reqerr.Field("eviction", err.Error())
	}
	return onMetaLeader(ctx, n, routeOf(r.GetForwarded()),
		func(_ *membership, meta *raftfsm.Meta) (*ostrakapb.ConfigureResponse, error) {
			state, err := meta.SetEviction(ctx, policy)
			if err != nil {
				return nil, err
			}
			return &ostrakapb.ConfigureResponse{Eviction: state.Eviction.String()}, nil
		},
		func(conn *grpc.ClientConn, _ shard.NodeID) (*ostrakapb.ConfigureResponse, error) {
			forwarded := &ostrakapb.ConfigureRequest{Forwarded: true, Eviction: r.GetEviction()}
			return ostrakapb.NewAdminClient(conn).Configure(ctx, forwarded)
		})
}
