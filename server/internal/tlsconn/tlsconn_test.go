package tlsconn

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/test/bufconn"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/shard"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// fixture is the node n1, with certificates for n2 and the user n2 too. Make it in a bubble.
type fixture struct {
	*Endpoint
	t   *testing.T
	dir certs.Dir
}

func newFixture(t *testing.T, mode Mode) *fixture {
	f := &fixture{t: t, dir: certs.Dir(t.TempDir())}
	if err := f.dir.Ensure([]string{"db"}, []string{"n1", "n2"}, []string{"n2"}); err != nil {
		t.Fatal(err)
	}
	f.Endpoint = f.endpoint("n1", mode)
	return f
}

func (f *fixture) endpoint(id shard.NodeID, mode Mode) *Endpoint {
	return New(Config{Self: id, Mode: mode, Source: must(certs.OpenNode(f.dir.Node(id), id)),
		NeedsLogin: func() bool { return true }, Refused: func(net.Addr, error) {}})
}

// accept connects to the node over a pipe, on which dial runs. It returns the node's end.
func (f *fixture) accept(dial func(net.Conn)) (*conn, error) {
	l := bufconn.Listen(1 << 20)
	defer l.Close()
	go func() {
		raw := must(l.Dial())
		f.t.Cleanup(func() { raw.Close() })
		dial(raw)
	}()
	accepted, _, err := f.Credentials().ServerHandshake(must(l.Accept()))
	synctest.Wait()
	if err != nil {
		return nil, err
	}
	f.t.Cleanup(func() { accepted.Close() })
	return accepted.(*conn), nil
}

// client returns a dial that presents a pair, or none, and then sends a payload.
func (f *fixture) client(pair *certs.Pair, payload []byte) func(net.Conn) {
	config := must(certs.OpenClient(certs.Files{CA: f.dir.CA().Cert})).Bundle().ClientConfig()
	config.ServerName = "db"
	if pair != nil {
		config.Certificates = []tls.Certificate{pair.TLS()}
	}
	return func(raw net.Conn) {
		if conn, err := certs.Connect(context.Background(), raw, config, nil); err == nil {
			conn.Write(payload)
		}
	}
}

func readPair(f certs.Files) *certs.Pair { return must(certs.ReadPair(f.Cert, f.Key)) }

func TestWhoIsAccepted(t *testing.T) {
	for _, mode := range []Mode{Allow, Prefer, Require} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, mode)
			ca, foreign := must(certs.ReadCA(f.dir.CA().Cert, f.dir.CA().Key)), must(certs.NewCA(time.Hour))
			plaintext := &Peer{}
			if mode == Require {
				plaintext = nil
			}
			for name, c := range map[string]struct {
				dial func(net.Conn)
				want *Peer // nil: refused
			}{
				"node":           {f.client(readPair(f.dir.Node("n2")), nil), &Peer{TLS: true, Node: "n2"}},
				"user":           {f.client(readPair(f.dir.Client("n2")), nil), &Peer{TLS: true, User: "n2"}},
				"no certificate": {f.client(nil, nil), &Peer{TLS: true}},
				"another CA":     {f.client(must(foreign.Node("n2", nil, time.Hour)), nil), nil},
				"expired":        {f.client(must(ca.Client("root", -time.Hour)), nil), nil},
				"plaintext":      {func(c net.Conn) { io.WriteString(c, "GET / HTTP/1.1\r\n") }, plaintext},
				"TLS 1.2": {func(c net.Conn) {
					tls.Client(c, &tls.Config{MaxVersion: tls.VersionTLS12, InsecureSkipVerify: true}).Handshake()
				}, nil},
			} {
				conn, err := f.accept(c.dial)
				if (err != nil) != (c.want == nil) {
					t.Errorf("%s, %s: %v", mode, name, err)
				} else if err == nil && (Peer{Node: conn.peer.Node, User: conn.peer.User, TLS: conn.peer.TLS}) != *c.want {
					t.Errorf("%s, %s: got %+v", mode, name, conn.peer)
				}
			}
		})
	}
}

func TestDialerChecksTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, Require)
		n2, stranger := f.endpoint("n2", Prefer), newFixture(t, Require).Endpoint
		for _, c := range []struct {
			from    *Endpoint
			want    shard.NodeID
			problem string
		}{{n2, "n1", ""}, {n2, "", ""}, {n2, "n3", "certificate of node n1, not of node n3"}, {stranger, "n1", "unknown CA"}} {
			var conn net.Conn
			var err error
			f.accept(func(raw net.Conn) { conn, err = c.from.Secure(t.Context(), raw, c.want) })
			if c.problem == "" && (err != nil || NodeAt(conn.RemoteAddr()) != "n1") ||
				c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem)) {
				t.Errorf("dialing %q: got %v, want %q", c.want, err, c.problem)
			}
		}
	})
}

func TestBoundsBeforeAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, Require)
		began := time.Now()
		elapsed := func() time.Duration {
			defer func() { began = time.Now() }()
			return time.Since(began)
		}
		for _, sent := range []string{"", "\x16", "\x16\x03\x01\x10\x00\x01", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"} {
			if _, err := f.accept(func(c net.Conn) { io.WriteString(c, sent) }); err == nil || elapsed() != admitTimeout {
				t.Errorf("a connection that stalls after %q: %v", sent, err)
			}
		}
		record := append([]byte{0x16, 3, 1, 0x40, 0, 1, 0, 0xff, 0xff}, make([]byte, 0x4000-4)...)
		_, err := f.accept(func(c net.Conn) { c.Write(bytes.Repeat(record, 3)) })
		if !errors.Is(err, errHandshakeTooLarge) {
			t.Errorf("a large handshake: %v", err)
		}

		payload := make([]byte, 4*loginBytesMax)
		elapsed()
		anonymous := must(f.accept(f.client(nil, payload)))
		if n, _ := io.Copy(io.Discard, anonymous); n == 0 || n > loginBytesMax || elapsed() != admitTimeout {
			t.Errorf("%d bytes were read from a connection that was never admitted", n)
		}

		user, node := must(f.accept(f.client(nil, payload))), must(f.accept(f.client(readPair(f.dir.Node("n2")), payload)))
		time.AfterFunc(admitTimeout/2, user.peer.Admit)
		for _, c := range []*conn{user, node} {
			must(io.ReadFull(c, make([]byte, len(payload)-1)))
			time.Sleep(2 * admitTimeout)
			must(io.ReadFull(c, make([]byte, 1)))
			must(c.Write([]byte("still open")))
		}
	})
}

// Handshakes that wait for their peers hold no place among those that compute.
func TestStalledHandshakesDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, Require)
		var stalled sync.WaitGroup
		for range f.cpu.free + 1 {
			stalled.Go(func() {
				near, far := net.Pipe()
				go far.Write([]byte{tlsHandshakeRecord, 3})
				f.Credentials().ServerHandshake(near)
			})
			time.Sleep(time.Millisecond)
		}
		began := time.Now()
		if _, err := f.accept(f.client(nil, nil)); err != nil || time.Since(began) > 0 {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
		f.Stop()
		stalled.Wait()
		if waited := time.Since(began); waited > 0 {
			t.Errorf("stopping took %s", waited)
		}
	})
}

func TestNewestHandshakeComputesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cpu, cancel, served := new(turns), make(chan struct{}), make(chan int, 4)
		for i, until := range []chan struct{}{nil, nil, cancel, nil} {
			go func() {
				if cpu.acquire(until) {
					served <- i
					cpu.release()
				}
			}()
			synctest.Wait()
		}
		close(cancel)
		synctest.Wait()
		cpu.release()
		synctest.Wait()
		if got := [...]int{<-served, <-served, <-served}; got != [...]int{3, 1, 0} || cpu.free != 1 {
			t.Errorf("served %v, with %d turns free", got, cpu.free)
		}
	})
}

type claimStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s claimStream) Context() context.Context { return s.ctx }
func (s claimStream) RecvMsg(any) error        { return nil }

func TestClaimsMustMatchTheCertificate(t *testing.T) {
	claim := &ostrakapb.Handshake{NodeId: "n2"}
	for from, refused := range map[Peer]bool{{}: false, {TLS: true, Node: "n2"}: false, {TLS: true, Node: "n3"}: true,
		{TLS: true, User: "n2"}: true, {TLS: true}: true} {
		ctx := peer.NewContext(t.Context(), &peer.Peer{AuthInfo: &conn{peer: from}})
		for _, req := range []any{claim, &ostrakapb.AdoptRequest{From: claim}, &ostrakapb.MoveStepRequest{From: claim}} {
			_, err := CheckUnary(ctx, req, nil, func(context.Context, any) (any, error) { return nil, nil })
			if errors.Is(err, transport.ErrWrongNode) != refused {
				t.Errorf("%T from %+v: %v", req, from, err)
			}
		}
		for _, first := range []any{&ostrakapb.Frame{Handshake: claim}, &ostrakapb.SnapshotChunk{Handshake: claim}} {
			err := CheckStream(nil, claimStream{ctx: ctx}, &grpc.StreamServerInfo{FullMethod: ostrakapb.Raft_Exchange_FullMethodName},
				func(_ any, stream grpc.ServerStream) error { return stream.RecvMsg(first) })
			if errors.Is(err, transport.ErrWrongNode) != refused {
				t.Errorf("%T from %+v: %v", first, from, err)
			}
		}
	}
}

func FuzzRefuseGRPC(f *testing.F) {
	f.Add([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x01\x01\x05\x00\x00\x00\x01\x83"))
	f.Add([]byte("GET / HTTP/1.1\r\n"))
	f.Fuzz(func(t *testing.T, input []byte) {
		var output bytes.Buffer
		refuseGRPC(struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(input), &output})
		if output.Len() > 256+32*len(input) {
			t.Errorf("%d bytes in answer to %d", output.Len(), len(input))
		}
	})
}
