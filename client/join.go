package client

import "time"

// A message of reads costs both ends some system calls and wake-ups, and the node a question to its peers, however many there are.
// Callers that go on as soon as they are answered come in groups, each with a message of its own, and stay apart: 256 of them read by
// 56 a message. So where many calls are on their way, reads wait until something of the latest message of reads is answered. Its callers
// are woken, call again, and share the next message with them.
//
// All in one message would be too many: the client, the node and its peers would have work in turn, and none meanwhile. So one that has
// a part of all calls goes at once, and a few are under way (docs/decisions/0026).
//
// This is Nagle's algorithm (RFC 896), bounded so that it takes no time where there is none to gain: it begins at joinFrom calls, and none waits
// longer than joinMax, for a shard may be without a leader. Writes don't wait, and what is queued
// with them goes too: the node joins them in entries of its log, and they fared worse for it.
const (
	joinFrom = 16
	joinPart = 4   // of the calls that are not answered, one in so many fills a message
	joinFull = 128 // and so many always do
	joinMax  = 500 * time.Microsecond
)

// joining is what a pipe needs to know for that. Guarded by pipe.mu.
type joining struct {
	// holds: the queue waits for an answer. hurries: it must not.
	holds, hurries bool
	// asked is the number of the first call in the latest message with reads, answered the highest of a read that was.
	asked, answered uint64
}

// joins tells whether the queue waits for an answer. Who ends that wakes the sender: push, or joined.
func (s *pipe) joins() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	j := &s.join
	j.holds = !s.draining && !j.hurries && j.answered < j.asked && s.waiting.count >= joinFrom && len(s.queue) > 0 && !s.fillsLocked(len(s.queue))
	return j.holds
}

// fillsLocked tells whether so many queued calls need not wait for more.
func (s *pipe) fillsLocked(queued int) bool {
	return queued >= min((s.waiting.count+queued)/joinPart, joinFull)
}

// joined is called when the callers of some answers have been woken.
func (s *pipe) joined() {
	s.mu.Lock()
	over := s.join.holds && s.join.answered >= s.join.asked
	s.mu.Unlock()
	if over {
		signal(s.wake)
	}
}
