package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Admin talks to nodes that need not belong to a cluster yet. Safe for use by many goroutines.
type Admin struct {
	cfg       config
	endpoints []string
	pool      *pool
}

// NewAdmin prepares to talk to the nodes at these addresses ("host:port"). It connects to nothing yet.
// Errors: ErrInvalid, ErrNoEndpoint for an empty list.
func NewAdmin(endpoints []string, opts ...Option) (*Admin, error) {
	cfg, err := newConfig(opts)
	if err != nil {
		return nil, err
	}
	if endpoints, err = cfg.parseEndpoints(endpoints); err != nil {
		return nil, err
	}
	return &Admin{cfg: cfg, endpoints: endpoints, pool: newPool(&cfg)}, nil
}

// Close closes the connections; calls under way end with an error.
func (a *Admin) Close() error {
	a.pool.close()
	return nil
}

// NodeSpec names a node of a cluster to be.
type NodeSpec struct {
	ID, Address, Zone string
}

// BootstrapSpec is a plan for a new cluster.
type BootstrapSpec struct {
	Nodes []NodeSpec
	// Shards to cut the slots into, 1..256; 0: as few as give every node equally many replicas, which is one for three nodes.
	Shards int
	// Replicas of each shard, 1..7; 0: 3, or the number of nodes where that is less.
	Replicas int
}

// BootstrapResult tells what cluster there is now.
type BootstrapResult struct {
	ClusterID string `json:"cluster_id"`
	Shards    int    `json:"shards"`
	Replicas  int    `json:"replicas"`
	// Already: an earlier call with the same plan had made it.
	Already bool `json:"already"`
	// Warning has a line for each node whose own address is not the one in the spec, and says which the cluster uses.
	Warning string `json:"warning,omitempty"`
}

// Bootstrap makes one cluster of blank nodes. It is safe to repeat with the same plan, and does so itself
// within its deadline as long as the nodes are not all reachable.
//
// Errors: ErrAlreadyMember if a node belongs to another cluster or plan, ErrInvalid for a plan that cannot be,
// ErrNoEndpoint or ErrUnavailable if nodes cannot be reached in time.
func (a *Admin) Bootstrap(ctx context.Context, spec BootstrapSpec) (BootstrapResult, error) {
	// The node knows the real bounds. These keep the numbers from wrapping around on the way.
	if err := cmp.Or(checkRange("shards", spec.Shards, 0, math.MaxUint32),
		checkRange("replicas", spec.Replicas, 0, math.MaxUint32)); err != nil {
		return BootstrapResult{}, err
	}
	req := &ostrakapb.BootstrapRequest{Shards: uint32(spec.Shards), Replicas: uint32(spec.Replicas)}
	for _, n := range spec.Nodes {
		req.Nodes = append(req.Nodes, &ostrakapb.NodeSpec{Id: n.ID, Address: n.Address, Zone: n.Zone})
	}
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	var resp *ostrakapb.BootstrapResponse
	if err := a.insist(ctx, func(ctx context.Context, n *node) (err error) {
		resp, err = n.admin.Bootstrap(ctx, req)
		return err
	}); err != nil {
		return BootstrapResult{}, fmt.Errorf("bootstrap: %w", err)
	}
	return BootstrapResult{
		ClusterID: resp.GetClusterId(),
		Shards:    int(resp.GetShards()),
		Replicas:  int(resp.GetReplicas()),
		Already:   resp.GetAlready(),
		Warning:   strings.Join(resp.GetWarnings(), "\n"),
	}, nil
}

// insist asks any node, and retries until the deadline while the request cannot be served yet.
func (a *Admin) insist(ctx context.Context, ask func(context.Context, *node) error) error {
	return a.pool.untilReady(ctx, true, func() error { return a.any(ctx, ask) })
}

// query is insist with WithWaitForReady, and a single round without.
func (a *Admin) query(ctx context.Context, ask func(context.Context, *node) error) error {
	return a.pool.untilReady(ctx, a.cfg.waitForReady, func() error { return a.any(ctx, ask) })
}

// ReplacedReplica is a replica whose place on its node was given to a fresh one.
type ReplacedReplica struct {
	// Shard is 0 for the replica of the cluster's own state.
	Shard shard.ID        `json:"shard"`
	Old   shard.ReplicaID `json:"old"`
	Fresh shard.ReplicaID `json:"fresh"`
}

