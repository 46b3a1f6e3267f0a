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
	// cpu is set during the TLS handshake, which holds a place in it except while it waits for the network.
	cpu chan struct{}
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

// handshake runs a TLS handshake over the connection, taking turns with others for the places in cpu.
func (c *boundedConn) handshake(cpu chan struct{}, run func() error) error {
	c.cpu, c.left = cpu, handshakeBytesMax
	cpu <- struct{}{}
	err := run()
	<-cpu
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
	n, err := c.transfer(c.Conn.Read, p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

func (c *boundedConn) Write(p []byte) (int, error) {
	if c.admitted.Load() {
		return c.Conn.Write(p)
	}
	return c.transfer(c.Conn.Write, p)
}

// transfer reads or writes without holding a place in cpu.
func (c *boundedConn) transfer(io func([]byte) (int, error), p []byte) (int, error) {
	if c.cpu == nil {
		return io(p)
	}
	<-c.cpu
	n, err := io(p)
	c.cpu <- struct{}{}
	select {
	case <-c.settled: // it timed out or was evicted while it waited for its turn
		return 0, net.ErrClosed
	default:
		return n, err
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
