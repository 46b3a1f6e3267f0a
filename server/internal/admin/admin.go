// Package admin serves the gRPC Admin and Cluster services: it reports the cluster's map, status and usage.
//
// A report on the whole cluster is merged from each node's own part. Unlike KV, the service answers on blank and
// draining nodes too. Methods that change the cluster are passed to packages control and jobs.
package admin

import (
	"context"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Node is what the service reports on. Any goroutine may call it.
type Node interface {
	control.Peers
	reqerr.Phase
	// Map and Host are nil while the node is blank or starting.
	Map() *shard.Map
	Host() *raftfsm.Host
	// State is nil until the node has learned one.
	State() *raftfsm.ClusterState
	Draining() bool
	Superseded() bool
	Removed() bool
	Incarnation() uint64
	FormatLevel() uint32
	Eviction() raftfsm.Eviction
	MetaLeader() shard.NodeID
	Address(shard.NodeID) (string, bool)
	Replaced(shard.ID, shard.ReplicaID) bool
	ReplicaStatuses() []raftfsm.Status
	LeaderHints() []*ostrakapb.LeaderHint
}

// Operations are the methods of the service that change or check the cluster. *control.Node implements the first
// group, and *jobs.Service the second.
type Operations interface {
	Bootstrap(context.Context, *ostrakapb.BootstrapRequest) (*ostrakapb.BootstrapResponse, error)
	Replace(context.Context, *ostrakapb.ReplaceRequest) (*ostrakapb.ReplaceResponse, error)
	Verify(context.Context, *ostrakapb.VerifyRequest) (*ostrakapb.VerifyResponse, error)
	Upgrade(context.Context, *ostrakapb.UpgradeRequest) (*ostrakapb.UpgradeResponse, error)
	Configure(context.Context, *ostrakapb.ConfigureRequest) (*ostrakapb.ConfigureResponse, error)

	Change(context.Context, *ostrakapb.ChangeRequest) (*ostrakapb.ChangeResponse, error)
	Jobs(context.Context, *ostrakapb.JobsRequest) (*ostrakapb.JobsResponse, error)
	CancelJob(context.Context, *ostrakapb.CancelJobRequest) (*ostrakapb.CancelJobResponse, error)
	SetBalancing(context.Context, *ostrakapb.SetBalancingRequest) (*ostrakapb.SetBalancingResponse, error)
	Observe(context.Context, *ostrakapb.ObserveRequest) (*ostrakapb.ObserveResponse, error)
	SwapRestore(context.Context, *ostrakapb.SwapRestoreRequest) (*ostrakapb.SwapRestoreResponse, error)
	AddToStatus(context.Context, *raftfsm.ClusterState, *ostrakapb.StatusResponse)
}

// Settings are the parts of a node's configuration that it reports.
type Settings struct {
	// RedisClusterAddress is empty if the node has no Redis Cluster port.
	RedisClusterAddress string
	// DescribeTLS fills in how the node listens. It may be nil.
	DescribeTLS func(*ostrakapb.NodeStatus)

	Build, Sync string
	Limits      store.Limits
	// Resources describes the node's machine. It may be nil.
	Resources func() *ostrakapb.NodeResources
	// Requests returns the node's counts of requests. It may be nil.
	Requests func() *ostrakapb.RequestCounts
}

// unimplemented is embedded one level deeper than Operations, whose methods therefore take precedence.
type unimplemented struct {
	ostrakapb.UnimplementedAdminServer
	ostrakapb.UnimplementedClusterServer
}

// Service implements ostrakapb.AdminServer and ostrakapb.ClusterServer.
type Service struct {
	unimplemented
	Operations
	node     Node
	settings Settings
}

// New returns the service of a node.
func New(node Node, operations Operations, settings Settings) *Service {
	return &Service{Operations: operations, node: node, settings: settings}
}

// Register adds both services to a server.
func (s *Service) Register(server grpc.ServiceRegistrar) {
	ostrakapb.RegisterAdminServer(server, s)
	ostrakapb.RegisterClusterServer(server, s)
}

// Map implements ostrakapb.AdminServer.
func (s *Service) Map(ctx context.Context, r *ostrakapb.MapRequest) (*ostrakapb.MapResponse, error) {
	m := s.node.Map()
	if m == nil {
		return nil, reqerr.NoMap(s.node)
	}
	delayNewShards(ctx, m, shard.Epoch(r.GetKnownEpoch()))
	answer := &ostrakapb.MapResponse{
		ClusterId: s.node.ClusterID(), FormatLevel: s.node.FormatLevel(), Leaders: s.node.LeaderHints(),
		KeyBytesMax: int64(s.settings.Limits.KeyBytesMax), ValueBytesMax: int64(s.settings.Limits.ValueBytesMax),
	}
	if r.GetKnownEpoch() < uint64(m.Epoch()) {
		answer.Map = ostrakapb.EncodeMap(m)
	}
	return answer, nil
}
