package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// Under DoOptions.Parts a read is first sent with a low limit on its reply. If it exceeds that, it is sent again on a
// stream of its own, whose flow control makes the node write the reply no faster than the caller takes it.

// unstreamedBytesMax is that limit.
const unstreamedBytesMax = 4 << 20

// replySize is what a sequence has learned about the reply to its next command.
type replySize uint8

const (
	presumedSmall replySize = iota
	streamed
	unstreamable // it is large, and must come in one message
)

func (s *sequence) mayStream(g group) bool {
	return s.options.Parts != nil && s.size == presumedSmall && g.path == toShard && !s.program.Atomic &&
		g.flags&(redis.Write|redis.Script) == 0
}

// retriesLarge reports whether the next command, whose reply was too large for its group, has another way to go.
func (s *sequence) retriesLarge(g group) bool {
	if s.mayStream(g) {
		s.size = streamed
		return true
	}
	if c, _, err := s.decode(s.rest); err != nil || g.count == 1 || c.Is(redis.Write) {
		return false
	}
	s.countMax, s.escalated = 1, false
	return true
}

// stepStream is step for a command whose reply is streamed.
func (s *sequence) stepStream(ctx context.Context, reply func([]byte, error)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, rest, _ := s.decode(s.rest) // it has been sent before
	slot, _ := s.place(s.c.Map(), s.program.Database, c)
	r, err := s.c.openReply(ctx, slot, s.programOfArgs(), s.readLevel())
	var raw []byte
	switch {
	case err != nil:
	case r == nil:
		s.size = unstreamable
		return nil
	case r.part.GetBytesLeft() == 0:
		raw = r.part.GetData()
	default:
		err = r.pass(s.options.Parts)
	}
	s.rest, s.size = rest, presumedSmall
	reply(raw, err)
	return errorOfLater(err)
}

func (s *sequence) programOfArgs() *redis.Program {
	return &redis.Program{Database: s.program.Database, Protocol: s.program.Protocol,
		Commands: resp.AppendCommand(nil, s.args...)}
}

// streamAll is askAll for a command whose replies are arrays to be joined.
func (s *sequence) streamAll(ctx context.Context, c *redis.Command) ([]byte, error) {
	for moving := new(moveWait); ; {
		if err := s.joinArrays(ctx, c); !errors.Is(err, redis.ErrNotServed) {
			return replyTo(err)
		}
		if !moving.wait(ctx, s.c) {
			return new(splitOutcome).failure(c)
		}
	}
}

// joinArrays makes one attempt of streamAll. It passes no part before every shard has told its array's length.
func (s *sequence) joinArrays(ctx context.Context, c *redis.Command) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rt, p := s.c.routes.Load(), s.programOfArgs()
	slots := s.wantedSlots(rt.m, c)
	replies := make([]*replyStream, len(slots))
	if err := cmp.Or(eachPart(len(slots), func(i int) (err error) {
		replies[i], err = s.c.queryAnySize(ctx, slots[i], p)
		return err
	})...); err != nil {
		return err
	}
	if s.c.routes.Load().slotsEpoch != rt.slotsEpoch {
		return redis.ErrNotServed
	}
	total := 0
	for _, r := range replies {
		n, err := r.cutArrayHeader()
		if total += n; err != nil {
			return err
		}
	}
	var header resp.Writer
	header.Array(total)
	s.options.Parts(header.Buf)
	for _, r := range replies {
		if err := r.pass(s.options.Parts); err != nil {
			return err
		}
	}
	return nil
}

// queryAnySize runs a linearizable read, and opens a stream only if its reply is large.
func (c *Client) queryAnySize(ctx context.Context, slot shard.Slot, p *redis.Program) (*replyStream, error) {
	whole, err := c.query(ctx, slot, p, &readOptions{replyBytesMax: unstreamedBytesMax})
	if ostrakapb.Aborted(whole) == ostrakapb.Abort_ABORT_REPLY_TOO_LARGE {
		if r, err := c.openReply(ctx, slot, p, plainRead.level); r != nil || err != nil {
			return r, err
		}
		whole, err = c.query(ctx, slot, p, &plainRead)
	}
	return &replyStream{part: &ostrakapb.ReplyPart{Data: whole.GetReplies()}}, err
}

// replyStream is a reply whose first part has arrived.
type replyStream struct {
	part   *ostrakapb.ReplyPart
	stream grpc.ServerStreamingClient[ostrakapb.ReplyPart]
}

// cutArrayHeader returns an error reply as a resp.Error.
func (r *replyStream) cutArrayHeader() (length int, _ error) {
	header, rest, _ := bytes.Cut(r.part.Data, []byte("\r\n"))
	if text, failed := bytes.CutPrefix(header, []byte{byte(resp.KindError)}); failed {
		return 0, resp.Error(text)
	}
	n, ok := resp.ParseInt(bytes.TrimPrefix(header, []byte{byte(resp.KindArray)}))
	if r.part.Data = rest; !ok {
		return 0, errMalformedReplies(errors.New("not an array"))
	}
	return int(n), nil
}

func (r *replyStream) pass(to func(part []byte)) (err error) {
	for to(r.part.Data); r.part.BytesLeft > 0; to(r.part.Data) {
		if r.part, err = r.stream.Recv(); err != nil {
			return fmt.Errorf("%w: the reply was cut short: %v", ErrUnavailable, err)
		}
	}
	if r.stream != nil {
		_, _ = r.stream.Recv() // its end, so that the node does not count it as cancelled
	}
	return nil
}

// replyCall is the sender that opens a replyStream.
type replyCall struct {
	singleCall
	replyStream
	// lasting ends the stream.
	lasting context.Context
	slot    shard.Slot
	query   ostrakapb.QueryRequest
}

// openReply returns a stream that lasts until ctx ends, or nil if the command must go as a query.
func (c *Client) openReply(ctx context.Context, slot shard.Slot, p *redis.Program,
	level ostrakapb.ReadLevel) (*replyStream, error) {
	k := &replyCall{lasting: ctx, slot: slot}
	k.c, k.name, k.stale = c, queryOp.name, level == ostrakapb.ReadLevel_READ_LEVEL_STALE
	k.query.Key, k.query.Program, k.query.Level = shard.SlotKey(slot), p.Append(nil), level
	err := k.do(ctx, k)
	if errors.Is(err, ErrUnsupported) || ostrakapb.AbortOf(k.part.GetData()) != ostrakapb.Abort_ABORT_UNSPECIFIED {
		return nil, nil
	}
	return &k.replyStream, err
}

func (k *replyCall) locate(rt *routes, _ *request) (*shardRoute, error) { return rt.of(k.slot), nil }

func (k *replyCall) send(ctx context.Context, _ []*request) {
	r := &k.req
	if k.query.Header = (&ostrakapb.Header{Shard: uint32(r.route.id)}); k.stale && !r.anyReplica {
		k.query.Level = ostrakapb.ReadLevel_READ_LEVEL_LINEARIZABLE
	}
	k.identify(k.query.Header)
	r.attempted(k.rpc(ctx, len(k.query.Program), func(ctx context.Context) (err error) {
		lasting, cancel := context.WithCancel(context.WithValue(k.lasting, sendMarkKey{}, markOf(ctx)))
		inTime := context.AfterFunc(ctx, cancel)
		if k.stream, err = ostrakapb.NewRepliesClient(r.node.conn).Stream(lasting, &k.query); err == nil {
			k.part, err = k.stream.Recv()
		}
		if !inTime() {
			return cmp.Or(err, ctx.Err())
		}
		return err
	}))
}
