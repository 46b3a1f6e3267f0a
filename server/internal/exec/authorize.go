package exec

import "github.com/ostraka-db/ostraka/store"

// Caller is what a front end knows about the sender of a message.
type Caller struct {
	// ClusterID is the cluster that the caller expects; empty if it named none.
	ClusterID string
}

// Authorizer decides what a caller may do. It is asked about every key and range of every request, from any goroutine,
// before the request is validated. It must not block, or keep the slices of an Access.
type Authorizer interface {
	// Authorize returns the error with which the request is refused, or nil.
	Authorize(Caller, Access) error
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
	ScopeKey   Scope = iota
	ScopeRange       // a scan or a watch
	ScopeShard       // no key: only how far a shard's changes have come
)

// authorize is the one place where permissions are checked.
func (c *Call) authorize(r *request) error {
	switch {
	case c.cfg.Authorizer == nil:
		return nil
	case r.write != nil:
		return c.authorizeOp(&r.write.Op)
	}
	return c.cfg.Authorizer.Authorize(c.caller, r.access)
}

// authorizeOp covers both branches of an atomic batch, whichever will run.
func (c *Call) authorizeOp(op *store.Op) error {
	for _, a := range appendAccesses(nil, op) {
		if err := c.cfg.Authorizer.Authorize(c.caller, a); err != nil {
			return err
		}
	}
	return nil
}

func appendAccesses(to []Access, op *store.Op) []Access {
	if op.Batch != nil {
		for i := range op.Batch.If {
			to = append(to, Access{Key: op.Batch.If[i].Key})
		}
		for inner := range op.Batch.Ops {
			to = appendAccesses(to, inner)
		}
		return to
	}
	if op.ReturnsValue() {
		to = append(to, Access{Key: op.Key})
	}
	if op.Kind.Has(store.Writes) {
		to = append(to, Access{Key: op.Key, Write: true})
	}
	if len(op.Lease) > 0 { // attaching a key uses up part of the lease's limits
		to = append(to, Access{Key: op.Lease, Write: true})
	}
	return to
}
