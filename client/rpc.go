package client

import (
	"context"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

func (k *call) epoch() uint64 { return uint64(k.routes.m.Epoch()) }

// identify fills in the header of a request that goes by an RPC of its own. A stream's messages have a common header.
func (k *call) identify(h *ostrakapb.Header) { h.Epoch, h.ClientId = k.epoch(), k.c.cfg.clientID[:] }

// rpc makes an attempt by an RPC of its own, which carries so many bytes. It returns nil if that was answered.
func (s *singleCall) rpc(ctx context.Context, bytes int, invoke func(context.Context) error) *failure {
	ctx, cancel := context.WithDeadline(ctx, s.deadline)
	defer cancel()
	r := &s.req
	what := rpcInfo{node: r.node, shards: []*shardRoute{r.route}, write: s.write, held: s.held(r), bytes: bytes}
	return s.c.rpc(ctx, what, invoke)
}

// rpcInfo describes one RPC to a node.
type rpcInfo struct {
	node *node
	// shards are those whose requests it carries.
	shards []*shardRoute
	write  bool
	// held: call.held is true of one of its requests.
	held  bool
	bytes int
}

// sendBytesPerSecond is the slowest rate at which a large write may travel without being given up.
const sendBytesPerSecond = 4 << 20

// rpc runs invoke under the attempt's timeouts, and returns nil if it was answered.
//
// An answer that has begun is waited for, since a large one may take long. Otherwise a read is given up after the
// attempt timeout. At that time a write makes its node suspect, so that other calls look for another leader, and is
// given up if nothing of it was sent. If it was sent, it waits as long again, plus the time its bytes may take; a held
// write waits until the deadline.
func (c *Client) rpc(ctx context.Context, what rpcInfo, invoke func(context.Context) error) *failure {
	n, shards := what.node, what.shards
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
	err := invoke(marked)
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
