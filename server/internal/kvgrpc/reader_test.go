package kvgrpc

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/exec/exectest"
	"github.com/ostraka-db/ostraka/shard"
)

// laggingReplica never applies its commit index.
type laggingReplica struct{ exec.Replica }

func (laggingReplica) Open(ctx context.Context, d raftfsm.Demand) (exec.Reader, error) {
	if d.AtOnce {
		return nil, raftfsm.ErrWouldWait
	}
	<-ctx.Done()
	return nil, raftfsm.ErrDeadline
}

// The reads of a message share a response, whatever their shards, and do not wait for a shard that lags.
func TestReadsOfManyShardsShareAResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reads, lagging, timeout = 40, 2, time.Second
		node := exectest.NewNode(t)
		cfg := node.Config()
		cfg.Replica = func(id shard.ID) (exec.Replica, bool) {
			if id == lagging {
				return laggingReplica{node.Replicas[id]}, true
			}
			return node.Replicas.Find(id)
		}
		s := &heldStream{ctx: t.Context(), asked: make(chan []byte), answers: make(chan []byte)}
		ended := make(chan error, 1)
		go func() { ended <- newService(cfg).Pipeline(s) }()

		var message []byte
		slow := 0
		for i := range reads {
			op, err := pb.AppendOp(nil, readOf(i))
			if err != nil {
				t.Fatal(err)
			}
			message = pb.AppendCall(message, uint64(i+1), timeout.Microseconds(), op)
			if node.Routes.ShardOf(shard.SlotOf(readOf(i).GetGet().Key)) == lagging {
				slow++
			}
		}
		began := time.Now()
		s.asked <- message
		want := func(served, failed int, after time.Duration) {
			t.Helper()
			s.take(t, <-s.answers, func(_ uint64, r *pb.OpResult) {
				if r.GetError() != nil {
					failed--
				} else {
					served--
				}
			})
			if took := time.Since(began); served != 0 || failed != 0 || took != after {
				t.Fatalf("a response after %s, want %s, lacks %d results and %d errors", took, after, served, failed)
			}
		}
		want(reads-slow, 0, 0)
		want(0, slow, timeout)
		close(s.asked)
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
