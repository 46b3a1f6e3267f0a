package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// DoAll runs the commands of a program in order, whatever shards they need. It calls reply once for each command, or
// once for an atomic program, on the caller's goroutine. raw is one RESP reply, which may be an error reply. err means
// that there is no reply.
//
// Commands and atomic programs are strictly serializable, whatever shards have their keys. Consecutive commands for one
// shard travel in one request, and so do commands that change shard often. DBSIZE, KEYS, RANDOMKEY, FLUSHDB, FLUSHALL
// and SCRIPT are atomic only within each shard, unless they are part of an atomic program or a script.
//
// Below format level 5 the rules of [DoOptions.OneShard] apply.
//
// [ErrPermissionDenied], [ErrMemory], [ErrLimit] and [ErrInvalid] refuse one command, and the next ones still run.
// After any other error, such as [ErrUnavailable] or [ErrOutcomeUnknown], the commands that were not sent yet fail
// with ErrUnavailable. The client's timeout limits each request.
func (c *Client) DoAll(ctx context.Context, p *redis.Program, reply func(raw []byte, err error)) {
	c.DoAllWith(ctx, p, DoOptions{}, reply)
}

// DoOptions make [Client.DoAllWith] behave more like a Redis Cluster.
type DoOptions struct {
	// Stale lets any replica answer reads of one shard, as with [Stale].
	Stale bool
	// Shards limits DBSIZE, KEYS, RANDOMKEY, FLUSHDB and FLUSHALL outside of atomic programs; nil: all shards.
	Shards func(shard.ID) bool
	// OneShard turns off transactions across shards. MGET, DEL, EXISTS, UNLINK and TOUCH are then split, and are atomic
	// only within each shard. Any other command, and an atomic program, gets a CROSSSLOT reply if its keys are on
	// several shards. A shard knows only the scripts that it has stored.
	OneShard bool
	// OrderPerKey sends the commands for different shards in parallel. Only commands that name a common key are sure to
	// take effect in order. The replies keep their order.
	OrderPerKey bool
	// Parts lifts the limit of 64 MiB from the replies to reads of one shard, and to KEYS, outside of atomic programs and
	// scripts. It gets a large reply part by part, in its turn and on the caller's goroutine. reply is then called with
	// no bytes, or with an error if the parts are incomplete.
	Parts func(part []byte)
	// Room bounds the memory of replies to reads, except for atomic programs and parallel requests; nil: nothing does.
	Room Room
}

// DoAllWith is [Client.DoAll] with options.
func (c *Client) DoAllWith(ctx context.Context, p *redis.Program, o DoOptions, reply func(raw []byte, err error)) {
	s := spareSequences.take()
	defer spareSequences.give(s)
	s.begin(c, p, o)
	if p.Atomic {
		reply(s.doAtomic(ctx))
		return
	}
	for len(s.rest) > 0 {
		s.advance(ctx, reply)
	}
}

// sequence is one call of DoAll. dogroup.go chooses its requests.
type sequence struct {
	c       *Client
	options DoOptions
	// program is the caller's, with the commands and the mode of the current request.
	program redis.Program
	// rest holds the commands that have no reply yet.
	rest []byte
	// countMax bounds the commands of a request. It drops to 1 after a refusal, and doubles with each answer.
	countMax int
	// across means that the current request may span shards.
	across bool
	// escalated sends the next request to the coordinator, because a cheaper path has failed.
	escalated bool
	moving    moveWait
	// size is what is known about the next reply.
	size replySize
	// args is the command that was decoded last.
	args    [][]byte
	fewArgs [8][]byte
}

func (s *sequence) begin(c *Client, p *redis.Program, o DoOptions) {
	s.c, s.options, s.program, s.rest, s.countMax, s.args = c, o, *p, p.Commands, math.MaxInt, s.fewArgs[:0]
}

// advance makes one request, and passes on the replies that it brings. After a failure that ends the sequence, it
// answers all remaining commands.
func (s *sequence) advance(ctx context.Context, reply func([]byte, error)) {
	if err := s.step(ctx, reply); err != nil {
		for len(s.rest) > 0 {
			s.skip()
			reply(nil, err)
		}
	}
}

