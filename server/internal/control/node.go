// Package control makes a node a member of a cluster and keeps it one.
//
// It owns the node's identity, its transport and the host of its replicas, serves what nodes call on each other, and
// carries out the operations that change the cluster. It knows nothing of keys, clients or listeners.
//
//	blank ──pass 1──► adopting ──pass 2──► member ──► removed
//	  └──────────── added, or rejoin ─────────┘
//
// A blank node belongs to no cluster. An adopting node has the bootstrap plan and its replicas' first configurations on
// disk; it runs no Raft, even after a restart, so an interrupted bootstrap can be repeated. Membership is durable
// before the first replica starts. From then on only the founder of a new shard is bootstrapped, and once: a replica
// that lost its data must not vote under its old ID.
//
// A Node has up to five goroutines, which Close joins: keepBook saves addresses, discover finds peers, formCluster
// bootstraps without a command, followMeta reports readiness, and keepReplicas starts and wipes replicas.
// forward.go is the one way to the meta leader.
//
// Start reading at node.go, then bootstrap.go.
package control

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Config is what a Node needs. The caller has validated it and filled in the defaults.
type Config struct {
	ID shard.NodeID
	// Listen, Advertise, Zone, Peers and Join are as in server.Config.
	Listen, Advertise, Zone string
	Peers, Join             []string
	// Expect is server.Config.BootstrapExpect.
	Expect int
	// Promise is transport.Config.Promise.
	Promise time.Duration
	// Storage and Host are templates: the Node adds its ID, Logger, Fatal and what depends on its cluster.
	Storage storage.Config
	Host    raftfsm.Config

	// Dial and DialNode are as in transport.Config. DialNode is given no node where any will do.
	Dial     func(ctx context.Context, address string) (net.Conn, error)
	DialNode func(ctx context.Context, node shard.NodeID, address string) (net.Conn, error)
	// DialOptions are added to every connection to a node.
	DialOptions []grpc.DialOption

	Logger *slog.Logger
	Fatal  func(error)

	// OnResize is called with the cluster's map before the node's replicas start, and whenever the number of its
	// replicas or peers has changed.
	OnResize func(*shard.Map)
	// OnRemoved is called once the node knows that it was removed from its cluster. It must not block.
	OnRemoved func()
	// OnReadiness is told whether the node should get traffic, and what is wrong. It must not block.
	OnReadiness func(ready bool, problem string)
}

// Node is a node's membership in a cluster. One goroutine calls, in this order, Open, Listening, Register, Start,
// Drain, ClosePeers, StopReplicas and Close. After Listening, any goroutine may call the other methods.
type Node struct {
	cfg       Config
	identity  *identity.Store
	transport *transport.Transport
	book      *addressBook
	// bookChanged holds a token while the address book has unsaved changes.
	bookChanged chan struct{}
	// nodeAdded holds a token when the map has a node or an address that discover has not greeted.
	nodeAdded chan struct{}
	// stranger is the last node of this cluster that was met and is not in the address book; nil: none.
	stranger atomic.Pointer[ostrakapb.Handshake]
	// configured is Advertise, or else Listen with the port that was bound.
	configured string
	// bound is the IP and port that the node listens on; empty before Listening.
	bound string
	// membership is set once the node belongs to a cluster and its replicas run.
	membership atomic.Pointer[membership]

	// adoption serializes changes of the node's phase and of the replicas that it holds.
	adoption chanMutex
	// closed means that no replica is started or removed any more. Guarded by adoption.
	closed bool

	// blanks are members of the cluster that were found without their data.
	blanks blankNodes
	// greetedByMember is when this node was last greeted by a member of a cluster that it is not in.
	greetedByMember atomic.Pointer[time.Time]
	// duplicate is the address of another process that the cluster takes for this node; nil: there is none.
	duplicate atomic.Pointer[string]
	// These limit messages that would be repeated at every attempt.
	duplicateLog, joinLog, delayLog rate.Sometimes

	// reporting is held while readiness is reported, so that "ready" can't overtake "shutting down".
	reporting sync.Mutex
	draining  atomic.Bool
	// superseded means that the node has rejoined with an empty data directory since this one was in use.
	superseded atomic.Bool
	// removed means that the node was removed from its cluster.
	removed atomic.Bool

	// ctx ends the node's goroutines, and background joins them.
	ctx        context.Context
	cancel     context.CancelFunc
	background sync.WaitGroup
}

// chanMutex is a mutex that may be held while the disk or a peer is waited for. Under testing/synctest, time does not
// pass while a goroutine waits for a sync.Mutex.
type chanMutex chan struct{}

func (m chanMutex) Lock()   { m <- struct{}{} }
func (m chanMutex) Unlock() { <-m }

// logInterval is the least time between repetitions of a message.
const logInterval = 10 * time.Second

// New opens nothing.
func New(cfg Config) *Node {
	return &Node{cfg: cfg, configured: cmp.Or(cfg.Advertise, cfg.Listen), bookChanged: make(chan struct{}, 1),
		adoption:  make(chanMutex, 1),
		nodeAdded: make(chan struct{}, 1), duplicateLog: rate.Sometimes{Interval: logInterval},
		joinLog: rate.Sometimes{Interval: logInterval}, delayLog: rate.Sometimes{Interval: logInterval}}
}

