package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server/internal/admin"
	"github.com/ostraka-db/ostraka/server/internal/audit"
	"github.com/ostraka-db/ostraka/server/internal/connlimit"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/forward"
	"github.com/ostraka-db/ostraka/server/internal/jobs"
	"github.com/ostraka-db/ostraka/server/internal/kvgrpc"
	"github.com/ostraka-db/ostraka/server/internal/password"
	"github.com/ostraka-db/ostraka/server/internal/recovery"
	"github.com/ostraka-db/ostraka/server/internal/tlsconn"
	"github.com/ostraka-db/ostraka/shard"
)

// FormatLevel is the highest format level that this build reads and writes.
const FormatLevel = raftfsm.FormatLevel

// Node is one node of a cluster, or a blank one that waits to become one. While Run runs its methods may be called
// from any goroutine.
type Node struct {
	cfg     Config
	control *control.Node
	jobs    *jobs.Service
	health  *healthService
	metrics *metrics
	// passwords checks logins and hashes new passwords.
	passwords *password.Verifier
	// audit is set by Run; nil if there is no audit log.
	audit *audit.Log
	tls   nodeTLS
	// exposed is set once the node listens beyond loopback.
	exposed atomic.Bool
	// listener is that of the gRPC port. Set by serve.
	listener *connlimit.Listener
	// access is set by serve.
	access *access
	// redisClusterAddress is set before Run, if at all.
	redisClusterAddress string
	// dialSelf connects to the gRPC server in memory. Set by newRouter.
	dialSelf func(context.Context) (net.Conn, error)
	// kv and admin are set by newGRPCServer.
	kv    *kvgrpc.Service
	admin *admin.Service
	// background joins the goroutines that serve.
	background sync.WaitGroup

	supervision supervision
}

// New checks the configuration and reads the certificates. Run opens everything else.
func New(cfg Config) (*Node, error) {
	full, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: full, health: newHealthService()}
	n.supervision.started, n.supervision.restart = make(chan struct{}), make(chan struct{})
	n.control = control.New(n.controlConfig())
	n.passwords = password.NewVerifier(password.Config{})
	n.jobs = jobs.New(n.control, full.Logger)
	n.metrics = newMetrics(n, n.control.ReplicaStatuses)
	if err := n.setUpTLS(); err != nil {
		return nil, err
	}
	return n, nil
}

func (n *Node) controlConfig() control.Config {
	c := &n.cfg
	return control.Config{
		ID: shard.NodeID(c.ID), Listen: c.Listen, Advertise: c.Advertise, Zone: c.Zone, Peers: c.Peers, Join: c.Join,
		Expect: c.BootstrapExpect, Promise: c.promise(), Dial: c.Dial, DialNode: n.dialNode,
		DialOptions: nodeDialOptions(c.ID), Logger: c.Logger, Fatal: c.Fatal,
		Storage: storage.Config{Dir: c.DataDir, FS: c.FS, Memory: c.Memory, SegmentBytes: c.SegmentBytes,
			StallMax: c.stallMax, Sync: syncModes[c.Sync]},
		Host: raftfsm.Config{Clock: c.Clock, HistoryBytes: c.WatchHistoryBytes, Timing: c.Timing, Proposer: c.Proposer,
			Snapshots: c.Snapshots, Verify: c.Verify, Reaping: c.Reaping, MaxMemory: c.MaxMemory,
			LeaseReads: c.LeaseReads, ClockStepMax: c.ClockStepMax, ScriptBytesMax: budgetsFor(c.MaxMemory).script,
			OnMove: func(r raftfsm.MoveResult, fenced time.Duration) { n.metrics.moveEnded(r, fenced) }},
		OnResize:    n.reserveDescriptors,
		OnRemoved:   n.onRemoved,
		OnReadiness: n.onReadiness,
	}
}

// Run opens the data directory and serves until ctx ends. Then it transfers its leaderships, lets running calls finish,
// and returns nil. Every goroutine that it started has ended by then.
func (n *Node) Run(ctx context.Context) error {
	if n.cfg.FrontEnd.hasRedisPort() {
		return n.runWithRedis(ctx)
	}
	return n.run(ctx)
}

func (n *Node) run(ctx context.Context) (failed error) {
	if err := disk.MkdirAll(n.cfg.FS, n.cfg.DataDir); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if n.cfg.Memory == nil {
		lock, err := disk.Lock(filepath.Join(n.cfg.DataDir, "lock"))
		if err != nil {
			return fmt.Errorf("data directory %s: %w", n.cfg.DataDir, err)
		}
		defer func() { failed = errors.Join(failed, lock.Unlock()) }()
	}
	if err := recovery.CheckFinished(n.cfg.FS, n.cfg.DataDir); err != nil {
		return err
	}
	var err error
	if n.audit, err = n.cfg.openAudit(); err != nil {
		return err
	}
	defer func() { failed = errors.Join(failed, n.audit.Close()) }()
	if err := n.resetIfRemoved(); err != nil {
		return err
	}
	if err := n.control.Open(ctx); err != nil {
		return err
	}
	n.supervision.resuming.Store(n.cfg.RejoinIfRemoved && n.control.ClusterID() != "")
	defer n.background.Wait()
	defer func() { failed = errors.Join(failed, n.control.Close()) }()
	return n.serve(ctx)
}

