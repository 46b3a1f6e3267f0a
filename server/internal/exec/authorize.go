package exec

import (
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/store"
)

// Caller is what a front end knows about the sender of a message.
type Caller struct {
	// ClusterID is the cluster that the caller expects; empty if it named none.
	ClusterID string
	Identity  *auth.Identity
}

// Authorizer decides what a caller may do. It is asked about every key and range of every request, from any goroutine,
// before the request is validated. It must not block, or keep the slices of an Access.
type Authorizer interface {
	// Authorize returns the error with which the request is refused, or nil.
	Authorize(Caller, Access) error
	// Prefixes returns the sorted prefixes of the keys that a caller may read and write, for commands whose keys are
	// not known before they run.
	Prefixes(Caller) (read, write []string, err error)
}

// Access is one use that a request makes of the keyspace.
type Access struct {
	Scope Scope
	Write bool // otherwise it reads
	// Key is the key, or the start of the range [Key, End). An empty End has no bound.
	Key, End []byte
}

// Scope says how much of the keyspace an Access covers.
type Scope uint8

const (
	ScopeKey     Scope = iota
	ScopeRange         // a scan or a watch
	ScopeAll           // every key of every database
	ScopeShard         // no key: only how far a shard's changes have come
	ScopeCluster       // an operation for administrators, whatever its key
)

// authorize checks the permissions of every request but a program; see program.go for those.
func (c *Call) authorize(r *request) error {
	switch {
	case c.cfg.Authorizer == nil:
		return nil
	case r.write != nil:
		return c.authorizeOp(&r.write.Op)
	}
	return c.ask(r.access)
}

// authorizeOp covers both branches of an atomic batch, whichever will run.
func (c *Call) authorizeOp(op *store.Op) error {
	if op.Batch == nil {
		return c.authorizeSimple(op)
	}
	for i := range op.Batch.If {
		if err := c.ask(Access{Key: op.Batch.If[i].Key}); err != nil && !knownbad.ConditionKeys {
			return err
		}
	}
	if knownbad.ElseBranch {
		op = &store.Op{Batch: &store.Batch{Then: op.Batch.Then}}
	}
	for inner := range op.Batch.Ops {
		if err := c.authorizeOp(inner); err != nil {
			return err
		}
	}
	return nil
}

// authorizeSimple lets a write tell whether its key exists, and its version. To learn more takes the right to read.
func (c *Call) authorizeSimple(op *store.Op) (err error) {
	if op.Kind.Has(store.AdminOnly) {
		return c.ask(Access{Scope: ScopeCluster, Write: true})
	}
	if !op.Kind.Has(store.Writes) || (op.ReturnsValue() || op.Kind.Has(store.RevealsValue)) && !knownbad.PreviousValue {
		err = c.ask(Access{Key: op.Key})
	}
	if err == nil && op.Kind.Has(store.Writes) {
		err = c.ask(Access{Key: op.Key, Write: true})
	}
	if err == nil && len(op.Lease) > 0 && !knownbad.LeaseKey { // attaching a key uses up part of the lease's limits
		err = c.ask(Access{Key: op.Lease, Write: true})
	}
	return err
}

func (c *Call) ask(a Access) error { return c.cfg.Authorizer.Authorize(c.caller, a) }

// bindSession makes a write's session its user's own. The writes of a message share a client, so one result is kept.
func (c *Call) bindSession(s *raftfsm.Session) {
	if s.Born == 0 || c.caller.Identity == nil {
		return
	}
	if !c.session.known || c.session.client != s.ClientID {
		c.session = boundSession{true, s.ClientID, c.caller.Identity.SessionID(s.ClientID)}
	}
	s.ClientID = c.session.bound
}

type boundSession struct {
	known         bool
	client, bound [len(raftfsm.Session{}.ClientID)]byte
}

// ByRoles is the Authorizer of a node: callers may do what their roles grant.
type ByRoles struct{}

// Authorize implements Authorizer.
func (ByRoles) Authorize(caller Caller, a Access) error {
	switch id := caller.Identity; {
	case id == nil:
		return reqerr.ErrUnauthenticated
	case a.Scope == ScopeKey:
		return id.Key(a.Key, a.Write)
	case a.Scope == ScopeRange && !a.Write:
		return id.Range(a.Key, a.End)
	case a.Scope == ScopeAll:
		return id.AllKeys(a.Write)
	case a.Scope == ScopeShard && !a.Write:
		return id.Require(auth.User, "following a shard")
	default:
		return id.Require(auth.Admin, "this operation")
	}
}

// Prefixes implements Authorizer.
func (ByRoles) Prefixes(caller Caller) (read, write []string, err error) {
	if caller.Identity == nil {
		return nil, nil, reqerr.ErrUnauthenticated
	}
	return caller.Identity.Prefixes()
}
