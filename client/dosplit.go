package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// This file runs a command on several shards, each by itself, and merges their replies. The command is in sequence.args.

// partsAtOnce bounds the shards that one command asks at once.
const partsAtOnce = 16

// ask runs one command at the shard of a slot. An error reply is returned as a resp.Error.
func (s *sequence) ask(ctx context.Context, slot shard.Slot, args ...[]byte) (resp.Value, error) {
	raw, err := s.c.Run(ctx, slot, &redis.Program{Database: s.program.Database, Protocol: s.program.Protocol,
		Commands: resp.AppendCommand(nil, args...)})
	if err != nil {
		return resp.Value{}, err
	}
	v, _, err := resp.Parse(raw)
	if err != nil {
		return v, fmt.Errorf("%w: the node's reply is malformed: %w", ErrOutcomeUnknown, err)
	}
	return v, v.Err()
}

func (s *sequence) encode(v resp.Value) []byte {
	w := resp.Writer{Protocol: s.program.Protocol}
	w.Value(v)
	return w.Buf
}

// eachPart calls do for 0 to n-1, several at once, and returns their errors. One that fails does not cancel the others,
// whose outcome would become unknown.
func eachPart(n int, do func(i int) error) []error {
	errs := make([]error, n)
	var g errgroup.Group
	g.SetLimit(partsAtOnce)
	for i := range n {
		g.Go(func() error {
			errs[i] = do(i)
			return nil
		})
	}
	g.Wait() // no function fails
	return errs
}

// splitOutcome sums up the parts of a command, over all its attempts.
type splitOutcome struct {
	// done means that a part has been carried out.
	done bool
	// err is the failure of a part, other than CROSSSLOT.
	err error
}

// add reports whether a part has to be tried again.
func (o *splitOutcome) add(err error) (again bool) {
	switch {
	case errors.Is(err, redis.ErrNotServed):
		return true
	case err == nil:
		o.done = true
	case o.err == nil || errors.Is(err, ErrOutcomeUnknown):
		o.err = err
	}
	return false
}

// failure answers a command that is incomplete. If a write has changed some shards, it must not look as if not done.
func (o *splitOutcome) failure(c *redis.Command) ([]byte, error) {
	if o.err == nil {
		o.err = fmt.Errorf("%w: slots are moving", ErrUnavailable)
	}
	if o.done && c.Is(redis.Write) && !errors.Is(o.err, ErrOutcomeUnknown) {
		return nil, fmt.Errorf("%w: the command was applied only in part: %v", ErrOutcomeUnknown, o.err)
	}
	return replyTo(o.err)
}

// splitByKey sends each shard the command with its own keys. Array replies are merged by position, integers summed.
func (s *sequence) splitByKey(ctx context.Context, c *redis.Command) ([]byte, error) {
	keys := s.args[1:]
	left := allIndexes(len(keys))
	var merged resp.Value
	var outcome splitOutcome
	for moving := new(moveWait); ; {
		parts := partition(s.c.Map(), s.program.Database, keys, left)
		replies := make([]resp.Value, len(parts))
		errs := eachPart(len(parts), func(i int) (err error) {
			args := withKeys(s.args, parts[i])
			replies[i], err = s.ask(ctx, shard.SlotIn(s.program.Database, args[1]), args...)
			return err
		})
		left = nil
		for i, err := range errs {
			if outcome.add(err) {
				left = append(left, parts[i]...)
			} else if err == nil {
				mergePart(&merged, replies[i], parts[i], len(keys))
			}
		}
		if outcome.err == nil && len(left) == 0 {
			return s.encode(merged), nil
		}
		if outcome.err != nil || !moving.wait(ctx, s.c) {
			return outcome.failure(c)
		}
	}
}

func allIndexes(n int) []int {
	indexes := make([]int, n)
	for i := range indexes {
		indexes[i] = i
	}
	return indexes
}

// withKeys returns a command whose arguments are all keys, with only some of them.
func withKeys(args [][]byte, indexes []int) [][]byte {
	part := append(make([][]byte, 0, 1+len(indexes)), args[0])
	for _, i := range indexes {
		part = append(part, args[1+i])
	}
	return part
}

// partition groups indexes of keys by shard.
func partition(m *shard.Map, db int, keys [][]byte, indexes []int) [][]int {
	parts := make(map[shard.ID][]int)
	for _, i := range indexes {
		id := m.ShardOf(shard.SlotIn(db, keys[i]))
		parts[id] = append(parts[id], i)
	}
	return slices.Collect(maps.Values(parts))
}

func mergePart(merged *resp.Value, part resp.Value, indexes []int, keys int) {
	merged.Kind, merged.Int = part.Kind, merged.Int+part.Int
	if part.Kind == resp.KindArray && merged.Elements == nil {
		merged.Elements = make([]resp.Value, keys)
	}
	for i, element := range part.Elements[:min(len(part.Elements), len(indexes))] {
		merged.Elements[indexes[i]] = element
	}
}

var okReply = resp.Value{Kind: resp.KindStatus, Bytes: []byte("OK")}

