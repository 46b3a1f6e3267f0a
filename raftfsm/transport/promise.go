package transport

import (
	"errors"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
)

// A leader may answer reads by itself while it knows that nobody else can have been elected. It knows by promises: a replica with
// Config.Promise tells with each answer to an append or heartbeat that for so long, from when it took the request, it helps to elect
// nobody: it neither votes nor stands. The leader counts from when it sent the request, which was earlier.
//
//	leader    sent ├──────── promise, less what clocks may differ ────────┤ asks others again
//	                  ╲                    ╱ answer
//	follower           took ├─────────────────── promise ───────────────────┤ votes and stands again
//
// raft alone gives no such word. It stands, and votes for who stands by itself, only after as long a silence; but not where a leader
// hands over, or where somebody thinks that the leader's process has ended (Stand), which may be wrong. So votes are looked at here:
//
//   - A vote that comes too early waits until the promise is over, and is refused if the leader has spoken again by then.
//   - As long, Stand fails, and requests for votes don't leave.
//   - A leader that hands over has no lease from then on, for the rest of its term, and the candidate says so with its request for votes.
//   - A replica that starts does not know what it promised before: it keeps Config.Withhold as if it had just promised.

// ErrPromised: the replica has promised its leader to elect nobody yet.
var ErrPromised = errors.New("transport: cannot vote while the leader's lease may be valid")

// votesHeldMax bounds the requests for votes of one replica that wait for a promise to be over. A candidate asks once in a term.
const votesHeldMax = 8

// promise is what a replica has promised. Its Facade's inbox guards it.
type promise struct {
	until time.Time
	term  uint64 // of the leader that has it
	// forgotten is until when there may be one of before the start; constant.
	forgotten time.Time
}

// left is how long the replica may not help to elect somebody whom a term's leader has asked to stand; term 0: nobody did.
func (p *promise) left(released uint64) time.Duration {
	until := p.forgotten
	if released < p.term && p.until.After(until) {
		until = p.until
	}
	return max(0, time.Until(until))
}

// Backing is what a peer promised with its latest answer to this replica as a leader.
type Backing struct {
	Term uint64
	Sent time.Time // when the request left, at the latest
	For  time.Duration
}

// Backing returns a peer's; the zero value: it promised nothing.
func (f *Facade) Backing(of shard.ReplicaID) Backing {
	f.progress.Lock()
	defer f.progress.Unlock()
	return f.backing[of]
}

func (f *Facade) back(by shard.ReplicaID, term uint64, sent time.Time, millis uint32) {
	if millis == 0 {
		return
	}
	f.progress.Lock()
	defer f.progress.Unlock()
	if b := f.backing[by]; term > b.Term || term == b.Term && sent.After(b.Sent) {
		f.backing[by] = Backing{Term: term, Sent: sent, For: time.Duration(millis) * time.Millisecond}
	}
}

// Released is the latest term in which this replica led and has asked another to stand: promises of that term are worth nothing.
func (f *Facade) Released() uint64 { return f.released.Load() }

func (f *Facade) promiseMillis() uint32 { return uint32(f.t.cfg.Promise.Milliseconds()) }

// promiseLocked is called for each append and heartbeat that raft is to answer. inbox is held, so that no vote comes between.
func (f *Facade) promiseLocked(term uint64) {
	if f.t.cfg.Promise > 0 && term >= f.promised.term { // raft refuses lower ones
		f.promised.until, f.promised.term = time.Now().Add(f.t.cfg.Promise), term
	}
}

// promiseLeftLocked: see promise.left.
func (f *Facade) promiseLeftLocked(released uint64) time.Duration {
	if knownbad.Promise {
		return 0
	}
	return f.promised.left(released)
}

// PromiseLeft is how long this replica may not stand for election.
func (f *Facade) PromiseLeft() time.Duration {
	f.inbox.Lock()
	defer f.inbox.Unlock()
	return f.promiseLeftLocked(0)
}

// stampVote says on whose word this replica stands, and refuses to ask for a vote while it has promised not to.
func (f *Facade) stampVote(vote *ostrakapb.RequestVote) error {
	f.inbox.Lock()
	defer f.inbox.Unlock()
	if vote.LeadershipTransfer && f.freed+1 == vote.Term {
		vote.ReleasedTerm = f.freed
	}
	if f.promiseLeftLocked(vote.ReleasedTerm) > 0 {
		return ErrPromised
	}
	return nil
}

// holdVote makes a request for a vote wait until the replica has kept its promise; false: it need not, or can't.
func (f *Facade) holdVote(p *pipe, request *ostrakapb.Envelope) bool {
	f.inbox.Lock()
	left := f.promiseLeftLocked(request.GetVote().GetReleasedTerm())
	f.inbox.Unlock()
	if left == 0 || f.votesHeld.Add(1) > votesHeldMax {
		if left > 0 {
			f.votesHeld.Add(-1)
		}
		return false
	}
	return f.t.start(func() {
		defer f.votesHeld.Add(-1)
		over := time.NewTimer(left)
		defer over.Stop()
		select {
		case <-over.C:
		case <-f.ctx.Done():
		}
		if err := f.take(p, nil, request); err != nil {
			p.answer(refusal(request, err), false)
		}
	})
}
