// Package exec carries out requests on keys, whatever protocol they arrived by.
//
// A front end decodes a message, calls [Executor.Begin], and hands its requests to the [Call]: one at a time (Write,
// Read, Scan, OpenSnapshot, Position, OpenWatch), or many through a [Dispatcher], which batches them by shard. Each
// request passes Call.prepare, the only way to a replica:
//
//	authorize ──► validate ──► route ──► admit ──► submit or read
//	may the       sizes and    slot →    format level,
//	caller?       fields       replica   session
//
// Nothing has been done before the last step, so every earlier error means "not done". Errors are plain Go errors
// (see also package reqerr); the front end maps them to its protocol. exec knows nothing of single kinds of
// operations: it reads their properties from the store's command table, and those of Redis commands from package
// redis.
package exec

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

var (
	// ErrWrongCluster refuses a caller that expects another cluster, such as an earlier one at the same address.
	ErrWrongCluster = errors.New("wrong cluster")
	// ErrDamaged means that the shard's replica on this node must not run again.
	ErrDamaged = errors.New("the replica on this node is damaged and is waiting to be replaced")
	// ErrFormatLevel refuses a write that older builds could not read from the log. The node may not have heard of an
	// upgrade yet, so a retry can succeed.
	ErrFormatLevel = errors.New("the cluster's format level is too low")
)

// Node is what an Executor needs to know about its node. All methods return at once.
type Node interface {
	reqerr.Phase
	NodeID() shard.NodeID
	// Map is the newest shard map that the node has applied; nil while it is blank or starting.
	Map() *shard.Map
	FormatLevel() uint32
	Eviction() raftfsm.Eviction
	// LostReplicas are the node's replicas that must not run again, by shard.
	LostReplicas() map[shard.ID]shard.ReplicaID
}

// Limits bound requests. server.Limits documents them; no field may be zero.
type Limits struct {
	Sizes                      store.Limits
	BatchOpsMax, BatchBytesMax int
	ScanItemsMax, ScanBytesMax int
	RequestTimeout             time.Duration
}

// Config holds the parts of an Executor.
type Config struct {
	Node Node
	// Replica finds a shard's replica on this node.
	Replica func(shard.ID) (Replica, bool)
	Watches *watch.Hubs
	Limits  Limits
	// Authorizer decides on permissions. If it is nil, every caller may do everything.
	Authorizer Authorizer
}

// Executor runs the requests of one node. It is safe for concurrent use.
type Executor struct{ cfg Config }

// New returns an Executor. It starts no goroutine.
func New(cfg Config) *Executor { return &Executor{cfg} }

// Limits returns the limits in force.
func (e *Executor) Limits() Limits { return e.cfg.Limits }

// Call holds what the requests of one message share: their caller, and the map by which they are routed.
type Call struct {
	*Executor
	caller Caller
	routes *shard.Map
	// targets caches lookups for a message of many requests; nil otherwise.
	targets map[shard.ID]target
	session boundSession
	// reader is taken from readers for the first program. A Dispatcher gives it back.
	reader *redis.Reader
}

// Begin accepts a message, unless its deadline has passed or the node does not serve the caller's cluster. A node that
// is shutting down serves each shard until it has transferred the leadership, and redirects from then on.
func (e *Executor) Begin(ctx context.Context, caller Caller) (Call, error) {
	if err := reqerr.Overdue(ctx); err != nil {
		return Call{}, err
	}
	node := e.cfg.Node
	routes := node.Map()
	if routes == nil {
		return Call{}, reqerr.NoMap(node)
	}
	if own := node.ClusterID(); caller.ClusterID != "" && caller.ClusterID != own {
		return Call{}, fmt.Errorf("%w: node %s belongs to cluster %s, but the request is for cluster %.64q",
			ErrWrongCluster, node.NodeID(), own, caller.ClusterID)
	}
	return Call{Executor: e, caller: caller, routes: routes}, nil
}

// request is a request of any kind, as prepare sees it.
type request struct {
	// access is what the request reads. A write leaves it zero.
	access Access
	// shard is named by a request whose scope is not a key.
	shard shard.ID
	route Route
	// stale is set for a read that any replica may serve.
	stale bool

	write       *raftfsm.Write
	openSession bool
	watch       *watch.Spec

	// query is set for a read that runs program. prepare fills in rights and coversShard for it; see Read.
	query, coversShard bool
	program, rights    []byte
}

// prepare runs every step that comes before a request is submitted or read.
func (c *Call) prepare(r *request) (target, error) {
	if err := c.check(r); err != nil {
		return target{}, err
	}
	to, err := c.route(r)
	if err != nil {
		return target{}, err
	}
	if err := c.admit(r, to.replica); err != nil {
		return target{}, reqerr.AtShard(to.shard, err)
	}
	return to, nil
}

// check authorizes and validates a request. For a program both take one pass over its commands.
func (c *Call) check(r *request) error {
	switch {
	case r.query:
		return c.checkQuery(r)
	case r.write != nil && r.write.Op.Kind == store.OpRun:
		return c.checkRun(&r.write.Op)
	}
	if err := c.authorize(r); err != nil {
		return err
	}
	return c.validate(r)
}

// requireLevel refuses a request that needs a higher format level than the cluster has.
func (c *Call) requireLevel(need uint32) error {
	if have := c.cfg.Node.FormatLevel(); have < need {
		return fmt.Errorf("%w: the request needs level %d, and this node knows of level %d; "+
			"`ostraka cluster upgrade` raises it", ErrFormatLevel, need, have)
	}
	return nil
}

// admit decides whether a valid write may enter the log now. Reads are always admitted.
func (c *Call) admit(r *request, replica Replica) error {
	if r.write == nil {
		return nil
	}
	c.bindSession(&r.write.Session)
	op := &r.write.Op
	need := op.FormatLevel()
	if r.openSession || r.write.Session.Born != 0 {
		need = max(need, raftfsm.SessionsLevel)
	}
	if need > 1 { // every cluster has level 1, and asking the node is not free
		if err := c.requireLevel(need); err != nil {
			return err
		}
	}
	if r.openSession {
		return &raftfsm.SessionUnknownError{Now: replica.SessionTime()}
	}
	if op.Kind.Has(store.Compound) && replica.Leader() == c.cfg.Node.NodeID() { // a follower refuses it anyway
		return admitAppends(op.Batch, replica)
	}
	return nil
}

// admitAppends refuses an atomic batch that would copy too much by appending to large values. It goes by the leader's
// current values, which entries in flight can change only by a bounded amount. The check cannot wait until the entry
// is applied, because replicas of older builds do not make it.
func admitAppends(b *store.Batch, replica Replica) error {
	var reader Reader
	counted, total := make(map[string]bool), 0
	for op := range b.Ops {
		if !op.Kind.Has(store.Appends) || counted[string(op.Key)] {
			continue
		}
		counted[string(op.Key)] = true
		if reader == nil {
			var err error // a stale read without a bound never waits
			if reader, err = replica.Open(context.Background(), raftfsm.Demand{Level: raftfsm.Stale}); err != nil {
				return err
			}
		}
		meta, _, err := reader.Peek(op.Key)
		if err != nil && !errors.Is(err, shard.ErrStaleEpoch) { // the log answers that, also for a retry
			return err
		}
		total += meta.StringBytes()
		if err := reqerr.CheckLimit(LimitAppended, total, EntryValuesMax); err != nil {
			return err
		}
	}
	return nil
}
