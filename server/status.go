package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/forward"
	"github.com/ostraka-db/ostraka/server/internal/kvgrpc"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// This file alone maps errors to gRPC status codes. Handlers return Go errors. The interceptors, and kvgrpc for single
// operations, pass them to an explainer, which looks them up in statusTable and attaches an ErrorDetail. Programs read
// the detail; the codes are for people, proxies and dashboards. client/errors.go is the inverse.

const (
	notDone        = ostrakapb.Outcome_OUTCOME_NOT_DONE
	outcomeUnknown = ostrakapb.Outcome_OUTCOME_UNKNOWN
)

// electionPause is about what an election takes at best: coming back sooner meets the same answer.
const electionPause = 50 * time.Millisecond

// statusRow says how callers hear of an error.
type statusRow struct {
	is         error
	code       codes.Code
	reason     ostrakapb.Reason
	outcome    ostrakapb.Outcome
	retryAfter time.Duration
	// field is the request's field at fault, where the error can't name it itself.
	field string
}

// statusTable is walked from the top with errors.Is; the first row that matches counts. Unknown outcomes stand
// first: whatever else went wrong with such a write, it must not be sent again as if it were not done.
//
// gRPC repeats no call by itself for any of these codes; only a service config could ask it to, usually for
// Unavailable, which therefore always means not done.
var statusTable = []statusRow{
	{is: raftfsm.ErrOutcomeUnknown, code: codes.Unknown, reason: ostrakapb.Reason_REASON_OUTCOME_UNKNOWN, outcome: outcomeUnknown},
	{is: raftfsm.ErrResultForgotten, code: codes.Unknown, reason: ostrakapb.Reason_REASON_RESULT_FORGOTTEN, outcome: outcomeUnknown},
	{is: reqerr.ErrPanicked, code: codes.Internal, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: outcomeUnknown},

	{is: reqerr.ErrUnauthenticated, code: codes.Unauthenticated, reason: ostrakapb.Reason_REASON_UNAUTHENTICATED, outcome: notDone},
	{is: reqerr.ErrDenied, code: codes.PermissionDenied, reason: ostrakapb.Reason_REASON_PERMISSION_DENIED, outcome: notDone},
	{is: reqerr.ErrLoginPending, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},

	{is: reqerr.ErrNotBootstrapped, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_NOT_BOOTSTRAPPED, outcome: notDone},
	{is: reqerr.ErrBootstrapUnfinished, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_NOT_BOOTSTRAPPED, outcome: notDone},
	{is: reqerr.ErrStarting, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: exec.ErrDamaged, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: forward.ErrUnreachable, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: kvgrpc.ErrResponseFull, code: codes.ResourceExhausted, reason: ostrakapb.Reason_REASON_OVERLOADED, outcome: notDone, retryAfter: time.Millisecond},

	// It says why, too, which may be one of the next.
	{is: raftfsm.ErrTooOld, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_TOO_OLD, outcome: notDone},
	{is: raftfsm.ErrNotLeader, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NOT_LEADER, outcome: notDone},
	{is: raftfsm.ErrNotReady, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: raftfsm.ErrNotConfirmed, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: raftfsm.ErrStopped, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: raftfsm.ErrNoSpace, code: codes.ResourceExhausted, reason: ostrakapb.Reason_REASON_OVERLOADED, outcome: notDone, retryAfter: noSpacePause},
	{is: raftfsm.ErrMemory, code: codes.ResourceExhausted, reason: ostrakapb.Reason_REASON_MEMORY, outcome: notDone, retryAfter: memoryPause},
	{is: raftfsm.ErrOverloaded, code: codes.ResourceExhausted, reason: ostrakapb.Reason_REASON_OVERLOADED, outcome: notDone, retryAfter: overloadedPause},
	{is: raftfsm.ErrNoAudit, code: codes.Aborted, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: notDone},
	{is: raftfsm.ErrDeadline, code: codes.DeadlineExceeded, reason: ostrakapb.Reason_REASON_DEADLINE, outcome: notDone},
	{is: raftfsm.ErrSessionUnknown, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_SESSION_UNKNOWN, outcome: notDone},
	{is: exec.ErrFormatLevel, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_NO_LEADER, outcome: notDone, retryAfter: electionPause},
	{is: reqerr.ErrDraining, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_DRAINING, outcome: notDone},
	{is: store.ErrCompacted, code: codes.OutOfRange, reason: ostrakapb.Reason_REASON_COMPACTED, outcome: notDone},
	{is: store.ErrViewBroken, code: codes.Aborted, reason: ostrakapb.Reason_REASON_VIEW_LOST, outcome: notDone},
	{is: exec.ErrSnapshotExpired, code: codes.Aborted, reason: ostrakapb.Reason_REASON_VIEW_LOST, outcome: notDone},
	{is: raftfsm.ErrNoHistory, code: codes.Unimplemented, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: shard.ErrStaleEpoch, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_STALE_EPOCH, outcome: notDone},

	{is: reqerr.ErrLimit, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_LIMIT, outcome: notDone},
	{is: store.ErrKeyTooLarge, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_LIMIT, outcome: notDone},
	{is: store.ErrValueTooLarge, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_LIMIT, outcome: notDone},
	{is: exec.ErrCrossSlot, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_CROSS_SLOT, outcome: notDone},
	{is: reqerr.ErrField, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone},
	{is: store.ErrKeyEmpty, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "key"},
	{is: store.ErrTTLInvalid, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "ttl_ms"},
	{is: store.ErrOpInvalid, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone},
	{is: raftfsm.ErrEvictionLevel, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: raftfsm.ErrChangeLevel, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: raftfsm.ErrNotSpared, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: notDone, retryAfter: time.Second},
	{is: raftfsm.ErrBadMeta, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone},
	{is: reqerr.ErrUnsupported, code: codes.Unimplemented, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: ostrakapb.ErrMapFormat, code: codes.Unimplemented, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: control.ErrTooOld, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: store.ErrOpUnknown, code: codes.Unimplemented, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},

	{is: ErrAlreadyMember, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_ALREADY_MEMBER, outcome: notDone},
	{is: ErrBootstrapRequest, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "bootstrap"},
	{is: ErrNodeUnreachable, code: codes.Unavailable, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: notDone},
	{is: ErrConfig, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "address"},
	{is: exec.ErrWrongCluster, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_CLUSTER, outcome: notDone},
	{is: ostrakapb.ErrTokenCluster, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_CLUSTER, outcome: notDone},
	{is: transport.ErrWrongCluster, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_CLUSTER, outcome: notDone},
	{is: transport.ErrStranger, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_CLUSTER, outcome: notDone},
	{is: transport.ErrWrongNode, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_CLUSTER, outcome: notDone},
	{is: control.ErrIncarnationLeap, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "incarnation"},
	{is: transport.ErrFormat, code: codes.Unimplemented, reason: ostrakapb.Reason_REASON_UNSUPPORTED, outcome: notDone},
	{is: transport.ErrMalformed, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "frame"},
	{is: transport.ErrOldIncarnation, code: codes.Aborted, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: notDone},
	{is: transport.ErrOutlived, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_CLUSTER, outcome: notDone},
	{is: transport.ErrReplaced, code: codes.Aborted, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: notDone},
	{is: shard.ErrInvalidMap, code: codes.InvalidArgument, reason: ostrakapb.Reason_REASON_INVALID, outcome: notDone, field: "map"},

	{is: exec.ErrNoLease, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_NO_LEASE, outcome: notDone},
	{is: exec.ErrNotInteger, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_NOT_INTEGER, outcome: notDone},
	{is: store.ErrWrongType, code: codes.FailedPrecondition, reason: ostrakapb.Reason_REASON_WRONG_TYPE, outcome: notDone},
	{is: exec.ErrOverflow, code: codes.OutOfRange, reason: ostrakapb.Reason_REASON_OVERFLOW, outcome: notDone},

	// What a context ends does not say how far it had come.
	{is: context.DeadlineExceeded, code: codes.DeadlineExceeded, reason: ostrakapb.Reason_REASON_OUTCOME_UNKNOWN, outcome: outcomeUnknown},
	{is: context.Canceled, code: codes.Canceled, reason: ostrakapb.Reason_REASON_OUTCOME_UNKNOWN, outcome: outcomeUnknown},
}

