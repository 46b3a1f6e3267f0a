package ostrakapb

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/test/bufconn"
)

// hookedCodec calls beforeQueue after gRPC has checked that the stream is open, and before it queues the frame.
type hookedCodec struct {
	Codec
	beforeQueue func()
}

func (c hookedCodec) Marshal(v any) (mem.BufferSlice, error) {
	data, err := c.Codec.Marshal(v)
	data[0] = &hookedBuffer{Buffer: data[0], beforeQueue: c.beforeQueue}
	return data, err
}

type hookedBuffer struct {
	mem.Buffer
	beforeQueue func()
	refs        atomic.Int32
}

func (b *hookedBuffer) Ref() {
	if b.refs.Add(1) == 1 {
		b.beforeQueue()
	}
	b.Buffer.Ref()
}

// A counted response is reported as gone exactly once, and not while gRPC holds it, whenever its call is cancelled.
func TestCountedIsGoneOnce(t *testing.T) {
	for _, when := range []string{"never", "before sending", "while queueing", "under flow control"} {
		t.Run(when, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testCounted(t, when) }) })
	}
}

func testCounted(t *testing.T, when string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sent := make(chan struct{})
	cancelAt := func(now string) {
		if now == when {
			cancel()
			<-sent
		}
	}
	var gone atomic.Int32
	server := grpc.NewServer(grpc.ForceServerCodecV2(hookedCodec{beforeQueue: func() { cancelAt("while queueing") }}),
		grpc.UnaryInterceptor(func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
			cancelAt("before sending")
			response := &GetResponse{Value: make([]byte, 1<<20)}
			return &Counted{Message: response, Gone: func() { gone.Add(1) }, Cancelled: ctx.Done()}, nil
		}))
	RegisterKVServer(server, UnimplementedKVServer{})
	listener := bufconn.Listen(1 << 16)
	go server.Serve(listener)
	defer server.Stop()
	conn, err := grpc.NewClient("passthrough:///memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	call, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, KV_Get_FullMethodName)
	if err == nil {
		err = call.SendMsg(new(GetRequest))
	}
	if err != nil {
		t.Fatal(err)
	}
	synctest.Wait() // the server has handled a cancellation, if there was one
	if gone.Load() != 0 {
		t.Error("gone while gRPC holds it")
	}
	close(sent)
	switch when {
	case "never":
		if err := call.RecvMsg(new(GetResponse)); err != nil {
			t.Error(err)
		}
	case "under flow control":
		cancel()
	}
	synctest.Wait()
	if n := gone.Load(); n != 1 {
		t.Errorf("gone %d times", n)
	}
}
