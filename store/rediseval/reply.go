package rediseval

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// partBytes is the size of the parts of a Reply.
const partBytes = 128 << 10

// A Reply is the reply to one read, of any size. The command runs twice on the same view. The first pass drops what it
// writes: it finds the size, the lengths that precede their elements, and any reason to refuse or retry the read. RESP
// has no way to take back half a reply, and so the second pass fails only if the view or the receiver does.
type Reply struct {
	// HeldBytes is about how much memory Send takes.
	HeldBytes int

	request Request
	now     store.Time
	seed    uint64
	headers resp.Headers
	// left counts up in the first pass, and down in the second.
	left int
	send func(part []byte, left int) error // nil in the first pass
	err  error                             // of send or the view
}

// Measure is Query for the first command of a program, on q.View. It returns a Reply unless the Outcome has all that
// there is: an error reply, or the reason for none. A transaction or a script is refused as NeedsStore.
func Measure(q *Request, now store.Time) (Outcome, *Reply) {
	p := &Reply{request: *q, now: now, seed: rand.Uint64()}
	p.request.FirstOnly = true
	o := query(q.View.Store(), &p.request, now, nil, p)
	if o.aborted || o.Locked || o.Status != store.StatusOK {
		return o, nil
	}
	p.left += len(o.Replies)
	o.Replies = nil
	return o, p
}

// Send passes the reply to send in parts, each with the number of bytes that follow it. A part is valid only during the
// call. Send may be called once. Errors: those of send, and of the view's Err.
func (p *Reply) Send(send func(part []byte, left int) error) error {
	p.headers.Rewind()
	p.send = send
	view := p.request.View
	o := query(view.Store(), &p.request, p.now, nil, p)
	if o.aborted || len(o.Replies) != p.left {
		return cmp.Or[error](p.err, view.Err(), errInternal)
	}
	return p.take(o.Replies)
}

// take consumes the next bytes of the reply.
func (p *Reply) take(b []byte) error {
	if p.err = p.request.View.Err(); p.send == nil {
		p.left += len(b)
		return p.err
	}
	for part := range slices.Chunk(b, 2*partBytes) {
		if p.left -= len(part); p.err == nil {
			p.err = p.send(part, p.left)
		}
	}
	return p.err
}

// checkReply passes on a part of a Reply, which empties the buffer, or aborts the transaction if the replies have
// outgrown their limit. A command calls it after each element.
func (r *run) checkReply() {
	if len(r.out.Buf) > min(partBytes, r.replyBytesMax) {
		r.checkLargeReply()
	}
}

func (r *run) checkLargeReply() {
	if r.expectReply(0); r.parts == nil {
		return
	}
	held := len(r.out.Buf) + len(r.keys.all)*keyWork
	if r.parts.left == 0 && !r.first.command.Is(redis.Keyspace) { // the work so far was to gather members, as in SORT
		held += int(min(r.work, heldBytesMax))
	}
	r.parts.HeldBytes = max(r.parts.HeldBytes, held)
	r.spend(len(r.out.Buf))
	if err := r.parts.take(r.out.Buf); err != nil {
		r.abort(err)
	}
	r.out.Buf = r.out.Buf[:0]
}

// expectReply aborts the transaction if so many more bytes would take its replies over their limit. It saves work, so
// in the log it needs format level 5.
func (r *run) expectReply(bytes int) {
	switch size := len(r.out.Buf) + bytes; {
	case r.parts != nil && size > workMax, r.parts == nil && size > r.replyBytesMax:
		r.abort(errReplyTooLarge)
	case size > shortReplyBytes:
		r.leaveLock()
	}
}
