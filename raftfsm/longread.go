package raftfsm

import (
	"context"
	"fmt"

	"golang.org/x/sync/semaphore"

	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// ErrLongRead is the ErrWouldWait of a query that takes long by itself. Other reads should not queue behind it.
var ErrLongRead = fmt.Errorf("%w: it is long", ErrWouldWait)

const (
	// longTurnsMax bounds the long queries that a node evaluates at once, and repliesMax the replies that it streams.
	// Each has a view.
	longTurnsMax = 4
	repliesMax   = 64
	// A streamed reply that holds more than replyHeldFree in memory shares replyHeldMax with the others, or a share of
	// the node's limit. One that needs more takes all of it.
	replyHeldFree  = 512 << 10
	replyHeldMax   = 512 << 20
	replyHeldShare = 8
)

// longReads are a node's budgets for reads on views. A read waits for them until its deadline.
type longReads struct {
	turns, replies, held *semaphore.Weighted
	heldMax              int64
}

func newLongReads(maxMemory int64) *longReads {
	l := &longReads{turns: semaphore.NewWeighted(longTurnsMax), replies: semaphore.NewWeighted(repliesMax),
		heldMax: replyHeldMax}
	if maxMemory > 0 {
		l.heldMax = min(l.heldMax, maxMemory/replyHeldShare)
	}
	l.held = semaphore.NewWeighted(l.heldMax)
	return l
}

func (r *Read) acquire(budget *semaphore.Weighted, n int64) error {
	if err := budget.Acquire(r.ctx, n); err != nil {
		return fmt.Errorf("%w: too many long reads are under way: %w", ErrDeadline, err)
	}
	return nil
}

// evaluate runs a query under the store's lock if it is short, and otherwise on a view.
func (r *Read) evaluate(q *rediseval.Request, now store.Time, dst []byte, reply *Reply) (rediseval.Outcome, error) {
	if reply == nil {
		q.Short = true
		if o := rediseval.Query(r.Store, q, now, dst); !o.Long {
			return o, nil
		}
	}
	if r.toWait() != nil {
		return rediseval.Outcome{}, ErrLongRead
	}
	turns := r.instance.replica.host.longReads.turns
	if err := r.acquire(turns, 1); err != nil {
		return rediseval.Outcome{}, err
	}
	defer turns.Release(1)
	return r.evaluateLong(*q, now, dst, reply)
}

func (r *Read) evaluateLong(q rediseval.Request, now store.Time, dst []byte,
	reply *Reply) (o rediseval.Outcome, _ error) {
	view := r.Store.FreezeQuery()
	defer context.AfterFunc(r.ctx, view.Close)()
	if q.Short, q.View = false, view; reply == nil {
		defer view.Close()
		o = rediseval.Query(r.Store, &q, now, dst)
	} else {
		reply.setView(view)
		o, reply.parts = rediseval.Measure(&q, now)
	}
	switch lost := view.Err() != nil; {
	case r.ctx.Err() != nil:
		return o, fmt.Errorf("%w: %w", ErrDeadline, r.ctx.Err())
	case reply != nil && (lost || r.storeIsGone()):
		return o, ErrNotReady
	case reply == nil && (lost || o.NeedsStore):
		q.View, q.FirstOnly = nil, true
		return rediseval.Query(r.Store, &q, now, dst), nil
	case o.Crossed && o.Missing == q.Slot:
		o.Status = store.StatusNotOwned
	}
	return o, nil
}

// Reply is the reply to one command, as of a moment at which its read was valid. Leadership no longer matters to it.
type Reply struct {
	budgets *longReads
	held    int64
	view    *store.RangeView
	// whole is the reply if parts is nil.
	parts *rediseval.Reply
	whole []byte
}

// OpenReply is Query for the first command of a program, whose reply may have any size. If it cannot be streamed, the
// reply is redis.ErrReplyTooLarge. The caller must close it, and not modify program and rights until then.
func (r *Read) OpenReply(key, program, rights []byte, valueBytesMax int) (_ *Reply, err error) {
	p := &Reply{budgets: r.instance.replica.host.longReads}
	if err := r.acquire(p.budgets.replies, 1); err != nil {
		return nil, err
	}
	if p.whole, err = r.query(key, program, rights, valueBytesMax, 0, nil, p); err == nil && p.parts != nil {
		p.view.Narrow()
		if held := min(int64(p.parts.HeldBytes), p.budgets.heldMax); p.parts.HeldBytes > replyHeldFree {
			if err = r.acquire(p.budgets.held, held); err == nil {
				p.held = held
			}
		}
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Send is rediseval.Reply.Send.
func (p *Reply) Send(send func(part []byte, left int) error) error {
	if p.parts == nil {
		return send(p.whole, 0)
	}
	return p.parts.Send(send)
}

// Close frees the reply. It must be called once, and not during Send.
func (p *Reply) Close() {
	p.setView(nil)
	p.budgets.held.Release(p.held)
	p.budgets.replies.Release(1)
}

func (p *Reply) setView(v *store.RangeView) {
	if p.view != nil {
		p.view.Close()
	}
	p.view = v
}