// merges has, for each way to merge the replies to a broadcast, the function that gets one reply of each shard, and
// the reply if DoOptions.Shards leaves no shard.
var merges = [...]struct {
	merge func([]resp.Value) resp.Value
	none  resp.Value
}{
	redis.MergeSum:    {sumReplies, resp.Value{Kind: resp.KindInt}},
	redis.MergeMax:    {greatestReply, resp.Value{Kind: resp.KindInt}},
	redis.MergeAnd:    {intersectReplies, resp.Value{Kind: resp.KindArray}},
	redis.MergeConcat: {joinReplies, resp.Value{Kind: resp.KindArray}},
	redis.MergeRandom: {pickReply, resp.Value{}},
	redis.MergeSame:   {firstReply, okReply},
}

// broadcastSlots returns a slot of each shard that the command concerns.
func broadcastSlots(m *shard.Map, db int, c *redis.Command) (slots []shard.Slot) {
	if db != 0 && !c.AllDatabases() {
		return []shard.Slot{shard.SlotIn(db, nil)}
	}
	for _, s := range m.Shards() {
		if len(s.Ranges) > 0 {
			slots = append(slots, shard.Slot(s.Ranges[0].From))
		}
	}
	return slots
}

// wantedSlots is broadcastSlots under DoOptions.Shards.
func (s *sequence) wantedSlots(m *shard.Map, c *redis.Command) []shard.Slot {
	slots := broadcastSlots(m, s.program.Database, c)
	if wanted := s.options.Shards; wanted != nil && c.Is(redis.Keyspace) {
		slots = slices.DeleteFunc(slots, func(slot shard.Slot) bool { return !wanted(m.ShardOf(slot)) })
	}
	return slots
}

// askAll runs a command on every shard that it concerns. A shard refuses a request by a map that lacks one of its
// moves, and the client then fetches the map. So if the map has no new move afterwards, each slot was covered once.
// Otherwise the command is repeated, which is harmless for all of them.
func (s *sequence) askAll(ctx context.Context, c *redis.Command) ([]byte, error) {
	var outcome splitOutcome
	for moving := new(moveWait); ; {
		rt := s.c.routes.Load()
		slots := s.wantedSlots(rt.m, c)
		if len(slots) == 0 {
			return s.encode(merges[c.Merge].none), nil
		}
		replies := make([]resp.Value, len(slots))
		errs := eachPart(len(slots), func(i int) (err error) {
			if c.Flushes() {
				replies[i], err = s.flush(ctx, c, slots[i])
			} else {
				replies[i], err = s.ask(ctx, slots[i], s.args...)
			}
			return err
		})
		again := s.c.routes.Load().slotsEpoch != rt.slotsEpoch
		for i, err := range errs {
			outcome.done = outcome.done || replies[i].Kind != 0 && c.Flushes() // see flush
			again = outcome.add(err) || again
		}
		if outcome.err == nil && !again {
			if c.Merge == redis.MergeAnd && s.across { // a script that one shard has is copied to any that needs it
				return s.encode(uniteReplies(replies)), nil
			}
			return s.encode(merges[c.Merge].merge(replies)), nil
		}
		if outcome.err != nil || !moving.wait(ctx, s.c) {
			return outcome.failure(c)
		}
	}
}

// flush deletes a shard's keys in steps, so that other commands run in between. A reply beside an error means that some
// keys were deleted.
func (s *sequence) flush(ctx context.Context, c *redis.Command, slot shard.Slot) (resp.Value, error) {
	isMode := func(mode string) bool { return redis.IsWord(s.args[1], mode) }
	if len(s.args) > 2 || len(s.args) == 2 && !isMode("sync") && !isMode("async") {
		return resp.Value{}, resp.Error("ERR syntax error")
	}
	scope := "db"
	if c.AllDatabases() {
		scope = "all"
	}
	for cursor, begun := []byte(nil), false; ; begun = true {
		next, err := s.ask(ctx, slot, []byte("flushstep"), []byte(scope), cursor)
		switch {
		case err != nil && begun:
			return okReply, err
		case err != nil:
			return resp.Value{}, err
		case next.IsNull():
			return okReply, nil
		}
		cursor = next.Bytes
	}
}

func firstReply(replies []resp.Value) resp.Value { return replies[0] }

func sumReplies(replies []resp.Value) resp.Value {
	for _, r := range replies[1:] {
		replies[0].Int += r.Int
	}
	return replies[0]
}

func greatestReply(replies []resp.Value) resp.Value {
	return slices.MaxFunc(replies, func(a, b resp.Value) int { return cmp.Compare(a.Int, b.Int) })
}

func joinReplies(replies []resp.Value) resp.Value {
	for _, r := range replies[1:] {
		replies[0].Elements = append(replies[0].Elements, r.Elements...)
	}
	return replies[0]
}

// pickReply returns a random reply that is not null, if there is one.
func pickReply(replies []resp.Value) resp.Value {
	null := replies[0]
	if replies = slices.DeleteFunc(replies, resp.Value.IsNull); len(replies) == 0 {
		return null
	}
	return replies[rand.IntN(len(replies))]
}

// intersectReplies and uniteReplies merge arrays of 0 and 1.
func intersectReplies(replies []resp.Value) resp.Value {
	return mergeElements(replies, func(a, b int64) int64 { return a & b })
}

func uniteReplies(replies []resp.Value) resp.Value {
	return mergeElements(replies, func(a, b int64) int64 { return a | b })
}

func mergeElements(replies []resp.Value, merge func(a, b int64) int64) resp.Value {
	all := replies[0].Elements
	for _, r := range replies[1:] {
		for i := range min(len(all), len(r.Elements)) {
			all[i].Int = merge(all[i].Int, r.Elements[i].Int)
		}
	}
	return replies[0]
}
