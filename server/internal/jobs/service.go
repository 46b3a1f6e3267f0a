package jobs

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/balance"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// The limits of the settings.
const (
	repairAfterMax    = 365 * 24 * time.Hour
	bytesPerSecondMin = 64 << 10
)

// onLeader runs local on the meta leader, with the current state. On another node it runs remote, which forwards the
// request.
func onLeader[R any](ctx context.Context, s *Service, forwarded bool,
	local func(*raftfsm.Meta, *raftfsm.ClusterState) (*R, error), remote func(ostrakapb.ClusterClient) (*R, error),
) (*R, error) {
	return control.OnCurrentState(ctx, s.node, forwarded, ostrakapb.NewClusterClient, local, remote)
}

// Change implements ostrakapb.ClusterServer.
func (s *Service) Change(ctx context.Context, r *ostrakapb.ChangeRequest) (*ostrakapb.ChangeResponse, error) {
	change, err := parseChange(r)
	if err != nil {
		return nil, err
	}
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, state *raftfsm.ClusterState) (*ostrakapb.ChangeResponse, error) {
			if state.FormatLevel < raftfsm.ChangeLevel {
				return nil, raftfsm.ErrChangeLevel
			}
			request := balance.Request{Change: change, AllowSplit: r.GetSplit() == ostrakapb.Split_SPLIT_ALLOW,
				AvoidSplit: r.GetSplit() == ostrakapb.Split_SPLIT_AVOID && r.GetAddNode() != nil}
			if add := r.GetAddNode(); add != nil {
				if err := s.probe(ctx, state, add, &request); err != nil {
					return nil, err
				}
			}
			return s.start(ctx, meta, state, request, r.GetDryRun())
		},
		func(leader ostrakapb.ClusterClient) (*ostrakapb.ChangeResponse, error) {
			return leader.Change(ctx,
				&ostrakapb.ChangeRequest{Forwarded: true, DryRun: r.GetDryRun(), Change: r.Change, Split: r.GetSplit()})
		})
}

// parseChange checks what can be checked without the cluster's state.
func parseChange(r *ostrakapb.ChangeRequest) (raftfsm.Change, error) {
	switch c := r.GetChange().(type) {
	case *ostrakapb.ChangeRequest_AddNode:
		add := c.AddNode
		id := add.GetId()
		return raftfsm.Change{Kind: raftfsm.JobAddNode, Node: shard.NodeID(id), KeepShards: add.GetKeepShards()},
			cmp.Or(asField("id", identity.CheckNodeID(id)), asField("zone", identity.CheckZone(add.GetZone())),
				asField("address", identity.CheckReachable("address", add.GetAddress())))
	case *ostrakapb.ChangeRequest_RemoveNode:
		id := c.RemoveNode.GetId()
		return raftfsm.Change{Kind: raftfsm.JobRemoveNode, Node: shard.NodeID(id), Force: c.RemoveNode.GetForce()},
			asField("id", identity.CheckNodeID(id))
	case *ostrakapb.ChangeRequest_Reshard:
		shards := c.Reshard.GetShards()
		return raftfsm.Change{Kind: raftfsm.JobReshard, Shards: int(shards)},
			reqerr.CheckRange("shards", int64(shards), 1, balance.ShardsMax)
	case *ostrakapb.ChangeRequest_MoveSlots:
		from, to, target := c.MoveSlots.GetFrom(), c.MoveSlots.GetTo(), c.MoveSlots.GetToShard()
		if from >= to || to > shard.SlotCount {
			return raftfsm.Change{}, reqerr.Field("slots",
				fmt.Sprintf("[%d, %d) is empty or not within [0, %d)", from, to, shard.SlotCount))
		}
		return raftfsm.Change{Kind: raftfsm.JobMove, Slots: shard.Range{From: uint16(from), To: uint16(to)},
			ToShard: shard.ID(target)}, reqerr.CheckRange("to_shard", int64(target), 1, math.MaxUint32)
	case *ostrakapb.ChangeRequest_SetReplicas:
		replicas := c.SetReplicas.GetReplicas()
		return raftfsm.Change{Kind: raftfsm.JobSetReplicas, Replicas: int(replicas)},
			reqerr.CheckRange("replicas", int64(replicas), 1, balance.ReplicasMax)
	}
	return raftfsm.Change{}, reqerr.Field("change", "is missing, or of a kind that this node does not know")
}

func asField(name string, err error) error {
	if err != nil {
		return reqerr.Field(name, err.Error())
	}
	return nil
}

// probe completes a request with what the node to add says of itself. A member must be the node at the given address.
func (s *Service) probe(ctx context.Context, state *raftfsm.ClusterState, add *ostrakapb.AddNode,
	request *balance.Request) error {
	if member, ok := state.Map.Node(request.Change.Node); ok {
		if request.Node = member; !s.node.Reaches(ctx, add.GetAddress(), member) {
			return balance.RefusedError(fmt.Sprintf("the cluster already has a node %s, at %s: give the new node "+
				"another ID, or first run `ostraka cluster remove-node %[1]s`", member.ID, member.Address))
		}
		return nil
	}
	candidate, err := s.node.Probe(ctx, request.Change.Node, add.GetAddress())
	if err != nil {
		return err
	}
	request.Node, request.MemoryLimit = candidate.Node, candidate.MemoryLimit
	request.Node.Zone = cmp.Or(add.GetZone(), candidate.Node.Zone)
	return nil
}