// Open loads node.json and counts this start. If it succeeds, Close must be called.
func (n *Node) Open(ctx context.Context) (err error) {
	if n.identity, err = identity.Open(n.cfg.Storage.FS, n.cfg.Storage.Dir, n.cfg.ID); err != nil {
		return err
	}
	if err := n.refuseDuplicate(ctx); err != nil {
		return err
	}
	err = n.identity.Update(func(id *identity.Record) error {
		id.Incarnation++
		id.PromisedMillis = max(id.PromisedMillis, n.cfg.Promise.Milliseconds())
		return nil
	})
	if err != nil {
		return err
	}
	n.book = newAddressBook(n.NodeID(), n.identity.Load().Book, func() { wake(n.bookChanged) })
	n.ctx, n.cancel = context.WithCancel(context.WithoutCancel(ctx)) // the node drains after ctx has ended
	n.background.Go(n.keepBook)
	return nil
}

// Listening tells the node which address it has bound, and prepares its connections to peers.
func (n *Node) Listening(bound net.Addr) (err error) {
	if err := n.setAddress(bound); err != nil {
		return err
	}
	n.transport, err = n.newTransport()
	return err
}

func (n *Node) newTransport() (*transport.Transport, error) {
	return transport.New(transport.Config{
		Self:        n.NodeID(),
		ClusterID:   n.ClusterID,
		Address:     n.advertisedAddress,
		Incarnation: n.Incarnation,
		Resolve:     n.book.address,
		Known:       n.book.isMember,
		Outlived:    n.outlived,
		Vet:         n.refuseStale,

		HeartbeatEvery:  n.cfg.Host.Timing.HeartbeatEvery(),
		HeartbeatGather: n.cfg.Host.Timing.HeartbeatGather(),

		Learned: func(hs *ostrakapb.Handshake) {
			n.book.learn(shard.NodeID(hs.GetNodeId()), hs.GetAddress(), hs.GetIncarnation())
		},
		Confirmer: func(items []transport.ConfirmItem) []bool {
			if m := n.membership.Load(); m != nil {
				return m.host.AnswerConfirm(items)
			}
			return make([]bool, len(items))
		},
		Dial:          n.cfg.Dial,
		DialNode:      n.cfg.DialNode,
		DialOptions:   n.cfg.DialOptions,
		AppendTimeout: appendTimeout,
		Promise:       n.cfg.Promise,
		Withhold:      time.Duration(n.identity.Load().PromisedMillis) * time.Millisecond,
		Logger:        n.cfg.Logger,
	})
}

// Register adds the services that nodes call on each other.
func (n *Node) Register(s grpc.ServiceRegistrar) {
	ostrakapb.RegisterRaftServer(s, &raftService{Transport: n.transport, node: n})
	ostrakapb.RegisterMembersServer(s, &membersService{node: n})
	ostrakapb.RegisterMovesServer(s, &movesService{members: &membersService{node: n}})
}

// Start starts the node's replicas, if it is a member of a cluster, and the search for its peers.
func (n *Node) Start() error {
	if err := n.resume(); err != nil {
		return err
	}
	n.background.Go(n.discover)
	if n.cfg.Expect > 0 {
		n.background.Go(n.formCluster)
	}
	return nil
}

// resume continues in the phase that node.json records. An adopting node stays so: only a bootstrap can tell whether
// all other nodes have the plan too.
func (n *Node) resume() error {
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if n.membership.Load() != nil { // a bootstrap was faster: calls are taken already
		return nil
	}
	id := n.identity.Load()
	n.reportReadiness(false, reqerr.NoMap(n).Error())
	switch id.Phase {
	case identity.Blank:
		message := reqerr.ErrNotBootstrapped.Error()
		if n.cfg.Expect > 0 || len(n.cfg.Join) > 0 {
			message = "this node belongs to no cluster yet, and is contacting its peers"
		}
		n.cfg.Logger.Info(message, "id", n.cfg.ID, "address", n.advertisedAddress())
		return nil
	case identity.Adopting:
		n.cfg.Logger.Warn(reqerr.ErrBootstrapUnfinished.Error(), "cluster", id.ClusterID)
		return n.meetPlanned(id.Plan())
	case identity.Removed:
		n.refuseService()
	}
	return n.join(id.Plan())
}

// Drain makes the node not ready and transfers its leaderships, for as long as ctx allows.
func (n *Node) Drain(ctx context.Context) {
	n.draining.Store(true)
	n.reportReadiness(false, "")
	if m := n.membership.Load(); m != nil {
		if err := m.host.HandOver(ctx); err != nil {
			n.cfg.Logger.Warn("could not transfer every leadership", "error", err)
		}
	}
}

// ClosePeers closes the Raft streams, which never end by themselves. It may be repeated.
func (n *Node) ClosePeers() error {
	if n.transport == nil {
		return nil
	}
	return n.transport.Close()
}

// StopReplicas stops every replica and closes the storage. It does not hold adoption while it waits for the host's
// jobs, because one of them may be about to fence a replica.
func (n *Node) StopReplicas() error {
	n.adoption.Lock()
	n.closed = true
	m := n.membership.Load()
	n.adoption.Unlock()
	if m == nil {
		return nil
	}
	return m.close()
}

// Close ends the node's goroutines and saves its address book.
func (n *Node) Close() error {
	err := n.ClosePeers()
	n.cancel()
	n.background.Wait()
	return err
}
