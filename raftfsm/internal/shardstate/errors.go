package shardstate

import (
	"errors"
	"fmt"

	"github.com/ostraka-db/ostraka/store"
)

var (
	// ErrSessionUnknown: the write is of a session that the shard doesn't know, or not any more. This sending was not done;
	// whether an earlier one was is not known. It is told as a *SessionUnknownError, which says when a new one may be born.
	ErrSessionUnknown = errors.New("the session is unknown or has expired")
	// ErrResultForgotten: this sending was not done; an earlier one may have been: it is too long ago for the shard to know.
	ErrResultForgotten = errors.New("the result of the write's earlier attempt is no longer kept")
)

// SessionUnknownError is ErrSessionUnknown together with the shard's time.
type SessionUnknownError struct {
	Now store.Time
	// Resent: an earlier sending may have been done, by this one's own word.
	Resent bool
}

func (e *SessionUnknownError) Error() string {
	return fmt.Sprintf("%v; shard time is %d", ErrSessionUnknown, e.Now)
}

// Is makes errors.Is(err, ErrSessionUnknown) true.
func (e *SessionUnknownError) Is(target error) bool { return target == ErrSessionUnknown }
