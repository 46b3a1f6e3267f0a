package server

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A client asks for many large values, and takes no answer at first. The node does not hold them all; and they come when they are taken.
func TestAnswersThatNobodyTakes(t *testing.T) {
	node := newFakeNode(t)
	node.limits.RequestTimeout = time.Hour // the last call waits for all others
	f := serve(t, node)
	const valueBytes, asked = 8 << 20, 40
	key := []byte("k")
	f.replicas.Of(f.node.m, "k").Store.Apply(uint16(shard.SlotOf(key)), &store.Op{Kind: store.OpSet, Key: key, Value: make([]byte, valueBytes)})
	ask := func(ctx context.Context) grpc.ClientStream {
		return askAlone(ctx, t, f, ostrakapb.KV_Get_FullMethodName, &ostrakapb.GetRequest{Key: key})
	}
	before := heapBytes()
	ctx, drop := context.WithCancel(t.Context())
	var calls []grpc.ClientStream
	for i := range asked {
		if i < asked/2 {
			ask(ctx)
		} else {
			calls = append(calls, ask(t.Context()))
		}
	}
	grown := 0
	soon(t, "the node holds no more answers than there is room for", func() bool { // handlers that have just been made to wait may still be letting go of theirs
		grown = heapBytes() - before
		return grown <= responseBudgetBytes+4*valueBytes
	})
	if grown < responseBudgetBytes/2 {
		t.Errorf("the node holds %d MiB of answers: that tests nothing", grown>>20)
	}
	drop() // what is dropped gives its room back as well
	for _, call := range calls {
		var answer ostrakapb.GetResponse
		if err := call.RecvMsg(&answer); err != nil || len(answer.GetValue()) != valueBytes {
			t.Fatalf("%d bytes, %v", len(answer.GetValue()), err)
		}
	}
	soon(t, "nothing is held after all was taken", func() bool { return heapBytes()-before <= 4*valueBytes })
}

// Streams that are cancelled while they are blocked on a client that reads nothing give back all that they hold.
func TestCancelledStreamsLeaveNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := serve(t, newFakeNode(t))
		keys := fillShard(t, f, 5, 100<<10)
		ctx, cancel := context.WithCancel(t.Context())
		scan, scanErr := f.kv.ScanView(ctx)
		watch, watchErr := f.kv.Watch(ctx)
		pipeline, pipelineErr := f.kv.Pipeline(ctx)
		if err := errors.Join(scanErr, watchErr, pipelineErr); err != nil {
			t.Fatal(err)
		}
		for i, get := range getOps(0, keys...) {
			n := uint64(i)
			if err := errors.Join(scan.Send(&ostrakapb.ScanRequest{Shard: 1, Limit: 1}),
				watch.Send(&ostrakapb.WatchRequest{Shard: 1, Create: []*ostrakapb.WatchCreate{{Watch: n, Credit: endless}}}),
				pipeline.Send(&ostrakapb.PipelineRequest{Calls: []*ostrakapb.PipelineCall{{Number: n, Op: get}}})); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		wantOpen := func(streams float64, watches int) {
			t.Helper()
			synctest.Wait()
			for _, method := range []string{"ScanView", "Watch", "Pipeline"} {
				if n := sample(t, f.metrics, `ostraka_requests_in_flight{method="`+method+`",service="ostraka.v1.KV"}`); n != streams {
					t.Errorf("%v calls of %s in flight, want %v", n, method, streams)
				}
			}
			if got := f.watches.Stats(); got.Watches != int64(watches) || (got.Bytes == 0) != (watches == 0) {
				t.Errorf("%+v, want %d watches", got, watches)
			}
		}
		wantOpen(1, len(keys))
		cancel()
		wantOpen(0, 0)
		for range store.RangeViewsMax {
			if _, err := f.replicas[1].Store.FreezeRange(nil, nil); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// askAlone makes a call, and takes no answer.
func askAlone(ctx context.Context, t *testing.T, f *fakeServer, method string, request proto.Message) grpc.ClientStream {
	t.Helper()
	call, err := f.conn.NewStream(ctx, new(grpc.StreamDesc), method, grpc.MaxCallRecvMsgSize(64<<20))
	if err == nil {
		err = call.SendMsg(request)
	}
	if err == nil {
		err = call.CloseSend()
	}
	if err == nil {
		_, err = call.Header() // its answer is made, if it does not wait for room
	}
	if err != nil {
		t.Fatal(err)
	}
	return call
}

// The same holds for batches that do more than to read values.
func TestAnswersToBatchesThatNobodyTakes(t *testing.T) {
	f := serve(t, newFakeNode(t))
	const valueBytes, asked = 8 << 20, 14
	key := []byte("k")
	f.replicas.Of(f.node.m, "k").Store.Apply(uint16(shard.SlotOf(key)), &store.Op{Kind: store.OpSet, Key: key, Value: make([]byte, valueBytes)})
	for _, other := range []*ostrakapb.Op{{Op: &ostrakapb.Op_Ttl{Ttl: &ostrakapb.TTLRequest{Key: key}}}, {Op: &ostrakapb.Op_Touch{Touch: &ostrakapb.TouchRequest{Key: key}}}} {
		before := heapBytes()
		ctx, drop := context.WithTimeout(t.Context(), time.Hour)
		for range asked {
			askAlone(ctx, t, f, ostrakapb.KV_Batch_FullMethodName, &ostrakapb.BatchRequest{Ops: append(getOps(0, "k"), other)})
		}
		soon(t, "the node holds no more answers than there is room for", func() bool { return heapBytes()-before <= responseBudgetBytes+4*valueBytes })
		drop()
		soon(t, "nothing is held after all was dropped", func() bool { return heapBytes()-before <= 4*valueBytes })
	}
}

func heapBytes() int {
	runtime.GC()
	runtime.GC() // empties pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
