package tlsconn

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// What a connection may cost before it is admitted.
const (
	// admitTimeout counts from the accept.
	admitTimeout = 10 * time.Second
	// handshakeBytesMax is read during the TLS handshake. A client with a chain of three RSA certificates sends 8 KiB.
	handshakeBytesMax = 32 << 10
	// loginBytesMax is read after it. What follows waits in the kernel.
	loginBytesMax = 64 << 10
)

var errHandshakeTooLarge = errors.New("the TLS handshake is larger than 32 KiB")

// boundedConn is an accepted connection below TLS. It enforces the bounds until admit.
type boundedConn struct {
	net.Conn
	admitted atomic.Bool
	timeout  *time.Timer
	// settled is closed once the connection is admitted or closed.
	settled chan struct{}
	settle  sync.Once

	// The rest belongs to the goroutine that reads.

	// left is how many more bytes may be read.
	left int
	// peeked is the first byte, until it is read again.
	peeked []byte
	// cpu is set during the TLS handshake, which needs a turn to compute what follows from each read.
	cpu     *turns
	hasTurn bool
}

func newBoundedConn(inner net.Conn) *boundedConn {
	c := &boundedConn{Conn: inner, settled: make(chan struct{}), left: loginBytesMax}
	c.timeout = time.AfterFunc(admitTimeout, func() { c.close() })
	return c
}

func (c *boundedConn) admit() {
	if !c.admitted.Load() {
		c.admitted.Store(true)
		c.timeout.Stop()
		c.settle.Do(func() { close(c.settled) })
	}
}

// peek returns the first byte without consuming it.
func (c *boundedConn) peek() (byte, error) {
	first := make([]byte, 1)
	for {
		if n, err := c.Conn.Read(first); n == 1 {
			c.peeked = first
			return first[0], nil
		} else if err != nil {
			return 0, err
		}
	}
}

// handshake runs a TLS handshake over the connection, taking turns with others to compute.
func (c *boundedConn) handshake(cpu *turns, run func() error) error {
	c.cpu, c.left = cpu, handshakeBytesMax
	err := run()
	c.endTurn()
	c.cpu, c.left = nil, loginBytesMax
	return err
}

func (c *boundedConn) Read(p []byte) (int, error) {
	if len(c.peeked) > 0 {
		n := copy(p, c.peeked)
		c.peeked = c.peeked[n:]
		return n, nil
	}
	if c.admitted.Load() {
		return c.Conn.Read(p)
	}
	if c.left == 0 {
		if c.cpu != nil {
			return 0, errHandshakeTooLarge
		}
		<-c.settled
		return c.Conn.Read(p)
	}
	c.endTurn()
	n, err := c.Conn.Read(p[:min(len(p), c.left)])
	c.left -= n
	if c.cpu != nil && n > 0 {
		if c.hasTurn = c.cpu.acquire(c.settled); !c.hasTurn {
			return 0, net.ErrClosed
		}
	}
	return n, err
}

func (c *boundedConn) Write(p []byte) (int, error) {
	if c.cpu != nil { // the write may block, and what the handshake sends has been computed
		c.endTurn()
	}
	return c.Conn.Write(p)
}

func (c *boundedConn) endTurn() {
	if c.hasTurn {
		c.hasTurn = false
		c.cpu.release()
	}
}

func (c *boundedConn) Close() error {
	c.timeout.Stop()
	return c.close()
}

func (c *boundedConn) close() error {
	defer c.settle.Do(func() { close(c.settled) })
	return c.Conn.Close()
}
