package server

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/raftfsm/wal"
	"github.com/ostraka-db/ostraka/server/internal/identity"
)

// ErrConfig is wrapped by every complaint about a Config; the message names the field.
var ErrConfig = identity.ErrInvalid

// Config is everything a node needs to know. Zero values take the defaults named at the fields.
type Config struct {
	// ID names the node for ever, inside its cluster and in its data directory: 1..64 letters, digits, '.', '_' or '-'.
	ID string
	// DataDir holds all that the node must not forget. It is locked while the node runs.
	DataDir string
	// Listen is the host:port of the gRPC port. Port 0 takes a free one.
	Listen string
	// Advertise is where others reach this node. Default: the address given to bootstrap, until Listen
	// changes, and then Listen, which must name a host.
	Advertise string
	// Peers are addresses of other nodes. They are needed with BootstrapExpect, and when all addresses of a cluster
	// have changed since this node last ran.
	Peers []string
	// BootstrapExpect makes a blank node form a cluster with its Peers, once all of them answer, are blank, and have
	// the same value. It is the least number of nodes, this one included. 0: wait for a bootstrap. A member ignores it.
	BootstrapExpect int
	// Join are addresses of nodes of a running cluster. A blank node asks them to add it, until it is a member. For a
	// member they count as Peers.
	Join []string
	// RejoinIfRemoved makes a node that starts after its removal from the cluster delete its data and Join again. If it
	// learns of the removal only then, Run fails, and the next start does that.
	RejoinIfRemoved bool
	// Zone is the node's failure domain; a shard's replicas are spread over zones. Empty: the zone that the cluster has
	// recorded for the node, if any.
	Zone string
	// HTTPListen is the host:port of the console, metrics, health and, with PProf, profiles; empty: none.
	HTTPListen string
	PProf      bool
	// ConsoleHosts are names under which browsers may open the console, besides those in the node's addresses.
	ConsoleHosts []string
	// TLS secures both ports, and the connections to other nodes.
	TLS TLSConfig
	// FrontEnd describes the Redis ports, if the process has any.
	FrontEnd FrontEndConfig

	// AuditLog is the file that logins, refusals and administrative changes are appended to, or AuditToStdout; empty:
	// none. It is not in FS.
	AuditLog string

	// Sync says when a write counts as durable: SyncAlways (the default) or SyncInterval.
	Sync string

	// WatchHistoryBytes bounds the recent changes that each replica keeps for watches. See raftfsm.Config.HistoryBytes.
	WatchHistoryBytes int

	// LeaseReads lets leaders answer lease reads without a round trip. In return, followers do not vote for
	// Timing.Election after each message from their leader. See raftfsm.Config.LeaseReads.
	LeaseReads bool

	// ClockStepMax is the longest outage that counts against TTLs without an operator. Default 7 days, at least 10 s.
	ClockStepMax time.Duration

	Timing    raftfsm.Timing
	Snapshots raftfsm.SnapshotConfig
	Proposer  raftfsm.ProposerConfig
	Verify    raftfsm.VerifyConfig
	Reaping   raftfsm.ReapConfig
	Limits    Limits
	// MaxMemory bounds the bytes that all replicas here take; 0 means no limit. At the limit, every shard with a voter
	// here refuses writes that need more, until use is down to 95 %. The process needs a quarter on top, and at least
	// 256 MiB; the budgets of buffers and scripts are shares of that. See also Node.LimitHeap.
	MaxMemory int64
	// DrainTimeout bounds handing leaderships over and ending running calls at shutdown. Default 15 s.
	DrainTimeout time.Duration

	Logger *slog.Logger
	// Fatal is told what the node can't survive: a failed or hung disk, a log it can't read. It should end the
	// process; the default logs and exits with status 1.
	Fatal func(error)

	// The rest is injected by tests and simulation, which run whole clusters in one process and in virtual time. The
	// defaults are the system's.
	Clock raftfsm.Clock
	FS    disk.FS
	// Memory, where set, holds logs, terms and votes instead of files. Nothing locks the data directory then.
	Memory *storage.Memory
	// SegmentBytes is the size of the log's files. With small ones a new node starts faster: it makes three.
	SegmentBytes int64
	// stallMax replaces diskStallMax in tests whose disk is kept busy by builds.
	stallMax time.Duration
	// descriptors is the open file limit; 0: the process's.
	descriptors int
	Dial        func(ctx context.Context, address string) (net.Conn, error)
	// Bind opens each of the ports.
	Bind func(address string) (net.Listener, error)
}

