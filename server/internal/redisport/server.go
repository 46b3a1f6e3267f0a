// Package redisport serves Redis clients. It is an ordinary client of the cluster: routing, exactly-once retries and
// permissions come from package client. A node runs it beside its gRPC port, and the proxy runs it alone.
//
//	socket ─► resp.Reader ─► dispatch ─┬─ data commands ─► batch ─► client.DoAll ─┬─► replies ─► socket
//	                                   ├─ after MULTI ───► transaction ───────────┤
//	                                   └─ about the connection or the server ─────┘
//
// One goroutine serves a connection. It takes all commands that have arrived, sends consecutive data commands as one
// program, and writes the replies together. It runs one program at a time, which keeps a pipeline in order. Writes to
// a socket never block, so a client may send a long pipeline before it reads.
//
// Start with conn.go. cluster.go and topology.go have what is special about the cluster port.
package redisport

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/server/internal/redisevents"
)

const (
	// DefaultTimeout is how long a command waits for its shard. It outlasts any failover, which is then only a pause.
	DefaultTimeout = time.Minute
	// DefaultConnectionsMax is Redis's.
	DefaultConnectionsMax = 10000

	// shutdownGrace is how long running commands may take once the server is told to stop.
	shutdownGrace = 5 * time.Second
	sweepInterval = time.Second
)

// Config describes a Server. It has either a Node or a Client.
type Config struct {
	// Node is the node in this process. Each caller acts as the user that it logs in as.
	Node Node
	// Front is that node's.
	Front FrontEnd
	// Client is the proxy's. All callers act as its user. The Server does not close it.
	Client *client.Client
	// Plain and Cluster are the two ports; nil: none. Cluster needs a Node.
	Plain, Cluster net.Listener
	// ConnectionsMax bounds both ports together. Default: DefaultConnectionsMax.
	ConnectionsMax int
	// BufferBytes bounds the large requests and the unread output of all connections. Default 1 GiB. ReplyBytes bounds
	// the large replies to reads that have yet to become output. Default 256 MiB.
	BufferBytes, ReplyBytes int64
	// OrderPerKey is client.DoOptions.OrderPerKey for the pipelines of the plain port.
	OrderPerKey bool
	// Timeout is that of the clients which a Node's Server makes. Default: DefaultTimeout.
	Timeout time.Duration
	// Version is Ostraka's, for INFO.
	Version string
	Logger  *slog.Logger

	// stallMax replaces the constant of that name in tests.
	stallMax time.Duration
}

// Server serves the Redis ports of one process.
type Server struct {
	cfg     Config
	started time.Time
	runID   string

	clients  clients
	events   *redisevents.Hub // set by Run
	status   statusCache
	topology topology
	stats    *stats
	slowlog  slowlog
	trimStep atomic.Int64 // stream-node-max-entries
	buffered *budget
	warnings rate.Sometimes

	// ctx ends when running commands are no longer waited for.
	ctx      context.Context
	cancel   context.CancelFunc
	draining atomic.Bool
	// serving joins the connections' goroutines, and background all others.
	serving, background sync.WaitGroup

	mu     sync.Mutex
	conns  map[int64]*conn
	lastID int64
}

// New returns a Server, which does nothing until Run.
func New(cfg Config) *Server {
	cfg.ConnectionsMax = cmp.Or(cfg.ConnectionsMax, DefaultConnectionsMax)
	cfg.Timeout, cfg.stallMax = cmp.Or(cfg.Timeout, DefaultTimeout), cmp.Or(cfg.stallMax, stallMax)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s := &Server{cfg: cfg, started: time.Now(), runID: hexID(cfg.Version + time.Now().String()), stats: newStats(),
		conns: make(map[int64]*conn), warnings: rate.Sometimes{First: 10, Interval: 10 * time.Second}}
	s.buffered = newBudget(cmp.Or(cfg.BufferBytes, defaultBufferBytes), cmp.Or(cfg.ReplyBytes, defaultReplyBytes))
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.slowlog.thresholdUs.Store(slowlogThresholdUs)
	s.slowlog.lengthMax.Store(slowlogLength)
	s.trimStep.Store(redis.DefaultTrimStep)
	return s
}

