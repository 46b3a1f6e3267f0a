package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A node has thousands of connections on which nothing happens, some that never say a word, and clients that ask for much and never read an answer. Others
// are still served, and the node's memory stays bounded. OSTRAKA_TEST_CONNECTIONS makes it more of the first.
func TestIdleConnectionsAndClientsThatNeverRead(t *testing.T) {
	notWithRace(t)
	idle := 2000
	if text := os.Getenv("OSTRAKA_TEST_CONNECTIONS"); text != "" {
		var err error
		if idle, err = strconv.Atoi(text); err != nil {
			t.Fatal(err)
		}
	}
	const (
		silent     = 500
		deaf       = 50
		valueBytes = 100_000
		asked      = 400 // values by each of them: 40 MB
		// What a node may take for each connection, with the buffers and goroutines that gRPC gives it, and for each client that doesn't read: the answers
		// that wait, and the windows of flow control.
		idleBytes, deafBytes = 50 << 10, 8 << 20
	)
	c := startCluster(t, cluster.Options{Nodes: 1, Replicas: 1, HTTP: true})
	address := c.Nodes()[0].Address
	ctx := testContext(t)
	good := connect(t, c)
	if _, err := good.Set(ctx, []byte("large"), make([]byte, valueBytes)); err != nil {
		t.Fatal(err)
	}
	quiet := p99OfCalls(t, good)
	before := residentBytes(t, c)[0]

	connected := func() *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithReadBufferSize(0), grpc.WithWriteBufferSize(0))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		conn.Connect()
		return conn
	}
	var conns []*grpc.ClientConn
	for range idle {
		conns = append(conns, connected())
	}
	for _, conn := range conns {
		for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
			if !conn.WaitForStateChange(ctx, state) {
				t.Fatal("not connected: ", state)
			}
		}
	}
	t.Logf("%d connections: %d MiB", idle, (residentBytes(t, c)[0]-before)>>20)
	var wordless []net.Conn
	for range silent {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		wordless = append(wordless, conn)
	}
	request := new(ostrakapb.PipelineRequest)
	for i := range asked {
		request.Calls = append(request.Calls, &ostrakapb.PipelineCall{Number: uint64(i), Op: &ostrakapb.Op{Op: &ostrakapb.Op_Get{Get: &ostrakapb.GetRequest{Key: []byte("large")}}}})
	}
	var streams []grpc.BidiStreamingClient[ostrakapb.PipelineRequest, ostrakapb.PipelineResponse]
	for range deaf {
		stream, err := ostrakapb.NewKVClient(connected()).Pipeline(ctx, grpc.WaitForReady(true))
		if err == nil {
			err = stream.Send(request)
		}
		if err != nil {
			t.Fatal(err)
		}
		streams = append(streams, stream)
	}

	busy := p99OfCalls(t, good) // all must be answered; how fast depends on the machine
	grown := residentBytes(t, c)[0] - before
	t.Logf("p99 %s, %s before; the node took %d MiB more", busy, quiet, grown>>20)
	if most := int64(idle+silent)*idleBytes + deaf*deafBytes; grown > most {
		t.Errorf("the node took %d bytes more, %d are allowed", grown, most)
	}
	if open := metricSum(t, c, "ostraka_connections"); open < float64(idle+deaf) {
		t.Errorf("only %v connections are open", open)
	}
	for _, stream := range streams { // answers had been waiting
		if r, err := stream.Recv(); err != nil || len(r.GetAnswers()[0].GetResult().GetGet().GetValue()) != valueBytes {
			t.Fatalf("%v, %v", r, err)
		}
	}
	for _, conn := range wordless { // the node waits ten seconds for a client's first word
		conn.SetReadDeadline(time.Now().Add(patience / 3))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("a connection that never said a word stays open")
		}
	}
}

// p99OfCalls is how long 99 % of some thousand writes and reads take at most.
func p99OfCalls(t *testing.T, cl *client.Client) time.Duration {
	t.Helper()
	const callers, calls = 8, 100
	took := make([]time.Duration, callers*calls)
	var running sync.WaitGroup
	for i := range callers {
		running.Go(func() {
			for n := range calls {
				began := time.Now()
				key := fmt.Appendf(nil, "%d", i)
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				_, err := cl.Set(ctx, key, key)
				if err == nil {
					_, err = cl.Get(ctx, key)
				}
				cancel()
				if err != nil {
					t.Error(err)
					return
				}
				took[i*calls+n] = time.Since(began)
			}
		})
	}
	running.Wait()
	slices.Sort(took)
	return took[len(took)*99/100]
}
