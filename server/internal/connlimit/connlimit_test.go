package connlimit

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// port is a Listener whose connections are in memory.
type port struct {
	*Listener
	accepted      chan *Conn
	open, refused atomic.Int64
}

type pipeListener chan net.Conn

func (l pipeListener) Close() error   { close(l); return nil }
func (l pipeListener) Addr() net.Addr { return nil }
func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func newPort(t *testing.T, limits Limits) *port {
	p := &port{accepted: make(chan *Conn)}
	p.Listener = NewListener(make(pipeListener), limits, Hooks{
		Opened: func() { p.open.Add(1) }, Closed: func() { p.open.Add(-1) }, Refused: func() { p.refused.Add(1) }})
	go func() {
		for {
			c, err := p.Accept()
			if err != nil {
				return
			}
			conn, _ := FromLocalAddr(c.LocalAddr())
			p.accepted <- conn
		}
	}()
	t.Cleanup(func() { p.Close() })
	return p
}

func (p *port) dial() net.Conn {
	near, far := net.Pipe()
	p.Listener.Listener.(pipeListener) <- far
	return near
}

func (p *port) connect() (net.Conn, *Conn) { return p.dial(), <-p.accepted }

func closedByPeer(c net.Conn) bool {
	c.SetReadDeadline(time.Now().Add(time.Second))
	_, err := c.Read(make([]byte, 1))
	return errors.Is(err, io.EOF)
}

func TestClientLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPort(t, Limits{Total: 4, Clients: 1})
		_, first := p.connect()
		_, second := p.connect()
		_, third := p.connect()
		for range 2 {
			if err := first.AdmitClient(); err != nil {
				t.Fatal(err)
			}
			if err := second.AdmitClient(); !errors.Is(err, ErrFull) {
				t.Fatalf("over the limit: %v", err)
			}
		}
		first.Close()
		first.Close() // gRPC does; it must not free two places
		if err := second.AdmitClient(); err != nil {
			t.Errorf("after a client left: %v", err)
		}
		if err := third.AdmitClient(); !errors.Is(err, ErrFull) {
			t.Errorf("closing twice made two places: %v", err)
		}
		if open, refused := p.open.Load(), p.refused.Load(); open != 2 || refused != 2 {
			t.Errorf("%d open and %d refused, want 2 and 2", open, refused)
		}
	})
}

func TestOnlyIdleConnectionsAreEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPort(t, Limits{Total: 3, Clients: 1})
		clientEnd, client := p.connect()
		peerEnd, peer := p.connect()
		silentEnd, _ := p.connect()
		if err := client.AdmitClient(); err != nil {
			t.Fatal(err)
		}
		peer.Use()

		began := time.Now()
		_, newcomer := p.connect()
		if waited := time.Since(began); waited != evictAfter {
			t.Errorf("the silent connection had %s to speak, want %s", waited, evictAfter)
		}
		if !closedByPeer(silentEnd) || closedByPeer(clientEnd) || closedByPeer(peerEnd) {
			t.Error("the wrong connection was evicted")
		}

		newcomer.Use()
		if !closedByPeer(p.dial()) {
			t.Error("a connection over the total stays open")
		}
		peer.Done()
		p.connect()
		if !closedByPeer(peerEnd) || p.open.Load() != 3 {
			t.Errorf("a connection that became idle was not evicted: %d open", p.open.Load())
		}
	})
}

func TestLowerLimitLeavesRoomForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPort(t, Limits{Total: 4, Clients: 3})
		for range 3 {
			if _, c := p.connect(); c.AdmitClient() != nil {
				t.Fatal("not admitted")
			}
		}
		p.SetLimits(Limits{Total: 2, Clients: 1})
		if _, c := p.connect(); !errors.Is(c.AdmitClient(), ErrFull) {
			t.Error("admitted over the new limit")
		}
	})
}

func TestDivide(t *testing.T) {
	for _, limit := range []int{DescriptorsMin, 100, 256, 1024, 4096, 20000, 1 << 20} {
		for _, size := range []struct{ replicas, peers int }{{0, 0}, {1, 2}, {16, 4}, {256, 1023}} {
			b := Divide(limit, 16384, size.replicas, size.peers)
			if b.Files+b.Peers+b.HTTP+b.Clients > limit || min(b.Peers, b.HTTP, b.Clients) < 4 || b.Files < baseFiles {
				t.Errorf("limit %d, %+v: %+v", limit, size, b)
			}
		}
	}
	if b := Divide(1024, 16384, 1, 2); b != (Budget{Files: 256, Peers: 128, HTTP: 64, Clients: 576, FilesWanted: 60}) {
		t.Errorf("the figures of docs/operations.md: %+v", b)
	}
	if b := Divide(20000, 16384, 3, 2); b.Clients != 16384 {
		t.Errorf("a generous limit: %+v", b)
	}
}
