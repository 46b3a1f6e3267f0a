package single

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"runtime"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ostraka-db/ostraka/bench/internal/local"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// echoer answers each message of a stream with the same: at once, by way of the next echoer, or once it is on its own
// disk and one of the next ones has answered. It borrows the method and the codec of KV's pipeline, which hands bytes
// over as they are.
type echoer struct {
	ostrakapb.UnimplementedKVServer
	next []*echoClient
	disk *syncer // nil: none
}

// work returns what is done with a message before it is answered.
func (e *echoer) work(ctx context.Context) (func([]byte) error, error) {
	switch {
	case e.disk != nil && len(e.next) > 0:
		return e.lead(ctx), nil
	case e.disk != nil:
		return e.disk.sync, nil
	case len(e.next) > 0:
		return e.next[0].open(ctx)
	}
	return func([]byte) error { return nil }, nil
}

// lead does the least that a leader can: each message goes to all next ones while it is synced here, and the first
// answer will do.
func (e *echoer) lead(ctx context.Context) func([]byte) error {
	type copying struct {
		message []byte
		done    chan error
	}
	var followers []chan copying
	for _, next := range e.next {
		asked, call := make(chan copying, behindMax), next.caller()
		followers = append(followers, asked)
		go func() { // as long as the process, which has one stream
			for c := range asked {
				c.done <- call(ctx, c.message)
			}
		}()
	}
	return func(message []byte) error {
		c := copying{message, make(chan error, len(followers))}
		for _, asked := range followers {
			asked <- c
		}
		runtime.Gosched() // as the log's writer does, and for the same reason: the messages should leave before the sync
		runtime.Gosched()
		return errors.Join(e.disk.sync(message), <-c.done)
	}
}

// behindMax is by how many messages the slower follower may fall behind.
const behindMax = 4

func (e *echoer) Pipeline(stream grpc.BidiStreamingServer[ostrakapb.PipelineRequest, ostrakapb.PipelineResponse]) error {
	work, err := e.work(stream.Context())
	if err != nil {
		return err
	}
	for {
		var frame ostrakapb.PipelineFrame
		err := stream.RecvMsg(&frame)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = work(frame.Bytes)
		}
		if err == nil {
			err = stream.SendMsg(frameOf(frame.Bytes))
		}
		if err != nil {
			return err
		}
	}
}

func frameOf(b []byte) *ostrakapb.PipelineFrame {
	buf := ostrakapb.NewPipelineBuffer()
	*buf = append(*buf, b...)
	frame := new(ostrakapb.PipelineFrame)
	frame.Add(buf)
	return frame
}

// echo serves until ctx ends.
func echo(ctx context.Context, address, next, file string) (err error) {
	e := new(echoer)
	for address := range strings.FieldsSeq(next) {
		c, err := dialEcho(address)
		if err != nil {
			return err
		}
		defer c.conn.Close()
		e.next = append(e.next, c)
	}
	if file != "" {
		if e.disk, err = openSyncer(file); err != nil {
			return err
		}
		defer e.disk.close()
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	s := grpc.NewServer(grpc.ForceServerCodecV2(ostrakapb.Codec{}))
	ostrakapb.RegisterKVServer(s, e)
	defer context.AfterFunc(ctx, s.Stop)()
	return s.Serve(listener)
}

type echoClient struct{ conn *grpc.ClientConn }

func dialEcho(address string) (*echoClient, error) {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	return &echoClient{conn}, err
}

// open begins a stream, and returns what sends a message over it and waits for the answer. For one goroutine.
func (c *echoClient) open(ctx context.Context) (call func([]byte) error, err error) {
	stream, err := ostrakapb.NewKVClient(c.conn).Pipeline(ctx, grpc.ForceCodecV2(ostrakapb.Codec{}), grpc.WaitForReady(true))
	if err != nil {
		return nil, err
	}
	var answer ostrakapb.PipelineFrame
	return func(b []byte) error {
		if err := stream.SendMsg(frameOf(b)); err != nil {
			return err
		}
		return stream.RecvMsg(&answer)
	}, nil
}

// caller is open at the first call.
func (c *echoClient) caller() func(context.Context, []byte) error {
	var call func([]byte) error
	return func(ctx context.Context, message []byte) (err error) {
		if call == nil {
			if call, err = c.open(ctx); err != nil {
				return err
			}
		}
		return call(message)
	}
}

// The echoers.
const (
	plain   = iota
	chained // by way of the plain one
	leader
	follower1
	follower2
	echoers
)

// echoes are their processes.
type echoes struct {
	processes proc.Group
	clients   []*echoClient
}

func startEchoes(dir string) (*echoes, error) {
	addresses, err := local.FreeAddresses(echoers)
	if err != nil {
		return nil, err
	}
	e := new(echoes)
	for i, args := range [echoers][]string{
		chained:   {"-next", addresses[plain]},
		leader:    {"-sync", filepath.Join(dir, "leader"), "-next", addresses[follower1] + " " + addresses[follower2]},
		follower1: {"-sync", filepath.Join(dir, "follower1")},
		follower2: {"-sync", filepath.Join(dir, "follower2")},
	} {
		name := fmt.Sprint("echo", i)
		line := append(proc.Self("single", "-echo", addresses[i]), args...)
		p, err := proc.Start(proc.Spec{Name: name, Line: line, LogPath: filepath.Join(dir, name+".log")})
		if err != nil {
			e.close()
			return nil, err
		}
		e.processes = append(e.processes, p)
		c, err := dialEcho(addresses[i])
		if err != nil {
			e.close()
			return nil, err
		}
		e.clients = append(e.clients, c)
	}
	return e, nil
}

// subject sends one of them a message with each call.
func (e *echoes) subject(name string, echoer int, message []byte) *subject {
	call := e.clients[echoer].caller()
	return &subject{name: name, call: func(ctx context.Context) error { return call(ctx, message) }}
}

func (e *echoes) close() {
	for _, c := range e.clients {
		c.conn.Close()
	}
	_ = e.processes.Stop()
}