// overloadedPause is the least pause asked of a caller that was refused for want of time, overloadedPauseMax the longest.
const (
	overloadedPause    = 20 * time.Millisecond
	overloadedPauseMax = time.Second
)

// noSpacePause is how soon a node whose disk is full may have got room.
const noSpacePause = time.Second

// memoryPause is how soon a node over its memory limit may have got below.
const memoryPause = time.Second

// unforeseen is the row of every other error: whether anything was done is not known.
var unforeseen = statusRow{code: codes.Internal, reason: ostrakapb.Reason_REASON_UNSPECIFIED, outcome: outcomeUnknown}

// explainer tells callers what an error means, as this node sees the cluster.
type explainer struct{ node nodeView }

// status turns a handler's error into one that gRPC sends with its detail; nil stays nil. A status that is no
// error of ours, such as another node's answer, is passed on as it is.
func (e explainer) status(err error) error {
	if err == nil {
		return nil
	}
	row, known := rowOf(err)
	if s, ok := status.FromError(err); ok && !known {
		return s.Err()
	}
	s, encodeErr := status.New(row.code, err.Error()).WithDetails(e.detailOf(row, err))
	if encodeErr != nil {
		panic(fmt.Sprintf("server: cannot encode an ErrorDetail: %v", encodeErr))
	}
	return s.Err()
}

