package jobs

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// restoreTextMax bounds each text of a restore's record, in bytes.
const restoreTextMax = 512

// SwapRestore implements ostrakapb.ClusterServer.
func (s *Service) SwapRestore(ctx context.Context,
	r *ostrakapb.SwapRestoreRequest) (*ostrakapb.SwapRestoreResponse, error) {
	next := raftfsm.UnfinishedRestore{Floor: r.GetNext().GetFloor(), Backup: r.GetNext().GetBackup(),
		Point: r.GetNext().GetPoint(), Request: r.GetNext().GetRequest(), Done: r.GetNext().GetDone()}
	if next.Floor == 0 && !next.IsZero() {
		return nil, reqerr.Field("next.floor", "must not be 0")
	}
	if err := cmp.Or(reqerr.CheckRange("next.backup", int64(len(next.Backup)), 0, restoreTextMax),
		reqerr.CheckRange("next.point", int64(len(next.Point)), 0, restoreTextMax),
		reqerr.CheckRange("next.request", int64(len(next.Request)), 0, restoreTextMax)); err != nil {
		return nil, err
	}
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, _ *raftfsm.ClusterState) (*ostrakapb.SwapRestoreResponse, error) {
			state, err := meta.Update(ctx, func(current *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
				if current.Restoring.Floor != r.GetExpectedFloor() || current.Restoring == next {
					return current, nil
				}
				changed := *current
				changed.Restoring = next
				return &changed, nil
			})
			if err != nil {
				return nil, err
			}
			return &ostrakapb.SwapRestoreResponse{Restore: encodeRestore(state.Restoring)}, nil
		},
		func(leader ostrakapb.ClusterClient) (*ostrakapb.SwapRestoreResponse, error) {
			forwarded := proto.CloneOf(r)
			forwarded.Forwarded = true
			return leader.SwapRestore(ctx, forwarded)
		})
}

func encodeRestore(r raftfsm.UnfinishedRestore) *ostrakapb.UnfinishedRestore {
	if r.IsZero() {
		return nil
	}
	return &ostrakapb.UnfinishedRestore{Floor: r.Floor, Backup: r.Backup, Point: r.Point, Request: r.Request,
		Done: r.Done}
}
