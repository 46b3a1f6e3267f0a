package server

import (
	"context"
	"net"
	"slices"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A call that has no stream is over for its handler as soon as gRPC has the answer, which keeps it until the client takes it. One that asked for thousands
// of large values and took none would have the node hold them all. So the large answers of a connection have room for some. The others wait, and what they
// read they read anew then, so that they hold nothing meanwhile.

const (
	// answerRoomBytes is what a connection's large answers take until they are sent; one that is larger goes alone.
	answerRoomBytes = 64 << 20
	// largeAnswerBytes is the least that is counted.
	largeAnswerBytes = 64 << 10
)

// roomyAddr is the address of a connection's other end, by which a handler finds the room.
type roomyAddr struct {
	net.Addr
	room *semaphore.Weighted
}

// makeRoom waits until there is room for an answer, and returns it in a form that gives the room back once it is sent or dropped. again makes the answer to a
// read once more; nil: it was a write. Errors: the context's, and those of again.
func makeRoom(ctx context.Context, cancelled <-chan struct{}, answer any, again func() (any, error)) (any, error) {
	from, known := peer.FromContext(ctx)
	if !known {
		return answer, nil
	}
	addr, roomy := from.Addr.(roomyAddr)
	size := int64(proto.Size(answer.(proto.Message)))
	if !roomy || size < largeAnswerBytes {
		return answer, nil
	}
	size = min(size, answerRoomBytes)
	gone := func() { addr.room.Release(size) }
	if !addr.room.TryAcquire(size) {
		if again != nil {
			answer = nil
		} else if batch, ok := answer.(*ostrakapb.BatchResponse); ok { // that was written to as well
			leaveOutValues(batch)
			return batch, nil
		}
		if err := grpc.SendHeader(ctx, nil); err != nil { // the client hears that its answer is about to come
			return nil, err
		}
		if err := addr.room.Acquire(ctx, size); err != nil {
			return nil, err
		}
		if again != nil {
			var err error
			if answer, err = again(); err != nil {
				gone()
				return nil, err
			}
		}
	}
	return &ostrakapb.Counted{Message: answer.(proto.Message), Gone: gone, Cancelled: cancelled}, nil
}

// leaveOutValues has the reads of a batch asked for again.
func leaveOutValues(batch *ostrakapb.BatchResponse) {
	for i, r := range batch.GetResults() {
		if len(r.GetGet().GetValue()) > 0 {
			batch.Results[i] = &ostrakapb.OpResult{Result: &ostrakapb.OpResult_Error{Error: describeError(errAnswerFull)}}
		}
	}
}

// readsOnly tells whether a request may be carried out twice.
func readsOnly(request any) bool {
	switch r := request.(type) {
	case *ostrakapb.GetRequest, *ostrakapb.ScanRequest:
		return true
	case *ostrakapb.BatchRequest:
		return !slices.ContainsFunc(r.GetOps(), func(op *ostrakapb.Op) bool { return op.GetGet() == nil && op.GetTtl() == nil })
	}
	return false
}
