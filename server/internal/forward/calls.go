package forward

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Invoke forwards the request of a unary method that concerns one key or names one shard, and fills in its response.
func (r *Router) Invoke(ctx context.Context, q, response proto.Message) error {
	cost := callCost + proto.Size(q)
	if _, scan := q.(*pb.ScanRequest); scan {
		cost += scanCost
	}
	release, err := r.admit(shardOf(r.cfg.Node.Map(), q), 1, cost)
	if err != nil {
		return err
	}
	defer release()
	if err := r.invoke(ctx, q, response, nil); err != nil {
		return err
	}
	if _, onKey := q.(interface{ GetKey() []byte }); accessOf(q) == write {
		r.unaryWrites.Add(1)
	} else if onKey {
		r.unaryReads.Add(1)
	}
	return nil
}

func (r *Router) invoke(ctx context.Context, q request, response proto.Message, full func() <-chan struct{}) *Error {
	t := r.newRetrier(ctx, accessOf(q))
	_, method := pb.UnaryMethod(q.ProtoReflect().Descriptor())
	return t.run(ctx, func() request { return q }, func() *Error {
		return t.call(ctx, method, atLevel(q, t.access), response, full)
	})
}

// Call is one operation of a message. Number is the caller's.
type Call struct {
	Number uint64
	Op     *pb.Op
}

// Message holds independent operations that share a header and a deadline.
type Message struct {
	Header   *pb.Header
	Deadline time.Time
	Calls    []Call
	// Done gets the result of each call once, on any goroutine. It must not block.
	Done func(Call, *pb.OpResult)
	// Full is set if the results are streamed, and nil if they form the response of a Batch, whose restrictions then
	// apply. It returns nil if Done can take more, and otherwise a channel that is closed when that may have changed.
	Full func() <-chan struct{}
}

// Local reports whether this node can probably serve an operation itself.
func (r *Router) Local(op *pb.Op) bool {
	q := requestOf(op)
	leader, replica := r.cfg.Leader(shardOf(r.cfg.Node.Map(), q))
	return leader == r.cfg.Node.NodeID() || replica && accessOf(q) == staleRead
}

// Start forwards the operations of a message, none of which may be empty, and does not wait for them. Those of one
// shard travel together.
func (r *Router) Start(ctx context.Context, m *Message) {
	for _, g := range r.split(m) {
		release, err := r.admit(g.shard, len(g.calls), proto.Size(m.Header)+g.bytes+len(g.calls)*callCost)
		if err != nil {
			g.fail(r.explain(err))
			continue
		}
		r.cfg.Spawn(func() {
			defer release()
			ctx, cancel := context.WithDeadline(ctx, m.Deadline)
			defer cancel()
			if g.unary {
				r.sendUnary(ctx, m, g.calls[0])
			} else {
				r.sendBatch(ctx, g)
			}
		})
	}
}

// group holds unanswered calls that travel together.
type group struct {
	message *Message
	groupKey
	calls []Call
	bytes int
	// unary means that there is one call, which Batch cannot carry.
	unary bool
}

type groupKey struct {
	shard  shard.ID
	access access
}

// groupBytesMax bounds the operations of one group.
const groupBytesMax = 1 << 20

func (r *Router) split(m *Message) (groups []*group) {
	routes, limits := r.cfg.Node.Map(), &r.cfg.Limits
	bytesMax := min(groupBytesMax, limits.BatchBytesMax/2)
	open := make(map[groupKey]*group)
	for _, c := range m.Calls {
		q, size := requestOf(c.Op), proto.Size(c.Op)
		key := groupKey{shardOf(routes, q), accessOf(q)}
		unary := m.Full != nil && c.Op.GetRestore() == nil && (size > bytesMax || writeReturnsValues(q))
		g := open[key]
		if unary || g == nil || len(g.calls) == limits.BatchOpsMax || g.bytes+size > bytesMax {
			g = &group{message: m, groupKey: key, unary: unary}
			groups = append(groups, g)
			if !unary {
				open[key] = g
			}
		}
		g.calls, g.bytes = append(g.calls, c), g.bytes+size
	}
	return groups
}

func (g *group) fail(err *Error) {
	for _, c := range g.calls {
		g.message.Done(c, errorResult(err.Detail))
	}
}

func errorResult(d *pb.ErrorDetail) *pb.OpResult {
	return &pb.OpResult{Result: &pb.OpResult_Error{Error: d}}
}

func (r *Router) sendUnary(ctx context.Context, m *Message, c Call) {
	q := requestOf(c.Op)
	fields := q.ProtoReflect().Descriptor().Fields()
	header := q.ProtoReflect().Mutable(fields.ByName("header")).Message().Interface().(*pb.Header)
	header.Epoch, header.ClientId = 0, m.Header.GetClientId()

	result := new(pb.OpResult)
	field := result.ProtoReflect().Descriptor().Fields().ByName(fieldOf(c.Op).Name())
	if err := r.invoke(ctx, q, result.ProtoReflect().Mutable(field).Message().Interface(), m.Full); err != nil {
		result = errorResult(err.Detail)
	}
	m.Done(c, result)
}

// sendBatch follows the first unanswered call. If a move has parted the group, its shards are served in turn.
func (r *Router) sendBatch(ctx context.Context, g *group) {
	t := r.newRetrier(ctx, g.access)
	err := t.run(ctx, func() request { return requestOf(g.calls[0].Op) }, func() (err *Error) {
		for err == nil && len(g.calls) > 0 {
			err = g.attempt(ctx, t)
		}
		return err
	})
	if err != nil {
		g.fail(err)
	}
}

// attempt sends the unanswered calls once. It returns nil if those that are left only lacked space for their values.
func (g *group) attempt(ctx context.Context, t *retrier) (refusal *Error) {
	m := g.message
	batch, response := &pb.BatchRequest{Header: m.Header}, new(pb.BatchResponse)
	for _, c := range g.calls {
		if t.access != g.access {
			q := atLevel(requestOf(c.Op), t.access)
			c.Op.ProtoReflect().Set(fieldOf(c.Op), protoreflect.ValueOf(q.ProtoReflect()))
		}
		batch.Ops = append(batch.Ops, c.Op)
	}
	if err := t.call(ctx, pb.KV_Batch_FullMethodName, batch, response, m.Full); err != nil {
		return err
	}
	results := response.GetResults()
	if len(results) != len(g.calls) {
		return t.callError(t.node, errors.New("wrong number of results"), t.access == write)
	}
	// A read that is dropped here is repeated when the receiver has space. So are those that a node left out of a full
	// response, which it reports as overload.
	streamed := m.Full != nil && t.access != write
	hasValue := func(r *pb.OpResult) bool { return r.ReadBytes() > 0 }
	partial := streamed && slices.ContainsFunc(results, hasValue)
	left := g.calls[:0]
	for i, c := range g.calls {
		switch d := results[i].GetError(); {
		case d != nil && t.retriable(requestOf(c.Op), d):
			if refusal == nil {
				refusal = &Error{Detail: d}
			}
		case partial && d.GetReason() == pb.Reason_REASON_OVERLOADED:
		case streamed && hasValue(results[i]) && m.Full() != nil:
		default:
			m.Done(c, results[i])
			continue
		}
		left = append(left, c)
	}
	g.calls = left
	return refusal
}