// step answers at least one command, unless it has to be tried again. An error is that of all remaining commands.
func (s *sequence) step(ctx context.Context, reply func([]byte, error)) error {
	if s.size == streamed {
		return s.stepStream(ctx, reply)
	}
	m := s.c.Map()
	g := s.nextGroup(m)
	switch {
	case g.count == 0:
		return s.stepApart(ctx, reply)
	case g.path == inLanes:
		return s.runLanes(ctx, m, g, reply)
	}
	if s.options.Room != nil {
		defer s.options.Room.Release()
	}
	a, err := s.sendWithRoom(ctx, g)
	switch {
	case errors.Is(err, errReadChanged):
		s.escalated = true
		return nil
	case g.count > 1 && (a.refusedWhole || isRefusal(err)):
		s.countMax, s.escalated = 1, false
		return nil
	case err != nil:
		s.rest, s.size = s.rest[g.bytes:], presumedSmall
		for range g.count {
			reply(nil, err)
		}
		return errorOfLater(err)
	case a.abort == ostrakapb.Abort_ABORT_REPLY_TOO_LARGE && s.retriesLarge(g):
		return nil
	case g.path == viaCoordinator && a.tooLarge() && s.nextSplits():
		return s.stepApart(ctx, reply)
	case g.path != viaCoordinator && a.abort == ostrakapb.Abort_ABORT_CROSS_SHARD && s.retriesCommand(ctx):
		return nil // it had no effect, and no later command has run
	}
	s.countMax = max(s.countMax, 2*g.count)
	return s.deliver(g, a.replies, reply)
}

// isRefusal reports whether a request was not done because of one of its commands.
func isRefusal(err error) bool {
	return errors.Is(err, ErrPermissionDenied) || errors.Is(err, ErrMemory) || errors.Is(err, ErrLimit) ||
		errors.Is(err, ErrInvalid)
}

// errorOfLater returns the error of the commands after one that ended with err; nil if they can run.
func errorOfLater(err error) error {
	switch {
	case err == nil || isRefusal(err):
		return nil
	case errors.Is(err, ErrOutcomeUnknown):
		return fmt.Errorf("%w: not sent, because the outcome of an earlier command is unknown", ErrUnavailable)
	case errors.Is(err, ErrUnavailable):
		return err
	}
	return fmt.Errorf("%w: not sent, because an earlier command failed: %w", ErrUnavailable, err)
}

// decode reads the first of some commands into s.args.
func (s *sequence) decode(commands []byte) (c *redis.Command, rest []byte, err error) {
	args, rest, err := resp.CutCommand(commands, s.args)
	if err != nil {
		return nil, nil, &InvalidError{Field: "commands", Message: err.Error()}
	}
	s.args = args
	c, err = redis.Lookup(args)
	return c, rest, err
}

// skip drops the next command, or all if their framing is broken.
func (s *sequence) skip() { _, s.rest, _ = s.decode(s.rest) }

// send runs a group, and returns the replies to its first commands.
func (s *sequence) send(ctx context.Context, g group) (programAnswer, error) {
	if g.path == readTwice {
		return s.readTwice(ctx, g)
	}
	s.program.Mode = 0
	if s.across && (s.program.Atomic || g.flags&redis.Script != 0) {
		s.program.Mode = redis.WholeKeyspace | redis.NeedsScripts
	}
	if g.count > 1 && g.reads && (g.flags&redis.Write != 0 || g.path == viaCoordinator) &&
		s.c.FormatLevel() >= redis.ModesLevel {
		s.program.Mode |= redis.ShortReads
	}
	if g.path == viaCoordinator {
		g.slot, s.program.Mode = redis.HomeSlot, s.program.Mode|redis.Spanning
	}
	a, err := s.request(ctx, g)
	if err == nil && a.lacksScript() {
		return s.supplyScripts(ctx, g)
	}
	return a, err
}

// request sends s.program as it is.
func (s *sequence) request(ctx context.Context, g group) (programAnswer, error) {
	o := &readOptions{level: s.readLevel()}
	if s.mayStream(g) {
		o.replyBytesMax = unstreamedBytesMax
	}
	a, err := s.c.runOrQuery(ctx, g.slot, &s.program, g.flags, o)
	if g.flags&redis.Write == 0 && errors.Is(err, ErrOutcomeUnknown) { // the coordinator takes reads as writes
		err = fmt.Errorf("%w: %v", ErrUnavailable, err)
	}
	return a, err
}

func (s *sequence) readLevel() ostrakapb.ReadLevel {
	if s.options.Stale {
		return ostrakapb.ReadLevel_READ_LEVEL_STALE
	}
	return plainRead.level
}

// upgradeCheckMax is how long a CROSSSLOT reply waits for the nodes to tell their format level.
const upgradeCheckMax = 100 * time.Millisecond