// Run serves until ctx ends. It then lets running commands finish, and closes the ports and all connections. A Node
// must keep running until Run has returned.
func (s *Server) Run(ctx context.Context) {
	listeners := slices.DeleteFunc([]net.Listener{s.cfg.Plain, s.cfg.Cluster}, func(l net.Listener) bool {
		return l == nil
	})
	s.events = s.newHub()
	var accepting sync.WaitGroup
	if s.awaitNode(ctx) {
		s.background.Go(s.sweep)
		if s.cfg.Cluster != nil {
			s.updateTopology()
			s.background.Go(s.followTopology)
		}
		for _, l := range listeners {
			s.cfg.Logger.Info("listening for Redis clients", "address", l.Addr().String(), "cluster",
				l == s.cfg.Cluster)
			accepting.Go(func() { s.accept(l) })
		}
	}
	<-ctx.Done()
	for _, l := range listeners {
		l.Close()
	}
	accepting.Wait()
	s.drain()
	s.events.Close()
	s.background.Wait()
	s.clients.closeIdle(0)
}

func (s *Server) awaitNode(ctx context.Context) bool {
	if s.cfg.Node == nil {
		return true
	}
	select {
	case <-s.cfg.Node.Started():
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *Server) drain() {
	s.draining.Store(true)
	for _, c := range s.connections() {
		c.socket.interruptRead()
	}
	defer time.AfterFunc(shutdownGrace, func() {
		s.cancel()
		s.events.Abort()
	}).Stop()
	s.serving.Wait()
	s.cancel()
}

// accept starts a goroutine for each connection of a port, until that is closed.
func (s *Server) accept(l net.Listener) {
	for {
		raw, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of descriptors, most likely
			s.warn("cannot accept a Redis connection", "error", err)
			time.Sleep(50 * time.Millisecond)
			continue
		}
		c := newConn(s, raw, l == s.cfg.Cluster)
		if !s.register(c) {
			s.stats.rejectedConnections.Add(1)
			s.warn("Redis connection limit reached: raise --redis-connections-max or the open file limit (ulimit -n)")
			_, _ = c.socket.Write([]byte("-ERR max number of clients reached\r\n")) // it is closed either way
			c.cancel()
			c.socket.Close()
			continue
		}
		s.stats.connections.Add(1)
		s.serving.Go(func() {
			defer s.unregister(c)
			c.run()
		})
	}
}

func (s *Server) register(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.conns) >= s.cfg.ConnectionsMax {
		return false
	}
	s.lastID++
	c.id, c.events, s.conns[s.lastID] = s.lastID, s.events.Open(s.lastID, peer{c}), c
	return true
}

func (s *Server) unregister(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c.id)
}

// connections returns the open connections, the oldest first.
func (s *Server) connections() []*conn {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.conns))
	s.mu.Unlock()
	slices.SortFunc(all, func(a, b *conn) int { return cmp.Compare(a.id, b.id) })
	return slices.DeleteFunc(all, func(c *conn) bool { return c.ctx.Err() != nil })
}

// sweep is the goroutine that closes the connections of users who have lost access, and unused clients. A connection
// that only listens would not notice otherwise.
func (s *Server) sweep() {
	for s.sleep(sweepInterval) {
		for _, c := range s.connections() {
			if login := c.view().login; login != nil {
				if _, err := login.Principal(s.ctx); isRefusal(err) {
					c.cancel()
				}
			}
		}
		s.clients.closeIdle(clientIdleMax)
	}
}

// sleep reports whether the server still runs after d.
func (s *Server) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-s.ctx.Done():
		return false
	}
}

// warn logs what clients can cause at will, at a limited rate.
func (s *Server) warn(message string, args ...any) {
	s.warnings.Do(func() { s.cfg.Logger.Warn(message, args...) })
}