// Replace gives the place of replicas on a node to fresh ones on the same node: their data are wiped and come again from
// the others. With shards it is about the replicas of those alone, else about all of the node's. It returns once that is
// decided; Status tells how far it has come. Within its deadline it tries again while nobody leads, or a group can't do
// without its replica.
//
// Errors: ErrInvalid for a node or shard that isn't there, ErrUnavailable, ErrNoEndpoint. ErrUnavailable also where a group
// can't do without its replica, and then nothing was done.
func (a *Admin) Replace(ctx context.Context, id string, shards ...uint32) ([]ReplacedReplica, error) {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	requests := []*ostrakapb.ReplaceRequest{{Node: id}}
	if len(shards) > 0 {
		requests = nil
		for _, one := range shards {
			requests = append(requests, &ostrakapb.ReplaceRequest{Node: id, Shard: &one})
		}
	}
	var replaced []ReplacedReplica
	for _, req := range requests {
		var resp *ostrakapb.ReplaceResponse
		if err := a.insist(ctx, func(ctx context.Context, n *node) (err error) {
			resp, err = n.admin.Replace(ctx, req)
			return err
		}); err != nil {
			return replaced, fmt.Errorf("replace: %w", err)
		}
		for _, r := range resp.GetReplaced() {
			replaced = append(replaced, ReplacedReplica{shard.ID(r.GetShard()), shard.ReplicaID(r.GetOld()), shard.ReplicaID(r.GetFresh())})
		}
	}
	return replaced, nil
}

// UpgradeResult tells what an Upgrade came to.
type UpgradeResult struct {
	// Before is the cluster's format level as it was, FormatLevel as it is now: the same where there was nothing to raise.
	Before      uint32 `json:"before"`
	FormatLevel uint32 `json:"format_level"`
}

// Upgrade raises the cluster's format level to the highest that its nodes support, from which on they use what came with their
// build. It is the last step after all nodes were given a newer one: nodes of an older build can't come back. Within its deadline it
// tries again while a node can't be reached or nobody leads.
//
// Errors: ErrUnsupported, which names the node that is older than the others, ErrUnavailable, which names those that can't be
// reached, ErrNoEndpoint. Nothing was done then.
func (a *Admin) Upgrade(ctx context.Context) (UpgradeResult, error) {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	var resp *ostrakapb.UpgradeResponse
	if err := a.insist(ctx, func(ctx context.Context, n *node) (err error) {
		resp, err = n.admin.Upgrade(ctx, new(ostrakapb.UpgradeRequest))
		return err
	}); err != nil {
		return UpgradeResult{}, fmt.Errorf("upgrade: %w", err)
	}
	return UpgradeResult{Before: resp.GetBefore(), FormatLevel: resp.GetFormatLevel()}, nil
}

// Eviction is what a cluster deletes to make room while a node is close to its memory limit.
type Eviction string

const (
	EvictNone Eviction = "none" // nothing: writes that would take more are refused at the limit
	EvictLRU  Eviction = "lru"  // keys that were not used for long
	EvictTTL  Eviction = "ttl"  // keys that expire, those that do so next
)

// SetEviction sets the cluster's policy, which all nodes go by within seconds. Within its deadline it tries again while nobody leads.
//
// Errors: ErrInvalid for a policy that there is none of, ErrUnsupported below format level 3 (see Upgrade), ErrUnavailable, ErrNoEndpoint.
func (a *Admin) SetEviction(ctx context.Context, policy Eviction) error {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	if err := a.insist(ctx, func(ctx context.Context, n *node) error {
		_, err := n.admin.Configure(ctx, &ostrakapb.ConfigureRequest{Eviction: string(policy)})
		return err
	}); err != nil {
		return fmt.Errorf("set eviction: %w", err)
	}
	return nil
}

