package client

import (
	"sync/atomic"
	"time"
)

// A message of reads costs both ends some system calls and wake-ups, and the node a question to its peers, however many there are.
// Callers that go on as soon as they are answered come in groups, each with a message of its own, and stay apart: 256 of them read by
// 56 a message. So where many calls are on their way, reads wait until something of the latest message of reads is answered. Its callers
// are woken, call again, and share the next message with them.
//
// All in one message would be too many: the client, the node and its peers would have work in turn, and none meanwhile. So one that has
// a part of all calls goes at once, and a few are under way (docs/decisions/0009).
//
// This is Nagle's algorithm (RFC 896), bounded so that it takes no time where there is none to gain: it begins at joinFrom calls, and none waits
// longer than joinMax, for a shard may be without a leader. Writes don't wait for answers, and what is queued
// with them goes too: the node joins them in entries of its log, and they fared worse for it.
//
// Calls of either kind wait for a wave: callers that one message has answered, and that have not had their turn on a processor yet. That takes microseconds. The
// sender would else leave with the first few that call again, and the node would make an entry of those, and sync it, while all the others wait.
const (
	joinFrom = 16
	joinPart = 4   // of the calls that are not answered, one in so many fills a message
	joinFull = 128 // and so many always do
	joinMax  = 500 * time.Microsecond

	joinFullWrites = 256 // a message of those costs a sync on each replica
)

// joining is what a pipe needs to know for that. Guarded by pipe.mu.
type joining struct {
	// holds: the queue waits. hurries: it must not wait for an answer.
	holds, hurries bool
	// asked is the number of the first call in the latest message with reads, answered the highest of a read that was.
	asked, answered uint64
	// wave is the latest; nil: there was none.
	wave *wave
}

// wave is callers that are woken together.
type wave struct {
	// left counts those that have not taken their outcome. One that has gone meanwhile never does.
	left atomic.Int32
	// sender is given a token by the last.
	sender chan struct{}
}

// beginWave is called before the callers of answered calls are woken. Those of groups may wait on for other answers, and don't count.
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

// joins tells whether the queue waits. Who ends that wakes the sender: push, joined, or the last of a wave. over: it has waited for long enough.
func (s *pipe) joins(over bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if over && s.join.holds {
		s.join.wave = nil // it may never end
	}
	s.join.holds = !over && len(s.queue) > 0 && s.waitsLocked(len(s.queue))
	return s.join.holds
}

// waitsLocked tells whether so many queued calls wait for more.
func (s *pipe) waitsLocked(queued int) bool {
	j := &s.join
	switch {
	case s.draining:
		return false
	case j.hurries:
		return j.wave.rolls() && queued < joinFullWrites
	case queued >= joinFull:
		return false
	}
	return j.wave.rolls() || j.answered < j.asked && s.waiting.count >= joinFrom && queued < (s.waiting.count+queued)/joinPart
}

// joined is called when the callers of some answers have been woken.
func (s *pipe) joined() {
	s.mu.Lock()
	over := s.join.holds && s.join.answered >= s.join.asked && !s.join.wave.rolls()
	s.mu.Unlock()
	if over {
		signal(s.wake)
	}
}
