package client

import (
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/shard"
)

// A message costs both ends system calls and wake-ups, however few calls it has. It also costs the node a confirmation
// if it has reads, and a log entry for each shard that it writes to. So the sender waits for more calls in three cases
// (docs/decisions/0009):
//
//   - Callers that one response has woken (a wave) have not all run yet. That takes microseconds.
//   - Reads wait until the previous message of reads has an answer. This is Nagle's algorithm (RFC 896).
//   - So do writes, if the node gets them for several shards. With one shard the node batches them well by itself.
//
// The last two apply only while the client has joinFrom calls in flight, to all nodes together. Some messages should
// always be in flight, or the client and the nodes would work in turn. So a client that is busy with a single node
// sends as soon as it has queued a part of its calls. Every wait is bounded, since a shard may have no leader.
const (
	joinFrom = 16
	joinPart = 4 // of the unanswered calls to a single node, one in so many fills a message
	// So many calls always fill a message.
	joinFull       = 128
	joinFullWrites = 256
	// joinMax bounds a wait. Writes, whose answers take a sync, wait for an answer up to joinPeriods times as long.
	joinMax     = 500 * time.Microsecond
	joinPeriods = 8
)

// joining is the state by which a pipe decides whether to wait. Guarded by pipe.mu.
type joining struct {
	reads, writes callKind
	// holds means that the queue waits, and periods is how often joinMax has passed meanwhile.
	holds   bool
	periods int
	// overflowed means that the queue has calls that did not fit into the last message.
	overflowed bool
	// shard is that of the last write sent, and switched the number of the last write whose shard was another than
	// that of the write before it.
	shard    shard.ID
	switched uint64
	// counted is this pipe's part of pipeline.calls.
	counted int
	// wave is the latest; nil: there was none.
	wave *wave
}

// callKind tracks either reads or writes.
type callKind struct {
	queued bool
	// asked is the number of the first call in the latest message with this kind, answered the highest answered one.
	asked, answered uint64
}

func (k *callKind) unanswered() bool { return k.answered < k.asked }

func (j *joining) kindOf(c *pipelineCall) *callKind {
	if c.write {
		return &j.writes
	}
	return &j.reads
}

// noteSent is called for each call of a message. first is the number of that message's first call.
func (j *joining) noteSent(c *pipelineCall, first uint64) {
	j.kindOf(c).asked = first
	if c.write && c.route != nil && c.route.id != j.shard {
		if j.shard != 0 {
			j.switched = c.number
		}
		j.shard = c.route.id
	}
}

// wave is callers that are woken together.
type wave struct {
	// left counts those that have not taken their outcome. One that has gone meanwhile never does.
	left atomic.Int32
	// sender is given a token by the last.
	sender chan struct{}
}

// beginWave is called before the callers of answered calls are woken. Those of groups may wait on for other answers,
// and don't count.
func (s *pipe) beginWave(answered []*pipelineCall) {
	if len(answered) < 2 {
		return
	}
	w, callers := &wave{sender: s.wake}, int32(0)
	for _, c := range answered {
		if c.group == nil {
			c.wave = w
			callers++
		}
	}
	w.left.Store(callers)
	s.mu.Lock()
	s.join.wave = w
	s.mu.Unlock()
}

// leave is a caller's, who runs. w may be nil.
func (w *wave) leave() {
	if w != nil && w.left.Add(-1) == 0 {
		signal(w.sender)
	}
}

func (w *wave) rolls() bool { return w != nil && w.left.Load() > 0 }

// joins reports whether the queue waits. Whoever ends the wait wakes the sender: push, joined, or the last caller of a
// wave. timedOut means that joinMax has passed.
func (s *pipe) joins(timedOut bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	j := &s.join
	if timedOut && j.holds {
		j.wave = nil // it may never end
		j.periods++
	}
	s.countLocked()
	if j.holds = len(s.queue) > 0 && s.waitsLocked(); !j.holds {
		j.periods = 0
	}
	return j.holds
}

// waitsLocked reports whether the queued calls wait for more. Once one kind may go, it takes the other along.
func (s *pipe) waitsLocked() bool {
	j, queued, full := &s.join, len(s.queue), joinFull
	if j.writes.queued || j.overflowed {
		full = joinFullWrites
	}
	switch {
	case s.draining || queued >= full:
		return false
	case j.wave.rolls():
		return true
	case j.overflowed,
		j.reads.queued && (!j.reads.unanswered() || j.periods > 0),
		j.writes.queued && (!j.writes.unanswered() || j.periods >= joinPeriods || !s.spansShardsLocked()):
		return false
	}
	own, others := s.waiting.count, int(s.owner.calls.Load())-j.counted
	return own > 0 && own+others >= joinFrom && (others > 0 || queued < (own+queued)/joinPart)
}

// spansShardsLocked reports whether the recent writes were for more than one shard.
func (s *pipe) spansShardsLocked() bool {
	return s.join.switched != 0 && s.number-s.join.switched < joinFrom
}

// countLocked updates this pipe's part of the client's unanswered calls. It runs once a message, not for each call.
func (s *pipe) countLocked() {
	calls := s.waiting.count + len(s.queue)
	s.owner.calls.Add(int64(calls - s.join.counted))
	s.join.counted = calls
}

// joined is called when the callers of some answers have been woken.
func (s *pipe) joined() {
	s.mu.Lock()
	s.countLocked()
	over := s.join.holds && !s.waitsLocked()
	s.mu.Unlock()
	if over {
		signal(s.wake)
	}
}