// serve listens, starts the node's replicas, waits for ctx, and drains.
func (n *Node) serve(ctx context.Context) error {
	listener, err := n.bind(n.cfg.Listen)
	if err != nil {
		return explainListen("listen", err)
	}
	if err := n.control.Listening(listener.Addr()); err != nil {
		return errors.Join(err, listener.Close())
	}
	n.metrics.watchTransport(n.control.PeerStats)
	n.listener = n.limitGRPC(listener)
	n.access = n.newAccess()

	router, self := n.newRouter()
	defer router.Close()
	grpcServer := n.newGRPCServer(router)
	// However this ends, by a panic too: Run waits for who serves, and would keep a panic to itself for ever.
	defer grpcServer.Stop()
	stopHTTP, err := n.startHTTP()
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	defer stopHTTP()
	served := make(chan error, 1)
	n.background.Go(func() { served <- grpcServer.Serve(withResponseBudget(n.listener)) })
	self = tlsconn.InProcess(withResponseBudget(self))
	n.background.Go(func() { _ = grpcServer.Serve(self) }) // it fails only if the server has stopped
	address, _ := n.Address(n.NodeID())
	n.cfg.Logger.Info("listening", "address", address, "incarnation", n.Incarnation())

	if err := n.control.Start(); err != nil {
		grpcServer.Stop()
		return errors.Join(err, n.control.StopReplicas())
	}
	close(n.supervision.started)
	jobsCtx, stopJobs := context.WithCancel(ctx)
	defer stopJobs()
	n.background.Go(func() { n.jobs.Run(jobsCtx) })
	n.background.Go(func() { n.followCertificates(jobsCtx) })
	select {
	case <-ctx.Done():
	case <-n.supervision.restart:
		n.drain(grpcServer)
		return errors.Join(errRemovedWhileDown, n.control.StopReplicas())
	case err := <-served:
		return errors.Join(fmt.Errorf("serving: %w", err), n.control.StopReplicas())
	}
	n.drain(grpcServer)
	return n.control.StopReplicas()
}

// explainListen says what to do about an address that can't be listened on.
func explainListen(flag string, err error) error {
	return fmt.Errorf("%w: choose another --%s, or stop the process that uses the address", err, flag)
}

// operations implements admin.Operations.
type operations struct {
	*control.Node
	*jobs.Service
}

// newGRPCServer registers every service.
func (n *Node) newGRPCServer(router *forward.Router) *grpc.Server {
	s := n.access.newServer(append(serverOptions(n, n.metrics, n.cfg.Logger), grpc.Creds(n.tls.Credentials()))...)
	kv := newKVService(n, execConfig(n, n.background.Go), router, n.metrics, n.cfg.Logger, n.background.Go)
	n.kv = kv
	ostrakapb.RegisterKVServer(s, kv)
	ostrakapb.RegisterCommandsServer(s, kv.Commands())
	ostrakapb.RegisterRepliesServer(s, kv.Replies())
	ostrakapb.RegisterTransactionsServer(s, kv.Transactions())
	ostrakapb.RegisterBackupServer(s, kv.Backup())
	settings := admin.Settings{Build: buildVersion(), Sync: n.cfg.Sync, Limits: n.cfg.Limits.store(),
		DescribeTLS: n.describeTLS, RedisClusterAddress: n.redisClusterAddress}
	settings.Requests, settings.Resources = kv.RequestCounts, n.resources
	n.admin = admin.New(n.control, operations{n.control, n.jobs}, settings)
	n.admin.Register(s)
	ostrakapb.RegisterAuthServer(s, n.newUsersService(n.admin))
	n.control.Register(s)
	n.health.register(s)
	reflection.Register(s)
	return s.Server
}

// startHTTP serves the console, metrics and health where asked; the function it returns ends that.
func (n *Node) startHTTP() (func(), error) {
	if n.cfg.HTTPListen == "" {
		return func() {}, nil
	}
	listener, err := n.bind(n.cfg.HTTPListen)
	if err != nil {
		return nil, explainListen("http-listen", err)
	}
	s := newHTTPServer(n.withConsole(newHTTPHandler(n.health, n.metrics, n.cfg.PProf, n.access.requireHTTP)))
	listener = n.tls.HTTP(s, limitHTTP(s, listener, n.cfg.budget(nil).HTTP))
	n.background.Go(func() {
		if err := s.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			n.cfg.Logger.Error("HTTP server failed", "error", err)
		}
	})
	return func() { s.Close() }, nil
}

// drain transfers leaderships and lets running calls finish, both within DrainTimeout. Once this node leads nothing, no
// call needs the Raft streams, which would otherwise keep a graceful stop waiting for ever.
func (n *Node) drain(s *grpc.Server) {
	n.cfg.Logger.Info("draining")
	ctx, cancel := context.WithTimeout(context.Background(), n.cfg.DrainTimeout)
	defer cancel()
	n.control.Drain(ctx)
	n.health.shutdown()
	n.kv.Drain()
	n.tls.Stop()
	stopped := make(chan struct{})
	n.background.Go(func() { s.GracefulStop(); close(stopped) })
	if err := n.control.ClosePeers(); err != nil {
		n.cfg.Logger.Warn("closing the raft streams", "error", err)
	}
	select {
	case <-stopped:
	case <-ctx.Done():
		n.cfg.Logger.Warn("drain timeout reached: cancelling the remaining calls")
	}
	s.Stop()
}
