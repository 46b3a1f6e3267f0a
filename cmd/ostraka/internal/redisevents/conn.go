package redisevents

import (
	"bytes"
	"context"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// pushBytesMax bounds the pushes that wait for one connection. Beyond it the connection is closed, as in Redis.
const pushBytesMax = 32 << 20

const (
	errSyntax     = resp.Error("ERR syntax error")
	errNotInteger = resp.Error("ERR value is not an integer or out of range")
)

// Peer is a connection as the hub sees it. Its methods are called from any goroutine, and must neither wait nor call
// the hub.
type Peer interface {
	// Pushed means that Conn.TakePushes has something.
	Pushed()
	// Disconnect closes the connection, which has missed messages.
	Disconnect()
}

// Session is the state of a connection that its commands depend on.
type Session struct {
	// Client has the rights of the connection's user.
	Client   *client.Client
	Database int
	Protocol resp.Protocol
	// NodeOnly leaves other front ends out of counts and lists, as Redis Cluster does.
	NodeOnly bool
}

// Conn is one connection's subscriptions, tracked keys and blocked command.
type Conn struct {
	hub  *Hub
	id   int64
	peer Peer
	// pushed is set while pushes is not empty.
	pushed atomic.Bool

	// Written under the hub's mutex by the connection's goroutine, which reads them without it.
	session       Session
	subscriptions [kinds]map[string]*subscription
	tracker       *tracker // nil unless tracking is on
	waiter        *waiter  // nil unless a command is blocked

	subscriptionBytes int

	// Guarded by the hub's mutex.
	pushes       resp.Writer
	disconnected bool
}

// Open registers a connection under its CLIENT ID. The caller must close it.
func (h *Hub) Open(id int64, peer Peer) *Conn {
	c := &Conn{hub: h, id: id, peer: peer}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conns[id] = c
	return c
}

// Use sets the session for the commands that follow. It is cheap if nothing has changed.
func (c *Conn) Use(s Session) {
	if s == c.session {
		return
	}
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	c.session, c.pushes.Protocol = s, s.Protocol
}

// Reset ends the connection's subscriptions and tracking, and drops the pushes that wait.
func (c *Conn) Reset() {
	h := c.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, ofKind := range c.subscriptions {
		for _, s := range ofKind {
			h.pubsub.removeLocked(s)
		}
	}
	h.tracking.stopLocked(c)
	c.pushes.Buf = nil
}

// Close releases all that the connection holds.
func (c *Conn) Close() {
	c.Reset()
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	delete(c.hub.conns, c.id)
}

// TakePushes appends the messages and invalidations that wait for the connection. It may be called from any goroutine,
// but only between commands, once the replies of earlier ones have been queued: an invalidation that overtook the
// reply which it concerns would leave a stale value in the client's cache.
func (c *Conn) TakePushes(to []byte) []byte {
	if !c.pushed.Load() {
		return to
	}
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	return c.takePushesLocked(to)
}

func (c *Conn) takePushesLocked(to []byte) []byte {
	to, c.pushes.Buf = append(to, c.pushes.Buf...), nil
	c.pushed.Store(false)
	return to
}

// pushLocked queues what write encodes.
func (c *Conn) pushLocked(write func(out *resp.Writer)) {
	if len(c.pushes.Buf) > pushBytesMax {
		c.disconnectLocked()
	}
	if c.disconnected {
		return
	}
	write(&c.pushes)
	if c.pushed.Swap(true) {
		return
	}
	c.peer.Pushed()
	if c.waiter != nil {
		signal(c.waiter.wake)
	}
}

func (c *Conn) disconnectLocked() {
	if !c.disconnected {
		c.disconnected, c.pushes.Buf = true, nil
		c.peer.Disconnect()
	}
}

// Status is what CLIENT LIST shows of a Conn.
type Status struct {
	Channels, Patterns, ShardChannels            int
	Blocked, Tracking, Broadcast, BrokenRedirect bool
	// Redirect is as CLIENT GETREDIR answers.
	Redirect int64
}

// Status may be called from any goroutine.
func (c *Conn) Status() Status {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	s := Status{Channels: len(c.subscriptions[channel]), Patterns: len(c.subscriptions[pattern]),
		ShardChannels: len(c.subscriptions[shardChannel]), Blocked: c.waiter != nil, Redirect: -1}
	if t := c.tracker; t != nil {
		s.Tracking, s.Broadcast, s.BrokenRedirect, s.Redirect = true, t.broadcast, t.brokenRedirect, t.redirect
	}
	return s
}

// Call is one command for a Handler. Its number of arguments has been checked.
type Call struct {
	Args [][]byte
	Out  *resp.Writer
	// Nested means that the reply is an element of EXEC's, so that no push may come before it.
	Nested bool
}

// Handler answers a command. An error is a resp.Error or one of package client, and nothing was written then.
type Handler func(c *Conn, ctx context.Context, call Call) error

// Handlers are the commands that a Conn answers, by their names in the command table.
var Handlers = map[string]Handler{
	"subscribe":            channel.subscribe,
	"psubscribe":           pattern.subscribe,
	"ssubscribe":           shardChannel.subscribe,
	"unsubscribe":          channel.unsubscribe,
	"punsubscribe":         pattern.unsubscribe,
	"sunsubscribe":         shardChannel.unsubscribe,
	"pubsub|channels":      channel.list,
	"pubsub|shardchannels": shardChannel.list,
	"pubsub|numsub":        channel.countSubscribers,
	"pubsub|shardnumsub":   shardChannel.countSubscribers,
	"pubsub|numpat":        (*Conn).countPatterns,
	"client|unblock":       (*Conn).unblock,
	"client|tracking":      (*Conn).setTracking,
	"client|caching":       (*Conn).setCaching,
	"client|getredir":      (*Conn).getRedirect,
	"client|trackinginfo":  (*Conn).trackingInfo,
}

// do runs commands in order. A reply that is an error is not one of the call.
func do(ctx context.Context, s Session, commands []byte) (replies [][]byte, err error) {
	p := redis.Program{Database: s.Database, Protocol: s.Protocol, Commands: commands}
	s.Client.DoAll(ctx, &p, func(raw []byte, failed error) {
		if err == nil {
			if err = failed; err == nil {
				replies = append(replies, bytes.Clone(raw))
			}
		}
	})
	return replies, err
}

func is(arg []byte, word string) bool { return bytes.EqualFold(arg, []byte(word)) }
