// Package connlimit keeps a node's connections within its file descriptor limit.
//
// [Divide] splits the descriptors among files, clients and everything else; a [Listener] enforces one port's share.
//
// Clients and peers use the same port, and what a connection is for shows only with its first request. So a Listener
// accepts every connection, and makes room for it by closing the one that has been idle longest:
//
//	accepted ─► idle ◄──────► busy     [Conn.Use]: a request of a peer, an operator or a probe is in flight
//	             │ └────────► client   [Conn.AdmitClient]: until it closes, and refused beyond the client limit
//	             ▼
//	          evicted
//
// The client limit is below the total. So neither clients nor connections that never speak can lock a peer out.
package connlimit

import (
	"container/list"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// ErrFull means that the client limit is reached.
var ErrFull = errors.New("too many client connections")

// evictAfter is how long a connection must have been idle before it is evicted: a new one needs a round trip to send
// its first request. Until then newer ones wait in the kernel's accept queue.
const evictAfter = 100 * time.Millisecond

// Limits bound the connections of one Listener.
type Limits struct {
	// Total bounds all open connections.
	Total int
	// Clients bounds those that were admitted as clients.
	Clients int
}

// Hooks report events, for metrics and logs. All must be set, and must not block.
type Hooks struct {
	Opened, Closed func()
	// Refused is called for each connection that was closed, or not admitted as a client, because of a limit.
	Refused func()
}

// Listener is a net.Listener with bounded connections. Accept is for one goroutine, the other methods for any.
type Listener struct {
	net.Listener
	hooks Hooks

	mu      sync.Mutex
	limits  Limits
	open    int
	clients int
	idle    list.List // of *Conn, the one that has been idle longest first
}

// NewListener bounds the connections that inner accepts.
func NewListener(inner net.Listener, limits Limits, hooks Hooks) *Listener {
	return &Listener{Listener: inner, limits: limits, hooks: hooks}
}

// Clients counts the connections of clients.
func (l *Listener) Clients() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.clients
}

// SetLimits changes the limits. Clients that were admitted stay.
func (l *Listener) SetLimits(limits Limits) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limits = limits
}

// Accept implements net.Listener. If no connection can be evicted, the new one is closed before a byte is read: left
// in the kernel's queue, its client would hang until its own timeout.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		inner, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.makeRoom() {
			return l.add(inner), nil
		}
		l.hooks.Refused()
		inner.Close()
	}
}

// makeRoom evicts idle connections until another one fits, and reports whether it does.
func (l *Listener) makeRoom() bool {
	for {
		victim, wait, fits := l.chooseVictim()
		switch {
		case victim != nil:
			victim.refuse()
			victim.Close()
		case wait > 0:
			time.Sleep(wait)
		default:
			return fits
		}
	}
}

// chooseVictim returns the connection to evict, or how long until there is one, or whether none is needed.
func (l *Listener) chooseVictim() (victim *Conn, wait time.Duration, fits bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// Clients that were admitted under a higher limit must not use up the peers' share.
	if l.open < l.limits.Total+max(l.clients-l.limits.Clients, 0) {
		return nil, 0, true
	}
	if l.idle.Len() == 0 {
		return nil, 0, false
	}
	oldest := l.idle.Front().Value.(*Conn)
	if wait := evictAfter - time.Since(oldest.idleSince); wait > 0 {
		return nil, wait, false
	}
	oldest.closed = true // no request may claim it from now on
	oldest.updateIdleLocked()
	return oldest, 0, false
}

func (l *Listener) add(inner net.Conn) *Conn {
	c := &Conn{Conn: inner, listener: l}
	l.hooks.Opened()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open++
	c.updateIdleLocked()
	return c
}

// Conn is a connection that a Listener accepted.
type Conn struct {
	net.Conn
	listener *Listener
	release  sync.Once
	refused  atomic.Bool
	client   atomic.Bool // written under listener.mu

	// Guarded by listener.mu.
	requests  int
	closed    bool
	idle      *list.Element // in listener.idle; nil: it can't be evicted
	idleSince time.Time
}

// localAddr carries a connection to request handlers, which gRPC and net/http tell only its addresses.
type localAddr struct {
	net.Addr
	conn *Conn
}

// LocalAddr implements net.Conn. [FromLocalAddr] is its inverse.
func (c *Conn) LocalAddr() net.Addr { return localAddr{c.Conn.LocalAddr(), c} }

// FromLocalAddr returns the connection that has this local address, if a Listener accepted it.
func FromLocalAddr(addr net.Addr) (*Conn, bool) {
	local, ok := addr.(localAddr)
	return local.conn, ok
}

// AdmitClient counts the connection as a client's, which is never evicted. It may be repeated, and then takes no
// lock. Errors: ErrFull, after which a later call may succeed.
func (c *Conn) AdmitClient() error {
	if c.client.Load() {
		return nil
	}
	admitted, limit := c.tryAdmit()
	if !admitted {
		c.refuse()
		return fmt.Errorf("%w: connections_max is %d", ErrFull, limit)
	}
	return nil
}

func (c *Conn) tryAdmit() (admitted bool, limit int) {
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.client.Load() && !c.closed && l.clients < l.limits.Clients {
		l.clients++
		c.client.Store(true)
		c.updateIdleLocked()
	}
	return c.client.Load(), l.limits.Clients
}

// refuse reports a connection once, however often it retries.
func (c *Conn) refuse() {
	if !c.refused.Swap(true) {
		c.listener.hooks.Refused()
	}
}

// Use protects the connection from eviction until the matching call of Done.
func (c *Conn) Use() { c.addRequests(1) }

// Done ends one Use.
func (c *Conn) Done() { c.addRequests(-1) }

func (c *Conn) addRequests(n int) {
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.requests += n
	c.updateIdleLocked()
}

// updateIdleLocked keeps the connection in the idle list exactly while it may be evicted.
func (c *Conn) updateIdleLocked() {
	switch idle := c.requests == 0 && !c.closed && !c.client.Load(); {
	case idle && c.idle == nil:
		c.idle, c.idleSince = c.listener.idle.PushBack(c), time.Now()
	case !idle && c.idle != nil:
		c.listener.idle.Remove(c.idle)
		c.idle = nil
	}
}

// Close implements net.Conn. The connection's place is free only once its descriptor is.
func (c *Conn) Close() error {
	err := c.Conn.Close()
	c.release.Do(func() {
		l := c.listener
		l.hooks.Closed()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.open--
		if c.client.Load() {
			l.clients--
		}
		c.closed = true
		c.updateIdleLocked()
	})
	return err
}