// maxMemoryLeast is the lowest memory limit: stores that hold nearly nothing take a few pages each.
const maxMemoryLeast = 16 << 20

// What Config.Sync may be.
const (
	// SyncAlways: nothing is acknowledged before it was synced on a majority.
	SyncAlways = "always"
	// SyncInterval: an acknowledged write has reached the kernels of a majority, and is synced within 100 ms. A killed
	// process loses nothing. A machine that crashes can lose that window, and its replicas can't vote until they catch
	// up.
	SyncInterval = "interval"
)

// syncModes are the write-ahead log's.
var syncModes = map[string]wal.SyncMode{SyncAlways: wal.SyncAlways, SyncInterval: wal.SyncInterval}

// CheckNodeID returns an error that says what a node id may be, if id is not one.
func CheckNodeID(id string) error { return identity.CheckNodeID(id) }

// withDefaults validates the configuration once and fills in what was left out.
func (c Config) withDefaults() (Config, error) {
	if err := CheckNodeID(c.ID); err != nil {
		return c, err
	}
	if c.DataDir == "" {
		return c, fmt.Errorf("%w: data-dir is required", ErrConfig)
	}
	if err := identity.CheckAddress("listen", c.Listen); err != nil {
		return c, err
	}
	if c.Advertise != "" {
		if err := identity.CheckReachable("advertise", c.Advertise); err != nil {
			return c, err
		}
	} else if host, _, _ := net.SplitHostPort(c.Listen); identity.IsWildcard(host) {
		return c, fmt.Errorf("%w: listen %q is a wildcard address: set --advertise to the host:port that others reach",
			ErrConfig, c.Listen)
	}
	for _, p := range c.Peers {
		if err := identity.CheckReachable("peers", p); err != nil {
			return c, err
		}
	}
	if c.BootstrapExpect > 1 && len(c.Peers) == 0 {
		return c, fmt.Errorf("%w: bootstrap-expect %d needs --peers with the addresses of the other nodes", ErrConfig,
			c.BootstrapExpect)
	}
	if c.RejoinIfRemoved && len(c.Join) == 0 {
		return c, fmt.Errorf("%w: rejoin-if-removed needs --join", ErrConfig)
	}
	for _, p := range c.Join {
		if err := identity.CheckReachable("join", p); err != nil {
			return c, err
		}
	}
	if err := identity.CheckZone(c.Zone); err != nil {
		return c, err
	}
	if c.HTTPListen != "" {
		if err := identity.CheckAddress("http-listen", c.HTTPListen); err != nil {
			return c, err
		}
	}
	if c.Sync == "" {
		c.Sync = SyncAlways
	}
	if _, ok := syncModes[c.Sync]; !ok {
		return c, fmt.Errorf("%w: sync %q: want %s or %s", ErrConfig, c.Sync, SyncAlways, SyncInterval)
	}
	if c.MaxMemory != 0 && c.MaxMemory < maxMemoryLeast {
		return c, fmt.Errorf("%w: max-memory is %d bytes: want at least %d, or 0 for no limit", ErrConfig, c.MaxMemory,
			maxMemoryLeast)
	}
	if err := c.checkNumbers(); err != nil {
		return c, err
	}
	if c.FrontEnd.hasRedisPort() {
		c.FrontEnd.ConnectionsMax = cmp.Or(c.FrontEnd.ConnectionsMax, DefaultRedisConnectionsMax)
	}
	if err := c.checkDescriptors(); err != nil {
		return c, err
	}
	limits, err := c.Limits.withDefaults()
	if err != nil {
		return c, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	c.Limits = limits
	if c.DrainTimeout == 0 {
		c.DrainTimeout = 15 * time.Second
	}
	if c.Timing.Election == 0 {
		c.Timing.Election = time.Second
	}
	if c.Timing.Election < electionLeast || c.Timing.Election > electionMost {
		return c, fmt.Errorf("%w: election-timeout is %s: want %s to %s, or 0 for the default", ErrConfig,
			c.Timing.Election, electionLeast, electionMost)
	}
	if c.ClockStepMax != 0 && c.ClockStepMax < 10*time.Second { // ordinary elections must not wait for an operator
		return c, fmt.Errorf("%w: clock-step-max is %s: want at least 10s, or 0 for the default", ErrConfig,
			c.ClockStepMax)
	}
	if c.LeaseReads && c.Timing.Election > promiseMax {
		return c, fmt.Errorf("%w: election-timeout %s is above %s, the maximum with lease-reads", ErrConfig,
			c.Timing.Election, promiseMax)
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	c.Logger = c.Logger.With("node", c.ID)
	if c.Fatal == nil {
		logger := c.Logger
		c.Fatal = func(err error) {
			logger.Error("fatal error", "error", err)
			os.Exit(1)
		}
	}
	if c.Clock == nil {
		c.Clock = raftfsm.NewSystemClock()
	}
	if c.FS == nil {
		c.FS = disk.OS{}
	}
	if c.Bind == nil {
		c.Bind = func(address string) (net.Listener, error) { return net.Listen("tcp", address) }
	}
	if c.Dial == nil {
		var d net.Dialer
		c.Dial = func(ctx context.Context, address string) (net.Conn,
			error) {
			return d.DialContext(ctx, "tcp", address)
		}
	}
	return c, nil
}

// checkNumbers refuses now what would otherwise fail only when the node joins a cluster, or never.
func (c *Config) checkNumbers() error {
	return cmp.Or(
		notNegative("drain-timeout", c.DrainTimeout),
		notNegative("bootstrap-expect", c.BootstrapExpect),
		inRange("verify-share", c.Verify.Share, 1, 100),
		inRange("expiry-share", c.Reaping.Share, 1, 100),
		inRange("Timing.LeaderLease", c.Timing.LeaderLease, 5*time.Millisecond,
			cmp.Or(max(c.Timing.Election, 0), time.Second)),
		inRange("Timing.Commit", c.Timing.Commit, time.Millisecond, time.Hour),
		inRange("SegmentBytes", c.SegmentBytes, 4<<10, 2<<30),
		inRange("snapshot-log-bytes", c.Snapshots.LogBytes, 1, math.MaxInt64),
		inRange("snapshot-trailing-entries", c.Snapshots.TrailingEntries, 1, math.MaxInt64),
		inRange("Snapshots.BytesPerSecond", c.Snapshots.BytesPerSecond, 256<<10, math.MaxInt),
		notNegative("Snapshots.Parallel", c.Snapshots.Parallel),
		notNegative("Snapshots.CheckEvery", c.Snapshots.CheckEvery),
		notNegative("Proposer.QueueOpsMax", c.Proposer.QueueOpsMax),
		notNegative("Proposer.QueueBytesMax", c.Proposer.QueueBytesMax),
		notNegative("Proposer.EntryBytesMax", c.Proposer.EntryBytesMax),
		notNegative("Proposer.EntryOpsMax", c.Proposer.EntryOpsMax),
		notNegative("Proposer.InFlightMax", c.Proposer.InFlightMax),
		notNegative("Proposer.EnqueueTimeout", c.Proposer.EnqueueTimeout),
		inRange("Verify.ShareAsked", c.Verify.ShareAsked, 1, 100),
		notNegative("Verify.PassEvery", c.Verify.PassEvery),
		notNegative("Verify.KeysMax", c.Verify.KeysMax),
		notNegative("Verify.BytesMax", c.Verify.BytesMax),
		notNegative("Verify.SlotsMax", c.Verify.SlotsMax),
		notNegative("Reaping.Every", c.Reaping.Every),
		notNegative("Reaping.KeysMax", c.Reaping.KeysMax),
	)
}

type number interface{ ~int | ~int64 | ~uint64 }

// inRange accepts [least, most], and 0 for the default.
func inRange[N number](name string, got, least, most N) error {
	if got != 0 && (got < least || got > most) {
		return fmt.Errorf("%w: %s is %v: want %v to %v, or 0 for the default", ErrConfig, name, got, least, most)
	}
	return nil
}

func notNegative[N number](name string, got N) error {
	if got < 0 {
		return fmt.Errorf("%w: %s is %v: want a positive value, or 0 for the default", ErrConfig, name, got)
	}
	return nil
}

// Below electionLeast no election ever completes, and above electionMost none does before clients give up.
const (
	electionLeast = 20 * time.Millisecond
	electionMost  = time.Minute
)

// promiseMax is the longest that a lease may delay a vote: a request for a vote times out after two seconds.
const promiseMax = 1500 * time.Millisecond

// promise is how long replicas here do not vote after each message from their leader; 0 without lease reads.
func (c *Config) promise() time.Duration {
	if !c.LeaseReads {
		return 0
	}
	return c.Timing.Election
}