// upgraded reports whether a request that was not allowed to span shards now is.
func (s *sequence) upgraded(ctx context.Context) bool {
	if s.across || s.options.OneShard {
		return false
	}
	if done := s.c.refreshIfDue(); done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(upgradeCheckMax):
		}
	}
	return s.maySpan()
}

func (s *sequence) maySpan() bool {
	return !s.options.OneShard && s.c.FormatLevel() >= redis.ModesLevel
}

// deliver passes on the replies to a group, which may be fewer than its commands.
func (s *sequence) deliver(g group, replies []byte, reply func([]byte, error)) error {
	for i := 0; i < g.count && (i == 0 || len(replies) > 0); i++ {
		raw, rest, err := resp.Cut(replies)
		if err != nil {
			return errMalformedReplies(err)
		}
		replies = rest
		s.args, s.rest, _ = resp.CutCommand(s.rest, s.args)
		s.moving.attempts, s.escalated, s.size = 0, false, presumedSmall
		reply(raw, nil)
	}
	return nil
}

func errMalformedReplies(err error) error {
	return fmt.Errorf("%w: the node's replies are malformed: %w", ErrOutcomeUnknown, err)
}

// retriesCommand decides whether the next command, which got CROSSSLOT, is sent again, and waits for that.
func (s *sequence) retriesCommand(ctx context.Context) bool {
	c, _, err := s.decode(s.rest)
	switch {
	case err != nil:
		return false
	case s.across && s.usesKeys(c):
		if s.escalated = true; !c.ComputesKeys() { // so a slot has moved
			s.c.refreshIfDue()
		}
		return true
	case s.upgraded(ctx):
		return true
	case c.ComputesKeys(): // the map says nothing about computed keys
		return false
	}
	if _, spans := s.place(s.c.Map(), s.program.Database, c); spans {
		return c.Is(redis.PerKey) // the map has changed, and the command can be split
	}
	return s.moving.wait(ctx, s.c)
}

// nextSplits reports whether the next command can be split by key.
func (s *sequence) nextSplits() bool {
	c, _, err := s.decode(s.rest)
	return err == nil && c.Is(redis.PerKey)
}

// moveWait paces the retries of a command that got CROSSSLOT although the map has its keys on one shard. One of their
// slots is on its way to another shard, or the map is out of date.
type moveWait struct {
	attempts int
	began    time.Time
}

// wait reports false once the time is up.
func (w *moveWait) wait(ctx context.Context, c *Client) bool {
	if w.attempts++; w.attempts == 1 {
		w.began = time.Now()
	}
	if time.Since(w.began) > c.cfg.timeout {
		return false
	}
	c.refreshIfDue()
	return sleep(ctx, backOff(w.attempts))
}

// stepApart is step for a command that is invalid, or is split over shards.
func (s *sequence) stepApart(ctx context.Context, reply func([]byte, error)) error {
	raw, err := s.doApart(ctx)
	s.skip()
	s.escalated = false
	reply(raw, err)
	return errorOfLater(err)
}

func (s *sequence) doApart(ctx context.Context) ([]byte, error) {
	c, _, err := s.decode(s.rest)
	switch {
	case err != nil:
		return replyTo(err)
	case c.Is(redis.PerKey):
		return s.splitByKey(ctx, c)
	case c.Merge == redis.MergeConcat && s.options.Parts != nil:
		return s.streamAll(ctx, c)
	}
	return s.askAll(ctx, c)
}

// replyTo turns a resp.Error into a reply, and returns any other error.
func replyTo(err error) ([]byte, error) {
	if text, ok := errors.AsType[resp.Error](err); ok {
		var w resp.Writer
		w.Error(string(text))
		return w.Buf, nil
	}
	return nil, err
}

func (s *sequence) doAtomic(ctx context.Context) ([]byte, error) {
	for {
		g, err := s.atomicGroup(s.c.Map())
		if errors.Is(err, redis.ErrCrossSlot) && s.upgraded(ctx) {
			continue
		} else if err != nil {
			return replyTo(err)
		}
		a, err := s.send(ctx, g)
		switch {
		case err != nil:
			return nil, err
		case g.path == viaCoordinator:
			return a.replies, s.finishScriptFlush(ctx, g, a.replies)
		case a.abort != ostrakapb.Abort_ABORT_CROSS_SHARD:
			return a.replies, nil
		case s.across || s.upgraded(ctx):
			s.escalated = true
		case g.computesKeys || !s.moving.wait(ctx, s.c):
			return a.replies, nil
		}
	}
}
