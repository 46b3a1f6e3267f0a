package redisport

import (
	"context"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/server/internal/caller"
	"github.com/ostraka-db/ostraka/server/internal/redisevents"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	argumentsMax = 1 << 20
	// bulkBytesMax is the most that --value-bytes-max can be. The shard applies the limit that is set.
	bulkBytesMax = 64 << 20
	// commandBytesMax bounds a command, and a transaction. A log entry holds no more.
	commandBytesMax = bulkBytesMax + 1<<20
)

const plaintextRefusal = "-ERR this port requires TLS: connect with the cluster's CA certificate\r\n"

// A conn is one client's connection. Unless said otherwise, its fields belong to the goroutine of run.
type conn struct {
	// These never change, and any goroutine may use them. cancel closes the connection.
	server  *Server
	id      int64
	cluster bool // it came to the cluster port
	opened  time.Time
	socket  *socket
	ctx     context.Context
	cancel  context.CancelFunc
	events  *redisevents.Conn

	// stream is the socket, or TLS above it. caller is the same on a node, and nil in the proxy.
	stream net.Conn
	caller *caller.Caller
	reader *resp.Reader
	input  inputRoom
	out    resp.Writer
	// replyStart is where the reply of the current local command begins in out.
	replyStart int
	// writeMu orders the writes of replies and of pushes.
	writeMu sync.Mutex
	pushes  pushes

	state
	session
	batch batch
	tx    transaction
	// began is when the current command's turn came.
	began   time.Time
	replies replyMode
	// subscribing means that the last command was SUBSCRIBE or one of its kin, whose confirmations are pushed.
	subscribing bool
	// closing ends the connection after the current command's reply.
	closing bool

	shownMu sync.Mutex
	shown   state
}

// state is what other goroutines may know about a connection. They see the copy that publish has made.
type state struct {
	name, libraryName, libraryVersion string
	// login is nil until one has passed, and in the proxy.
	login    *caller.Login
	user     string
	db       int
	protocol resp.Protocol
	// queued is the number of commands in the open transaction; -1: there is none.
	queued                              int
	readOnly, blocked, noEvict, noTouch bool
	lastCommand                         *redis.Command
	lastActive                          time.Time
}

// session is a connection's way into the cluster.
type session struct {
	// claim is who the caller says it is, and principal what was last found true of that; refusal is set otherwise.
	claim     *caller.Login
	principal caller.Principal
	refusal   error
	// client is nil until it is needed.
	client  *client.Client
	release func()
	// unsettled is set while a write of unknown outcome may still take effect. It is fenced before the next one.
	unsettled bool
	// shards are those that commands about all keys are limited to; nil on the plain port.
	shards func(shard.ID) bool
}

func newConn(s *Server, raw net.Conn, cluster bool) *conn {
	c := &conn{server: s, cluster: cluster, opened: time.Now(), socket: newSocket(raw, s.buffered),
		input: inputRoom{budget: s.buffered}}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	c.state = state{protocol: resp.RESP2, queued: -1, lastActive: c.opened}
	c.stream, c.shown, c.batch.onReply, c.batch.onPart = c.socket, c.state, c.onReply, c.onPart
	if cluster {
		c.shards = s.owns
	}
	return c
}

// run serves the connection until it ends.
func (c *conn) run() {
	stop := context.AfterFunc(c.ctx, func() { c.socket.Close() })
	defer stop()
	defer c.close()
	if front := c.server.cfg.Front; front != nil {
		var err error
		if c.caller, err = front.Accept(c.socket, plaintextRefusal); err != nil {
			return
		}
		c.stream = c.caller
		c.logOut()
	}
	c.reader = resp.NewReader(c.stream)
	c.reader.Limits = resp.Limits{ArgumentsMax: argumentsMax, BulkBytesMax: bulkBytesMax, BytesMax: commandBytesMax}
	for !c.closing && !c.server.draining.Load() && c.reader.Fill() == nil && !c.pushes.dismissed.Load() {
		c.setBusy()
		c.serveBuffered()
		c.setIdle()
	}
	if c.subscribing { // a client that has only stopped sending still reads
		c.setBusy()
		c.takeConfirmations()
		c.setIdle()
	}
}

func (c *conn) close() {
	c.events.Close()
	_ = c.socket.awaitRoom(0, c.server.cfg.stallMax) // the last replies are lost if nobody reads them
	c.stream.Close()
	c.pushes.mu.Lock() // no Push begins a delivery after this
	c.cancel()
	c.takePushesLocked()
	c.pushes.mu.Unlock()
	c.pushes.running.Wait()
	c.input.resize(0)
	c.dropClient()
	if c.view().name != "" {
		c.server.events.NamesChanged()
	}
}

// serveBuffered runs the commands that have arrived.
func (c *conn) serveBuffered() {
	c.began = time.Now()
	c.lastActive, c.batch.outage = c.began, nil
	c.events.Arrived()
	c.checkLogin()
	for !c.closing && c.ctx.Err() == nil {
		c.reader.Limits.Unauthenticated = c.login == nil && c.caller != nil
		args, err := c.reader.Next()
		if err == nil && args == nil {
			c.runBatch() // its commands count as input until they have run
			if !c.accountInput() && !c.input.await(c.ctx, c.server.cfg.Timeout) {
				err = errInputMemory
			}
		}
		if err != nil {
			c.reject(nil, err)
			c.closing = true
		} else if args == nil {
			break
		} else {
			c.dispatch(args)
		}
	}
	c.runBatch()
}

