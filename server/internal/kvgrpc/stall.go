package kvgrpc

import (
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
)

// A shard may stall, for example without a quorum, while its writes hold a pipeline's whole budget. Calls to other
// shards must not wait for it. So when the budget is used up, the cost held by a shard that has answered nothing for
// stallTime is set aside and no longer counts. Further writes to that shard are shed until all of it is answered, so a
// stream holds at most twice its budget.

// stallTime is longer than all but the slowest disk syncs, which are no reason to shed writes.
const stallTime = 500 * time.Millisecond

var errStalled = fmt.Errorf("%w: the shard is stalled, and this stream has too many writes waiting for it",
	raftfsm.ErrOverloaded)

// share is the cost of one shard's unanswered writes on a stream.
type share struct {
	// counted is part of pipeline.openBytes; aside no longer is.
	counted, aside int
	// active is when the shard last answered a write, or got its first one.
	active time.Time
}

// refund takes back the cost of answered writes, and returns how much of it was counted.
func (s *share) refund(cost int, accepted bool) int {
	aside := 0
	if accepted {
		s.active = time.Now()
		aside = min(s.aside, cost) // the oldest writes are answered first
	}
	s.aside -= aside
	s.counted -= cost - aside
	return cost - aside
}

// chargeSharesLocked counts the writes that are about to be submitted, and sheds those of stalled shards.
func (p *pipeline) chargeSharesLocked(lanes []*exec.Lane) {
	for _, lane := range lanes {
		s := p.shares[lane.Shard]
		if s == nil {
			s = new(share)
			p.shares[lane.Shard] = s
		}
		if s.counted+s.aside == 0 {
			s.active = time.Now()
		}
		for _, w := range lane.Writes {
			s.counted += writeCost(&w.Op)
		}
		if s.aside > 0 {
			lane.Shed(errStalled)
		}
	}
}

// waitForBudgetLocked returns when budget may have been freed, by answers or by setting a stalled shard aside.
func (p *pipeline) waitForBudgetLocked() {
	if p.openBytes > pipelineBytesMax {
		if p.setStalledAsideLocked() {
			return
		}
		recheck := time.AfterFunc(stallTime/2, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.freed.Signal()
		})
		defer recheck.Stop()
	}
	p.freed.Wait()
}

func (p *pipeline) setStalledAsideLocked() (found bool) {
	now := time.Now()
	for _, s := range p.shares {
		if s.counted > 0 && now.Sub(s.active) >= stallTime {
			p.openBytes -= s.counted
			s.counted, s.aside = 0, s.aside+s.counted
			found = true
		}
	}
	return found
}