// Explain implements kvgrpc.Explainer.
func (e explainer) Explain(err error) (codes.Code, *ostrakapb.ErrorDetail) {
	row, _ := rowOf(err)
	return row.code, e.detailOf(row, err)
}

func rowOf(err error) (row statusRow, known bool) {
	for _, row := range statusTable {
		if errors.Is(err, row.is) {
			return row, true
		}
	}
	return unforeseen, false
}

func (e explainer) detailOf(row statusRow, err error) *ostrakapb.ErrorDetail {
	d := describeRow(row, err)
	if m := e.node.Map(); m != nil {
		d.Epoch = uint64(m.Epoch())
	}
	e.addPlace(d, err)
	return d
}

// Describe implements kvgrpc.Explainer.
func (explainer) Describe(err error) *ostrakapb.ErrorDetail {
	row, _ := rowOf(err)
	return describeRow(row, err)
}

func describeRow(row statusRow, err error) *ostrakapb.ErrorDetail {
	d := &ostrakapb.ErrorDetail{
		Reason:       row.reason,
		Outcome:      row.outcome,
		Field:        row.field,
		RetryAfterMs: row.retryAfter.Milliseconds(),
		Message:      err.Error(),
	}
	addLimit(d, err)
	d.NeverApplied = errors.Is(err, exec.ErrNeverApplied)
	if busy, ok := errors.AsType[*raftfsm.OverloadedError](err); ok {
		d.RetryAfterMs = min(max(d.RetryAfterMs, busy.After.Milliseconds()), overloadedPauseMax.Milliseconds())
	}
	if unknown, ok := errors.AsType[*raftfsm.SessionUnknownError](err); ok {
		d.ShardTimeMs = int64(unknown.Now)
		if unknown.Resent { // it is this sending that was not done
			d.Outcome = outcomeUnknown
		}
	}
	if f, ok := errors.AsType[*reqerr.FieldError](err); ok {
		d.Field, d.Message = f.Field, strings.Replace(d.Message, f.Error(), f.Problem, 1) // who shows the one names the other
	}
	if n, ok := errors.AsType[*control.NodeError](err); ok {
		d.Node = string(n.Node)
	}
	if c, ok := errors.AsType[*exec.CrossSlotError](err); ok {
		d.Keys = [][]byte{truncateKey(c.First), truncateKey(c.Other)}
	}
	return d
}

// detailKeyBytesMax bounds a key in an ErrorDetail, which travels in an HTTP/2 header.
const detailKeyBytesMax = 1 << 10

func truncateKey(key []byte) []byte { return key[:min(len(key), detailKeyBytesMax)] }

// addPlace says where the caller should have gone.
func (e explainer) addPlace(d *ostrakapb.ErrorDetail, err error) {
	var leader shard.NodeID
	if placed, ok := errors.AsType[*reqerr.ShardError](err); ok {
		d.Shard, leader = uint32(placed.Shard), placed.Hint
	}
	if lead, ok := errors.AsType[*raftfsm.NotLeaderError](err); ok {
		d.Shard, leader = uint32(lead.Group), lead.Leader
	}
	if leader == e.node.NodeID() {
		leader = "" // raft names this node while it is on its way in or out of leadership
	}
	if leader == "" && d.Reason == ostrakapb.Reason_REASON_NOT_LEADER {
		d.Reason = ostrakapb.Reason_REASON_NO_LEADER
		d.RetryAfterMs = electionPause.Milliseconds()
	}
	if leader != "" {
		d.LeaderNode = string(leader)
		d.LeaderAddress, _ = e.node.Address(leader)
	}
}

func addLimit(d *ostrakapb.ErrorDetail, err error) {
	if l, ok := errors.AsType[*store.LimitError](err); ok {
		d.Limit, d.LimitMax, d.LimitGot = l.Limit, int64(l.Max), int64(l.Got)
	}
	if l, ok := errors.AsType[*reqerr.LimitError](err); ok {
		d.Limit, d.LimitMax, d.LimitGot = l.Limit, int64(l.Max), int64(l.Got)
	}
	if m, ok := errors.AsType[*raftfsm.MemoryError](err); ok {
		d.Limit, d.LimitMax, d.LimitGot, d.Node = limitMemory, m.Limit, m.Used, string(m.Node)
	}
}
