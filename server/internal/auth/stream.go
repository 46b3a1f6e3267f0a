package auth

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// streamRangesMax bounds the ranges that a stream remembers. Beyond it the stream is taken to read all that its caller
// may, so that any revocation ends it.
const streamRangesMax = 64

// stream remembers what a long-lived call was allowed, so that it can be ended when that is revoked.
type stream struct {
	need   Need
	action string
	// userID is 0 if the user did not exist when the stream was opened.
	userID raftfsm.UserID
	// valid is the policy under which Recheck last passed.
	valid atomic.Pointer[policy]

	mu     sync.Mutex
	ranges []span
}

// ForStream returns the identity for one stream, which has passed Require with these arguments.
func (id *Identity) ForStream(need Need, action string) *Identity {
	own := *id
	own.stream = &stream{need: need, action: action, userID: id.guard.policy().account(id.User).ID}
	return &own
}

func (s *stream) add(granted *grants, start, end []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.valid.Store(nil) // granted may be older than the last Recheck
	added := keySet{{string(start), string(end)}}
	if len(s.ranges) >= streamRangesMax {
		added = granted.read
		s.ranges = slices.DeleteFunc(s.ranges, func(r span) bool {
			return added.hasRange([]byte(r.from), []byte(r.to))
		})
	}
	s.ranges = append(s.ranges, added...)
}

// Recheck returns an error if the stream of an identity from ForStream must end: the caller has lost its login, the
// stream's right, or a range that Range has allowed on it.
func (id *Identity) Recheck() error {
	s, p := id.stream, id.guard.policy()
	if s.valid.Load() == p || knownbad.StreamRights {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := id.recheckLocked(p); err != nil {
		return id.refuse(s.action, err)
	}
	s.valid.Store(p)
	return nil
}

func (id *Identity) recheckLocked(p *policy) error {
	s := id.stream
	if err := id.meets(p, s.need, s.action); err != nil {
		return err
	}
	if p.enabled && s.userID != 0 && s.userID != p.account(id.User).ID {
		return fmt.Errorf("%w: %s was removed while this stream was open", reqerr.ErrUnauthenticated, id.name())
	}
	granted, err := id.grants(p)
	for i := 0; err == nil && i < len(s.ranges); i++ {
		err = id.checkRange(granted, []byte(s.ranges[i].from), []byte(s.ranges[i].to))
	}
	return err
}