// accountInput reports whether the server can spare what the connection holds of commands that have yet to run.
func (c *conn) accountInput() bool { return c.input.resize(c.reader.Buffered() + c.tx.bytes) }

// dispatch runs a command, or queues it.
func (c *conn) dispatch(args [][]byte) {
	c.replies.advance()
	cmd, err := lookup(args)
	if err != nil && isHTTP(args[0]) {
		c.server.warn("closing a Redis connection that speaks HTTP", "client", c.socket.RemoteAddr().String())
		c.closing = true
		return
	}
	var stale bool
	if err == nil {
		if c.lastCommand = cmd; !locals[cmd.Index].pushed {
			c.takeConfirmations()
		}
		stale, err = c.admit(cmd, args)
	}
	switch {
	case err != nil:
		c.reject(cmd, err)
	case c.queued >= 0 && !locals[cmd.Index].immediate:
		c.queue(cmd, args)
	case c.handlerOf(cmd) != nil:
		c.runLocal(cmd, c.handlerOf(cmd), args)
	case redisevents.Blocks(cmd, args):
		c.runLocal(cmd, block, args)
	case c.events.TracksScript(cmd):
		c.runLocal(cmd, trackedScript, args)
	default:
		c.addToBatch(cmd, args, stale)
	}
}

// lookup is redis.Lookup for a client, to which internal commands are unknown.
func lookup(args [][]byte) (*redis.Command, error) {
	cmd, err := redis.LookupRedacted(args)
	if err == nil && cmd.Is(redis.Internal) {
		return nil, resp.Error("ERR unknown command '" + cmd.Name + "'")
	}
	return cmd, err
}

// isHTTP recognizes a request that a web page has aimed at the port. Its body would be taken for inline commands.
func isHTTP(name []byte) bool {
	return is(name, "post") || len(name) >= 5 && is(name[:5], "host:")
}

// admit returns why the connection may not run a command. stale means that a replica may answer it.
func (c *conn) admit(cmd *redis.Command, args [][]byte) (stale bool, err error) {
	switch {
	case c.refusal != nil && (!cmd.Anonymous() || c.refusal == caller.ErrLoopbackOnly):
		c.closing = c.refusal == caller.ErrLoopbackOnly
		return false, loginError(c.refusal)
	case c.inSubscriberMode() && !servesSubscribers(cmd):
		return false, errSubscriberMode(cmd)
	case c.cluster:
		return c.route(cmd, args)
	case cmd.Group == "cluster":
		return false, errClusterDisabled
	}
	return false, nil
}

// reject answers a command that is not run. cmd is nil if it is unknown.
func (c *conn) reject(cmd *redis.Command, err error) {
	c.takeConfirmations()
	c.runBatch()
	text := c.errorText(err)
	if cmd != nil && cmd.Name == "exec" && c.queued >= 0 {
		c.endTransaction()
		if err != errCrossSlot {
			text = "EXECABORT Transaction discarded because of: " + text
		}
	}
	c.tx.failed = c.tx.failed || c.queued >= 0
	c.server.stats.rejected(cmd, text)
	if !c.replies.silent() {
		c.out.Error(text)
	}
	c.flushIfLarge()
}

// runLocal runs a command that the front end answers.
func (c *conn) runLocal(cmd *redis.Command, run handler, args [][]byte) {
	c.runBatch()
	c.takePushes()
	if cmd.Is(redis.Local) && c.queued < 0 && cmd.Name != "multi" && !strings.HasPrefix(cmd.Name, "client|") {
		c.events.TakeCaching()
	}
	c.replyStart = len(c.out.Buf)
	err := run(c, args)
	if err != nil {
		c.out.Buf = c.out.Buf[:c.replyStart]
		c.out.Error(c.errorText(err))
	}
	row := &locals[cmd.Index]
	if took, slow := c.count(cmd, c.out.Buf[c.replyStart:]); slow && !row.secret && !cmd.Is(redis.Blocking) {
		c.logSlow(loggable(cmd, args, err), took)
	}
	if c.replies.silent() && (err != nil || !row.pushed) {
		c.out.Buf = c.out.Buf[:c.replyStart]
	}
	c.flushIfLarge()
}

// count notes that a command has been answered.
func (c *conn) count(cmd *redis.Command, reply []byte) (took time.Duration, slow bool) {
	took = time.Since(c.began)
	c.began = c.began.Add(took)
	c.server.stats.called(cmd, took, reply)
	return took, c.server.slowlog.wants(took)
}

// publish shows the connection's state to other goroutines.
func (c *conn) publish() {
	c.shownMu.Lock()
	defer c.shownMu.Unlock()
	if c.shown.name != c.name {
		c.server.events.NamesChanged()
	}
	c.shown = c.state
}

// view returns the state as last published. Any goroutine may call it.
func (c *conn) view() state {
	c.shownMu.Lock()
	defer c.shownMu.Unlock()
	return c.shown
}

// is shortens the parsing of options.
func is(arg []byte, word string) bool { return redis.IsWord(arg, word) }
