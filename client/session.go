package client

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// The cluster knows a write by its request ID: the client's ID, a session, and a number in that session. All attempts
// of a write carry the same ID, so that the shard recognizes one that it has already applied.
//
// A session is this client's with one shard, born at a time of that shard's that a node told: with the map, or with the
// refusal of a write of a session that the shard doesn't know. Shards forget sessions, and results; then they say so, and it
// is the client that knows whether an earlier attempt may have been applied. If so, the outcome is unknown; if not,
// the write gets a new ID.
//
// Sessions stay behind when slots move. So a write that may have been applied is retried at the shard of its session,
// even if the map has given its slot to another. That shard returns the result, or says that the write was never
// applied. Only then does the write get a new ID, at the new owner.

// shardSession is the session with a shard in which writes are numbered at the moment.
type shardSession struct {
	current atomic.Pointer[session]
	// unsettled is for Client.Fence.
	unsettled unsettled
}

// newShardSession starts at a time of the shard; 0: not known yet.
func newShardSession(born int64) *shardSession {
	h := new(shardSession)
	h.current.Store(newSession(born, 1))
	return h
}

// begin gives out the next number, of another session where the current one is full. That is born a millisecond before it: the shard has passed that
// time, too, and need not be asked for another.
func (h *shardSession) begin() (*session, uint64) {
	for {
		s := h.current.Load()
		if number := s.begin(); number > 0 {
			return s, number
		}
		h.current.CompareAndSwap(s, newSession(max(s.born-1, 0), s.next()))
	}
}

// renew puts a session that is born then in the place of one that the shard doesn't know. The same time again changes nothing:
// asked once more, the shard will have come further. Numbers go on, so that none is given twice even by a shard that has lost
// its end and tells a time from before.
func (h *shardSession) renew(old *session, born int64) {
	if born > 0 && born != old.born {
		h.current.CompareAndSwap(old, newSession(born, old.next()))
	}
}

// sessionNumbersMax is how far the numbers of a session may spread: a shard keeps so many of its results, and for more it forgets the
// lowest ones, perhaps with that of a write whose answer did not come.
const sessionNumbersMax = 1 << 14

// session numbers the writes of one client to one shard. Every write also tells the lowest number still waited for, below
// which results can be dropped.
//
// Safe for use by many goroutines.
type session struct {
	// born is the shard's time at which the session began, in milliseconds; 0: the shard has none, or hasn't told its time yet.
	born int64

	mu sync.Mutex
	// Numbers in [lowest, lowest+len(answered)) have been given out; answered[i] belongs to lowest+i, and
	// answered[0], where there is one, is false. The slice is as long as the spread between the oldest write
	// still waited for and the newest, <= sessionNumbersMax.
	lowest   uint64
	answered []bool
	// full: no number is given out any more, for they go on in another session.
	full bool
}

// newSession's numbers begin at first.
func newSession(born int64, first uint64) *session { return &session{born: born, lowest: first} }

// begin gives out the next number; 0: the session is full.
func (s *session) begin() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.full = s.full || len(s.answered) == sessionNumbersMax; s.full {
		return 0
	}
	s.answered = append(s.answered, false)
	return s.lowest + uint64(len(s.answered)) - 1
}

// next is the number that begin would give out.
func (s *session) next() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lowest + uint64(len(s.answered))
}

// end says that nobody waits for the number any more: it was answered, or its caller has been told that the
// outcome is unknown, after which the client does not send it again.
func (s *session) end(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if number < s.lowest { // a fence has used it again
		return
	}
	s.answered[number-s.lowest] = true
	done := 0
	for done < len(s.answered) && s.answered[done] {
		done++
	}
	s.answered = s.answered[done:]
	s.lowest += uint64(done)
}

// lowestUnanswered is the lowest number still waited for, or the next to be given out.
func (s *session) lowestUnanswered() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lowest
}

// writeID is the request ID of a write in flight. The zero value has none yet.
type writeID struct {
	with    *shardSession
	session *session // nil: none
	number  uint64
	// asks: the attempt only asks for a time at which to open a session.
	asks bool
	// maybeDone: an attempt may have been applied, or may still be.
	maybeDone bool
}

// errMoved: the only shard that could say whether it applied a write has left the map.
var errMoved = errors.New("the write's shard was removed before the write could be retried")

// take assigns an ID in this shard's session, unless the write has one. opening: the cluster has sessions.
func (w *writeID) take(with *shardSession, opening bool) error {
	if w.session != nil && w.with != with {
		if w.maybeDone {
			return fmt.Errorf("%w: %w", ErrOutcomeUnknown, errMoved)
		}
		w.drop()
	}
	if w.session == nil {
		w.with = with
		w.session, w.number = with.begin()
	}
	w.asks = opening && w.session.born == 0
	return nil
}

// drop releases the ID: the write will not be retried with it.
func (w *writeID) drop() {
	if w.session != nil {
		w.session.end(w.number)
		w.session = nil
	}
}

// fill puts the ID into a header that already has the attempt's number.
func (w *writeID) fill(h *ostrakapb.Header) {
	h.Request, h.LowestUnanswered = w.number, min(w.session.lowestUnanswered(), w.number)
	h.SessionBorn, h.OpenSession = w.session.born, w.asks
	h.Undone = h.Attempt > 1 && !w.maybeDone
}

// repeatable reports whether the write may be retried after an attempt of unknown outcome.
func (w *writeID) repeatable() bool { return w.asks || w.session.born != 0 }

// held reports whether r must wait for its answer: it cannot be retried unless nothing of it was sent.
func (k *call) held(r *request) bool { return k.write && !r.id.repeatable() }

// judge adjusts the error and remedy of a failed attempt to what earlier attempts may have done.
func (w *writeID) judge(f *failure) {
	switch {
	case f.remedy == newWriteID:
		if f.detail.GetReason() == ostrakapb.Reason_REASON_SESSION_UNKNOWN {
			w.with.renew(w.session, f.detail.GetShardTimeMs())
		}
		if w.maybeDone {
			f.err, f.remedy = explained(ErrOutcomeUnknown, f.detail), giveUp
			return
		}
		w.drop()
	case f.remedy == refreshMap && f.detail.GetNeverApplied():
		w.maybeDone = false
		w.drop() // the shard would give this ID the same answer even if the slot came back
	case errors.Is(f.err, ErrOutcomeUnknown):
		if w.repeatable() {
			w.maybeDone = w.maybeDone || !w.asks
			f.remedy = goElsewhere
		}
	case f.remedy == giveUp && w.maybeDone && !isResult(f.err):
		f.err = fmt.Errorf("%w: the retry was rejected: %v", ErrOutcomeUnknown, f.err)
	}
}

// isResult reports whether a refusal is the recorded result of a write. After any other, the node has not looked
// whether an earlier attempt was applied.
func isResult(err error) bool {
	return errors.Is(err, ErrNotInteger) || errors.Is(err, ErrOverflow) || errors.Is(err, ErrLeaseLost) ||
		errors.Is(err, ErrWrongType)
}