// Status tells the state of the cluster, or of a blank node. Errors: ErrNoEndpoint, ErrUnavailable.
func (a *Admin) Status(ctx context.Context) (*Status, error) {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	var resp *ostrakapb.StatusResponse
	err := a.query(ctx, func(ctx context.Context, n *node) (err error) {
		resp, err = n.admin.Status(ctx, &ostrakapb.StatusRequest{})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("status: %w", err)
	}
	return statusFromProto(resp), nil
}

// Status tells the state of the cluster, as one of its nodes sees it. Errors: ErrUnavailable.
func (c *Client) Status(ctx context.Context) (*Status, error) {
	ctx, cancel := c.cfg.bounded(ctx)
	defer cancel()
	var resp *ostrakapb.StatusResponse
	err := askAny(ctx, c.askingOrder(), func(ctx context.Context, n *node) (err error) {
		resp, err = n.admin.Status(ctx, &ostrakapb.StatusRequest{})
		return err
	})
	if err == nil && resp.GetClusterId() != "" {
		err = c.cluster.check(resp.GetClusterId())
	}
	if err != nil {
		return nil, fmt.Errorf("status: %w", err)
	}
	return statusFromProto(resp), nil
}

// any asks the endpoints in their order.
func (a *Admin) any(ctx context.Context, ask func(context.Context, *node) error) error {
	var nodes []*node
	for _, e := range a.endpoints {
		n, err := a.pool.node(e)
		if err != nil {
			return err
		}
		nodes = append(nodes, n)
	}
	return askAny(ctx, nodes, ask)
}

// askAny asks one node after the other until one answers, or refuses for good. It is for requests that may be
// asked twice, so that all failures count as not done. ErrNoEndpoint: no node was heard of at all.
func askAny(ctx context.Context, nodes []*node, ask func(context.Context, *node) error) error {
	errs := []error{ErrNoEndpoint}
	for i, n := range nodes {
		err := askInTurn(ctx, n, len(nodes)-i, ask)
		if err == nil {
			return nil
		}
		f := understand(err, false, false)
		if f.remedy == giveUp || f.remedy == verifyCluster {
			return f.err
		}
		if f.detail != nil {
			errs[0] = ErrUnavailable
		}
		errs = append(errs, fmt.Errorf("%s: %w", n.address, f.err))
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(errs...)
}

// askInTurn gives a node its share of the time that is left, so that one that hangs does not use it all up.
func askInTurn(ctx context.Context, n *node, nodesLeft int, ask func(context.Context, *node) error) error {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/time.Duration(nodesLeft))
		defer cancel()
	}
	return ask(ctx, n)
}

// Status is the cluster's state, in the form that `ostraka cluster status --json` prints.
type Status struct {
	ClusterID string `json:"cluster_id"`
	// Epoch of the map; 0: the node is blank.
	Epoch       uint64 `json:"epoch"`
	FormatLevel uint32 `json:"format_level"`
	MetaLeader  string `json:"meta_leader"`
	// Eviction is the policy of Admin.SetEviction; empty: the node is blank, or older.
	Eviction Eviction      `json:"eviction,omitempty"`
	Nodes    []NodeStatus  `json:"nodes"`
	Shards   []ShardStatus `json:"shards"`
}

// NodeStatus is one node's state.
type NodeStatus struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	// State: "up", "starting" while the node reads its log, "unreachable", "draining", "blank", "adopting" while a bootstrap is unfinished, or
	// "superseded": the cluster has taken the node back without its data since, so that what this one holds counts no more.
	State       string `json:"state"`
	Zone        string `json:"zone,omitempty"`
	Build       string `json:"build,omitempty"`
	Incarnation uint64 `json:"incarnation"`
	FormatLevel uint32 `json:"format_level"`
	// FormatLevelMax is the highest that the node's build supports: see Admin.Upgrade.
	FormatLevelMax uint32 `json:"format_level_max,omitempty"`
	// Sync: "always", or "interval": then a power cut can lose what was acknowledged last.
	Sync string `json:"sync,omitempty"`
	// MetaReplica is the state of the node's replica of the cluster's own state, as ReplicaStatus.State.
	MetaReplica string `json:"meta_replica,omitempty"`
	// MetaReplicaID is that replica's id, which grows when it is replaced.
	MetaReplicaID shard.ReplicaID `json:"meta_replica_id,omitempty"`
	// MemoryBytes is what all replicas of the node take in memory, MemoryLimitBytes its limit; 0: none. MemoryOver: writes that
	// would take more are refused by every shard with a voter on it.
	MemoryBytes      uint64 `json:"memory_bytes,omitempty"`
	MemoryLimitBytes uint64 `json:"memory_limit_bytes,omitempty"`
	MemoryOver       bool   `json:"memory_over,omitempty"`
}

