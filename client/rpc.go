package client

import (
	"context"
	"time"
)

// alone makes one attempt by a call of its own, and understands the failure; nil: it was answered.
func (c *Client) alone(ctx context.Context, a *attempt, bytes int, send func(context.Context) error) *failure {
	ctx, cancel := context.WithDeadline(ctx, a.deadline)
	defer cancel()
	return c.send(ctx, []*shardRoute{a.route}, a.node, sending{write: a.write, held: a.held(), bytes: bytes}, send)
}

// sending is what a request that goes by itself carries.
type sending struct {
	write bool
	// held: as in attempt; of any part.
	held  bool
	bytes int
}

// sendBytesPerSecond is how slowly a large write may go without being given up.
const sendBytesPerSecond = 4 << 20

// send sends once to one node, for these shards, and understands the failure; nil: it was answered.
//
// What has begun to be answered is waited for: a large answer may take long. Else a read is given up after the attempt timeout. A write makes
// the node suspect then, so that other calls look for another leader, and is given up if nothing of it was sent. One that was sent
// waits for its answer, as long as it takes if it is held; else as long again as it took to be suspect, and what its bytes may take.
func (c *Client) send(ctx context.Context, shards []*shardRoute, n *node, what sending, send func(context.Context) error) *failure {
	marked, mark := withSendMark(ctx)
	var cancel context.CancelFunc
	if what.write {
		marked, cancel = context.WithCancel(marked)
		timer := time.AfterFunc(c.cfg.attemptTimeout, func() {
			if mark.answering.Load() {
				return
			}
			doubt(n, shards...)
			if !mark.sent.Load() {
				cancel() // should it be sent just now, the mark will tell, and the outcome is unknown
			}
		})
		defer timer.Stop()
		if !what.held {
			patience := 2*c.cfg.attemptTimeout + time.Duration(what.bytes)*time.Second/sendBytesPerSecond
			defer time.AfterFunc(patience, func() {
				if !mark.answering.Load() {
					cancel()
				}
			}).Stop()
		}
	} else {
		var end context.CancelCauseFunc
		marked, end = context.WithCancelCause(marked)
		cancel = func() { end(nil) }
		defer time.AfterFunc(c.cfg.attemptTimeout, func() {
			if !mark.answering.Load() {
				end(errPatience)
			}
		}).Stop()
	}
	defer cancel()
	err := send(marked)
	if err == nil {
		n.trust()
		return nil
	}
	if context.Cause(marked) == errPatience {
		err = errPatience
	}
	f := understand(err, what.write, mark.sent.Load())
	if f.silent() && ctx.Err() == nil { // the caller's own end is not the node's fault
		doubt(n, shards...)
	}
	return &f
}