func (s *Service) start(ctx context.Context, meta *raftfsm.Meta, state *raftfsm.ClusterState, request balance.Request,
	dryRun bool) (*ostrakapb.ChangeResponse, error) {
	obs := s.observer.observe(ctx, state.Map, observeOptions{slots: true, patient: true})
	var started balance.Started
	_, err := meta.Update(ctx, func(current *raftfsm.ClusterState) (_ *raftfsm.ClusterState, err error) {
		state = current
		if started, err = balance.Start(current, obs, request); dryRun {
			return current, err
		}
		return started.State, err
	})
	if err != nil {
		return nil, err
	}
	answer := &ostrakapb.ChangeResponse{Joined: started.Joined, Plan: encodePlan(started.Plan)}
	if job, err := balance.FindJob(started.State, started.Job); err == nil && !dryRun {
		s.logJobs(state, started.State)
		answer.Job = s.encodeJob(started.State, job)
	}
	return answer, nil
}

// Jobs implements ostrakapb.ClusterServer.
func (s *Service) Jobs(ctx context.Context, r *ostrakapb.JobsRequest) (*ostrakapb.JobsResponse, error) {
	return onLeader(ctx, s, r.GetForwarded(),
		func(_ *raftfsm.Meta, state *raftfsm.ClusterState) (*ostrakapb.JobsResponse, error) {
			if _, err := balance.FindJob(state, r.GetId()); err != nil && r.GetId() != 0 {
				return nil, err
			}
			wanted := func(j *raftfsm.Job) bool { return r.GetId() == 0 || r.GetId() == j.ID }
			return &ostrakapb.JobsResponse{Jobs: s.encodeJobs(state, wanted)}, nil
		},
		func(leader ostrakapb.ClusterClient) (*ostrakapb.JobsResponse, error) {
			return leader.Jobs(ctx, &ostrakapb.JobsRequest{Forwarded: true, Id: r.GetId()})
		})
}

// CancelJob implements ostrakapb.ClusterServer. A job that is not running is returned as it is.
func (s *Service) CancelJob(ctx context.Context, r *ostrakapb.CancelJobRequest) (*ostrakapb.CancelJobResponse, error) {
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, before *raftfsm.ClusterState) (*ostrakapb.CancelJobResponse, error) {
			var after *raftfsm.ClusterState
			_, err := meta.Update(ctx, func(current *raftfsm.ClusterState) (_ *raftfsm.ClusterState, err error) {
				before = current
				after, err = balance.Cancel(current, r.GetId())
				return after, err
			})
			if err != nil {
				return nil, err
			}
			s.logJobs(before, after)
			job, err := balance.FindJob(after, r.GetId())
			if err != nil {
				return nil, err
			}
			return &ostrakapb.CancelJobResponse{Job: s.encodeJob(after, job)}, nil
		},
		func(leader ostrakapb.ClusterClient) (*ostrakapb.CancelJobResponse, error) {
			return leader.CancelJob(ctx, &ostrakapb.CancelJobRequest{Forwarded: true, Id: r.GetId()})
		})
}

// SetBalancing implements ostrakapb.ClusterServer.
func (s *Service) SetBalancing(ctx context.Context,
	r *ostrakapb.SetBalancingRequest) (*ostrakapb.SetBalancingResponse, error) {
	if _, err := withBalancing(raftfsm.Settings{}, r); err != nil {
		return nil, err
	}
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, _ *raftfsm.ClusterState) (*ostrakapb.SetBalancingResponse, error) {
			state, err := meta.Update(ctx, func(current *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
				settings, err := withBalancing(current.Settings, r)
				return balance.Configure(current, settings), err
			})
			if err != nil {
				return nil, err
			}
			return &ostrakapb.SetBalancingResponse{Balancing: encodeBalancing(state)}, nil
		},
		func(leader ostrakapb.ClusterClient) (*ostrakapb.SetBalancingResponse, error) {
			forwarded := proto.CloneOf(r)
			forwarded.Forwarded = true
			return leader.SetBalancing(ctx, forwarded)
		})
}

// withBalancing returns settings with the fields that a request sets.
func withBalancing(settings raftfsm.Settings, r *ostrakapb.SetBalancingRequest) (raftfsm.Settings, error) {
	if r.Balancer != nil {
		settings.BalancerOff = !r.GetBalancer()
	}
	if ms := r.GetRepairAfterMs(); r.RepairAfterMs != nil {
		if ms < balance.DownAfter.Milliseconds() || ms > repairAfterMax.Milliseconds() {
			return settings, reqerr.Field("repair_after_ms",
				fmt.Sprintf("must be between %v and a year", balance.DownAfter))
		}
		settings.RepairAfter = time.Duration(ms) * time.Millisecond
	}
	if rate := r.GetBytesPerSecond(); r.BytesPerSecond != nil {
		if rate < bytesPerSecondMin {
			return settings, reqerr.Field("bytes_per_second",
				fmt.Sprintf("must be at least %d KiB per second", bytesPerSecondMin>>10))
		}
		settings.BytesPerSecond = int64(min(rate, math.MaxInt64))
	}
	return settings, nil
}