// ShardStatus is one shard's state; Leader, Term, Keys and Bytes are its leader's account.
type ShardStatus struct {
	ID shard.ID `json:"id"`
	// Slots is their number, Ranges which, as Redis writes them: "0-5460", inclusive.
	Slots     int             `json:"slots"`
	Ranges    []string        `json:"ranges"`
	Leader    string          `json:"leader"`
	Preferred string          `json:"preferred"`
	Replicas  []ReplicaStatus `json:"replicas"`
	Term      uint64          `json:"term"`
	Keys      uint64          `json:"keys"`
	Bytes     uint64          `json:"bytes"`
	// Alarm: in which slots replicas differed when they were last compared; empty: in none.
	Alarm string `json:"alarm,omitempty"`
	// ClockStepMs is an outage so long, by the nodes' clocks, that TTLs do not count it until Admin.AcceptClockStep is
	// called; 0: there is none.
	ClockStepMs int64 `json:"clock_step_ms,omitempty"`
}

// ReplicaStatus is one replica's state.
type ReplicaStatus struct {
	ID   shard.ReplicaID `json:"id"`
	Node string          `json:"node"`
	// Role: "leader", "follower", "candidate", "shutdown"; empty: its node was not reached, or does not run it yet. Then only what the
	// map says of it is known.
	Role string `json:"role"`
	// State: "ok"; "catching up": it has no vote yet, or lacks much of what others have; "damaged": it lost data and is to be replaced;
	// "being replaced": a fresh one will begin in its place; empty: its node was not reached.
	State         string `json:"state,omitempty"`
	Voter         bool   `json:"voter"`
	Term          uint64 `json:"term"`
	CommitIndex   uint64 `json:"commit_index"`
	AppliedIndex  uint64 `json:"applied_index"`
	SnapshotIndex uint64 `json:"snapshot_index"`
	Keys          uint64 `json:"keys"`
	Bytes         uint64 `json:"bytes"`
	// Checksum of the contents; replicas that have applied the same index have the same.
	Checksum uint64 `json:"checksum,string"`
}

func statusFromProto(p *ostrakapb.StatusResponse) *Status {
	s := &Status{
		ClusterID:   p.GetClusterId(),
		Epoch:       p.GetEpoch(),
		FormatLevel: p.GetFormatLevel(),
		MetaLeader:  p.GetMetaLeader(),
		Eviction:    Eviction(p.GetEviction()),
		Nodes:       []NodeStatus{},
		Shards:      []ShardStatus{},
	}
	for _, n := range p.GetNodes() {
		s.Nodes = append(s.Nodes, NodeStatus{
			ID:          n.GetId(),
			Address:     n.GetAddress(),
			State:       n.GetState(),
			Zone:        n.GetZone(),
			Build:       n.GetBuild(),
			Incarnation: n.GetIncarnation(),
			FormatLevel: n.GetFormatLevel(),

			FormatLevelMax: n.GetFormatLevelMax(),

			Sync:        n.GetSync(),
			MetaReplica: n.GetMetaReplica(),

			MetaReplicaID: shard.ReplicaID(n.GetMetaReplicaId()),

			MemoryBytes:      n.GetMemoryBytes(),
			MemoryLimitBytes: n.GetMemoryLimitBytes(),
			MemoryOver:       n.GetMemoryOver(),
		})
	}
	for _, sh := range p.GetShards() {
		s.Shards = append(s.Shards, shardStatusFromProto(sh))
	}
	return s
}

func shardStatusFromProto(p *ostrakapb.ShardStatus) ShardStatus {
	s := ShardStatus{
		ID:        shard.ID(p.GetId()),
		Slots:     int(p.GetSlots()),
		Ranges:    append([]string{}, p.GetRanges()...),
		Leader:    p.GetLeader(),
		Preferred: p.GetPreferred(),
		Replicas:  []ReplicaStatus{},
		Term:      p.GetTerm(),
		Keys:      p.GetKeys(),
		Bytes:     p.GetBytes(),
		Alarm:     p.GetAlarm(),

		ClockStepMs: p.GetClockStepMs(),
	}
	for _, r := range p.GetReplicas() {
		s.Replicas = append(s.Replicas, ReplicaStatus{
			ID:            shard.ReplicaID(r.GetReplica()),
			Node:          r.GetNode(),
			Role:          r.GetRole(),
			State:         r.GetState(),
			Voter:         r.GetVoter(),
			Term:          r.GetTerm(),
			CommitIndex:   r.GetCommitIndex(),
			AppliedIndex:  r.GetAppliedIndex(),
			SnapshotIndex: r.GetSnapshotIndex(),
			Keys:          r.GetKeys(),
			Bytes:         r.GetBytes(),
			Checksum:      r.GetChecksum(),
		})
	}
	return s
}
