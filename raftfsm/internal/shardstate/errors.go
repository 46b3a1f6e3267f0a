package shardstate

import (
	"errors"
	"fmt"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

var (
	// ErrSessionUnknown: the shard does not know the write's session. This attempt was not applied; an earlier one may
	// have been. It is returned as a *SessionUnknownError, which has the time for a new session.
	ErrSessionUnknown = errors.New("the session is unknown or has expired")
	// ErrResultForgotten: this attempt was not applied; an earlier one may have been, but its result is no longer kept.
	ErrResultForgotten = errors.New("the result of the write's earlier attempt is no longer kept")
	// ErrSlotFenced: the slot is about to move to another shard, unless the move is aborted. Retry shortly.
	ErrSlotFenced = fmt.Errorf("%w: the key's slot is being moved", shard.ErrStaleEpoch)
	// ErrEntryBusy: the program was not run, because those before it in its log entry did too much. Retry.
	ErrEntryBusy = errors.New("other Redis commands have used up the work of a log entry")
)

// SessionUnknownError is ErrSessionUnknown together with the shard's time.
type SessionUnknownError struct {
	Now store.Time
	// Resent: the write said that it is a retry.
	Resent bool
}

func (e *SessionUnknownError) Error() string {
	return fmt.Sprintf("%v; shard time is %d", ErrSessionUnknown, e.Now)
}

// Is makes errors.Is(err, ErrSessionUnknown) true.
func (e *SessionUnknownError) Is(target error) bool { return target == ErrSessionUnknown }
