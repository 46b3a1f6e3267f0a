package kvgrpc

import (
	"bytes"
	"fmt"
	"time"

	"google.golang.org/grpc"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/store"
)

// replyStallMax is how long the caller of a streamed reply may read nothing.
const replyStallMax = time.Minute

var errReplyStalled = fmt.Errorf("%w: the reply was not read for %s", store.ErrViewBroken, replyStallMax)

// Replies returns the gRPC service Replies, which shares the request path of s.
func (s *Service) Replies() pb.RepliesServer { return repliesService{kv: s} }

type repliesService struct {
	pb.UnimplementedRepliesServer
	kv *Service
}

// Stream implements pb.RepliesServer.
func (r repliesService) Stream(q *pb.QueryRequest, stream grpc.ServerStreamingServer[pb.ReplyPart]) error {
	ctx := stream.Context()
	demand, err := decodeRead(q)
	if err != nil {
		return err
	}
	call, err := r.kv.begin(ctx)
	if err != nil {
		return err
	}
	stop := sendHeaderIfSlow(ctx)
	reply, err := call.OpenReply(ctx, decodeRoute(q.GetHeader(), q.GetHeader()), decodeKeyRead(q, exec.ReadQuery), demand)
	if stop(); err != nil {
		return err
	}
	stalled, done := time.NewTimer(replyStallMax), make(chan error, 1)
	defer stalled.Stop()
	r.kv.cfg.Spawn(func() { // it may outlive the handler, whose return is what ends a pending Send
		defer reply.Close()
		done <- reply.Send(func(part []byte, left int) error {
			stalled.Reset(replyStallMax)
			return stream.Send(&pb.ReplyPart{Data: bytes.Clone(part), BytesLeft: uint64(left)})
		})
	})
	return r.kv.awaitReply(done, stalled.C)
}

// awaitReply waits until a reply is sent, or has to be given up.
func (s *Service) awaitReply(done <-chan error, stalled <-chan time.Time) error {
	timeout, timeoutErr := time.NewTimer(exec.SnapshotLifetime), exec.ErrSnapshotExpired
	defer timeout.Stop()
	for draining := s.draining; ; {
		select {
		case err := <-done:
			return err
		case <-stalled:
			return errReplyStalled
		case <-timeout.C:
			return timeoutErr
		case <-draining:
			if draining = nil; !s.removed.Load() {
				timeoutErr = reqerr.ErrDraining
				timeout.Reset(scanDrainGrace)
			}
		}
	}
}
