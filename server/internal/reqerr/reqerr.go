// Package reqerr defines the errors with which any service of a node refuses a request.
//
// The errors know no protocol. Each front end maps them to its own codes; server/status.go does so for gRPC.
package reqerr

import (
	"context"
	"errors"
	"fmt"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// States in which a node serves no keys.
var (
	ErrNotBootstrapped = errors.New("this node belongs to no cluster yet: " +
		"name it in `ostraka cluster bootstrap --nodes ID=ADDRESS,…`, or add it with `ostraka cluster add-node`")
	// ErrBootstrapUnfinished means that the node has the bootstrap plan, but was not told that all others have it.
	ErrBootstrapUnfinished = errors.New(
		"the bootstrap of this node's cluster is unfinished: run the same `ostraka cluster bootstrap` command again")
	// ErrStarting means that the node belongs to a cluster, but the replica that is needed is not running yet.
	ErrStarting = errors.New("this node is starting")
	// ErrDraining ends a stream on a node that is shutting down. The client continues on another node.
	ErrDraining = errors.New("this node is shutting down")
	// ErrRemoved means that the node was removed from its cluster. It matches ErrDraining: the remedy is the same.
	ErrRemoved error = removedError{}
)

type removedError struct{}

func (removedError) Is(target error) bool { return target == ErrDraining }

func (removedError) Error() string {
	return "this node was removed from its cluster and serves nothing: stop it; " +
		"to add it again, start it with an empty data directory"
}

var (
	// ErrUnsupported refuses something that only a newer build understands.
	ErrUnsupported = errors.New("not supported by this node")
	// ErrPanicked is all that a caller is told about a panic. The log has the stack.
	ErrPanicked = errors.New("internal error")
	// ErrUnauthenticated refuses a caller whose identity is missing or invalid.
	ErrUnauthenticated = errors.New("not authenticated")
	// ErrDenied refuses a request that the caller's roles do not allow.
	ErrDenied = errors.New("permission denied")
	// ErrLoginPending refuses a request because the caller's password is not checked yet. A retry can succeed.
	ErrLoginPending = errors.New("the password is not checked yet")
	// ErrField matches every *FieldError.
	ErrField = errors.New("invalid field")
	// ErrLimit matches every *LimitError.
	ErrLimit = errors.New("limit exceeded")
)

// FieldError names a field of a request that is missing, out of range or in conflict with another.
type FieldError struct{ Field, Problem string }

// Field returns a *FieldError.
func Field(name, problem string) error { return &FieldError{name, problem} }

func (e *FieldError) Error() string        { return e.Field + ": " + e.Problem }
func (e *FieldError) Is(target error) bool { return target == ErrField }

// CheckRange returns a *FieldError unless least <= got <= most.
func CheckRange(field string, got, least, most int64) error {
	if got < least || got > most {
		return Field(field, fmt.Sprintf("must be between %d and %d, got %d", least, most, got))
	}
	return nil
}

// LimitError names the limit that a request exceeds.
type LimitError struct {
	Limit string
	Max   int
	Got   int // 0 if unknown
}

func (e *LimitError) Error() string {
	if e.Got == 0 {
		return fmt.Sprintf("over the limit: %s is %d", e.Limit, e.Max)
	}
	return fmt.Sprintf("over the limit: %s is %d, got %d", e.Limit, e.Max, e.Got)
}

func (e *LimitError) Is(target error) bool { return target == ErrLimit }

// CheckLimit returns a *LimitError if got exceeds most.
func CheckLimit(limit string, got, most int) error {
	if got > most {
		return &LimitError{Limit: limit, Max: most, Got: got}
	}
	return nil
}

// ShardError says at which shard an error occurred.
type ShardError struct {
	Shard shard.ID
	Hint  shard.NodeID // a node that may lead the shard; empty if none is known
	Err   error
}

// AtShard returns a *ShardError.
func AtShard(id shard.ID, err error) error { return &ShardError{Shard: id, Err: err} }

func (e *ShardError) Error() string {
	if cause, ok := e.Err.(*raftfsm.NotLeaderError); ok && cause.Group == e.Shard { // it names the shard itself
		return cause.Error()
	}
	return fmt.Sprintf("shard %d: %v", e.Shard, e.Err)
}

func (e *ShardError) Unwrap() error { return e.Err }

// Overdue returns raftfsm.ErrDeadline, which means "not done", if ctx has ended.
func Overdue(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", raftfsm.ErrDeadline, err)
	}
	return nil
}

// Phase tells how far a node has come in joining a cluster.
type Phase interface {
	// ClusterID is empty while the node is blank.
	ClusterID() string
	// Adopting reports that the node has the plan of an unfinished bootstrap.
	Adopting() bool
}

// NoMap returns the reason why a node has no shard map.
func NoMap(node Phase) error {
	switch {
	case node.ClusterID() == "":
		return ErrNotBootstrapped
	case node.Adopting():
		return ErrBootstrapUnfinished
	}
	return ErrStarting
}
