package client

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// Commands that only read named keys need no coordinator. Each shard runs its part of them, and tells the stamps of
// their keys. Once all have answered, each is asked for the stamps again. A stamp changes with every write of its key,
// also if the key is absent before and after. So if none has changed, all replies were true between the two passes:
//
//	shard 1   ──read──────────┊─────stamps──
//	shard 2   ───────read─────┊──stamps─────
//
// A transaction that has committed but has not reached a shard yet holds its locks there, and reads wait for those.

// errReadChanged means that the two passes show no single moment. It does not leave DoAll.
var errReadChanged = errors.New("a key changed while it was read")

// readPlan is a group of reads, divided among shards.
type readPlan struct {
	parts  []*readPart
	pieces []readPiece
}

// readPart is what one shard is asked.
type readPart struct {
	id   shard.ID
	slot shard.Slot
	// keys are the arguments of KEYSTAMPS, with its name.
	keys     [][]byte
	commands []byte
	options  readOptions
	// The first pass sets these. replies holds those that have not been merged yet.
	stamps, replies []byte
}

// readPiece is a command, or the part of a split command that one shard runs. Pieces are in the order of the commands.
type readPiece struct {
	part *readPart
	// For a split command, indexes are the positions of the piece's keys among keyCount, and last marks its last piece.
	indexes  []int
	keyCount int
	last     bool
}

// readTwice runs the commands of s.program at one moment, or fails with errReadChanged.
func (s *sequence) readTwice(ctx context.Context, g group) (programAnswer, error) {
	rt := s.c.routes.Load()
	plan := s.planRead(rt.m)
	if g.count > 1 { // if the replies are large, each command is sent by itself
		for _, part := range plan.parts {
			part.options.replyBytesMax = unstreamedBytesMax
		}
	}
	for _, pass := range []func(context.Context, *readPart) error{s.readValues, s.checkStamps} {
		for _, err := range eachPart(len(plan.parts), func(i int) error { return pass(ctx, plan.parts[i]) }) {
			switch {
			case err == nil:
			case errors.Is(err, redis.ErrNotServed):
				return programAnswer{}, errReadChanged
			default:
				raw, err := replyTo(err)
				return programAnswer{replies: raw, refusedWhole: err == nil}, err
			}
		}
	}
	if s.c.routes.Load().slotsEpoch != rt.slotsEpoch { // the passes may have reached different shards
		return programAnswer{}, errReadChanged
	}
	replies, err := plan.merge(s.program.Protocol)
	return programAnswer{replies: replies}, err
}

func (s *sequence) planRead(m *shard.Map) (plan readPlan) {
	db := s.program.Database
	for rest := s.program.Commands; len(rest) > 0; {
		c, after, _ := s.decode(rest) // wideGroup has checked it
		slot, spans := s.place(m, db, c)
		if spans && c.Is(redis.PerKey) { // any other spans only if the map has just changed, and its shard refuses it
			plan.addSplit(m, db, s.args)
		} else {
			part := plan.partOf(m, slot)
			part.commands = append(part.commands, rest[:len(rest)-len(after)]...)
			for key := range c.Keys(s.args) {
				part.keys = append(part.keys, s.args[key.Index])
			}
			plan.pieces = append(plan.pieces, readPiece{part: part})
		}
		rest = after
	}
	return plan
}

func (p *readPlan) partOf(m *shard.Map, slot shard.Slot) *readPart {
	id := m.ShardOf(slot)
	i := slices.IndexFunc(p.parts, func(part *readPart) bool { return part.id == id })
	if i < 0 {
		i, p.parts = len(p.parts), append(p.parts, &readPart{id: id, slot: slot, keys: [][]byte{[]byte("keystamps")}})
	}
	return p.parts[i]
}

// addSplit adds a command whose arguments are all keys.
func (p *readPlan) addSplit(m *shard.Map, db int, args [][]byte) {
	keys := args[1:]
	for _, indexes := range partition(m, db, keys, allIndexes(len(keys))) {
		part, own := p.partOf(m, shard.SlotIn(db, keys[indexes[0]])), withKeys(args, indexes)
		part.commands, part.keys = resp.AppendCommand(part.commands, own...), append(part.keys, own[1:]...)
		p.pieces = append(p.pieces, readPiece{part: part, indexes: indexes, keyCount: len(keys)})
	}
	p.pieces[len(p.pieces)-1].last = true
}

func (s *sequence) readValues(ctx context.Context, part *readPart) (err error) {
	part.stamps, part.replies, err = s.readStamped(ctx, part, part.commands)
	return err
}

func (s *sequence) checkStamps(ctx context.Context, part *readPart) error {
	stamps, _, err := s.readStamped(ctx, part, nil)
	if err == nil && !bytes.Equal(stamps, part.stamps) {
		return errReadChanged
	}
	return err
}

// readStamped reads a part's stamps and runs commands, in one transaction. If that is rolled back, its reply is
// returned as a resp.Error.
func (s *sequence) readStamped(ctx context.Context, part *readPart, commands []byte) (stamps, replies []byte, _ error) {
	p := redis.Program{Database: s.program.Database, Protocol: s.program.Protocol, Atomic: true,
		Commands: append(resp.AppendCommand(nil, part.keys...), commands...)}
	r, err := s.c.query(ctx, part.slot, &p, &part.options)
	if err != nil {
		return nil, nil, err
	}
	header, replies, _ := bytes.Cut(r.GetReplies(), []byte("\r\n"))
	if text, failed := bytes.CutPrefix(header, []byte{byte(resp.KindError)}); failed {
		return nil, nil, resp.Error(text)
	}
	if stamps, replies, err = resp.Cut(replies); err != nil {
		return nil, nil, errMalformedReplies(err)
	}
	if resp.Kind(stamps[0]) != resp.KindBulk { // equal errors must not pass for equal stamps
		return nil, nil, errReadChanged
	}
	return stamps, replies, nil
}

// merge returns the replies in the order of the commands.
func (p *readPlan) merge(protocol resp.Protocol) ([]byte, error) {
	size := 0
	for _, part := range p.parts {
		size += len(part.replies)
	}
	w := resp.Writer{Protocol: protocol, Buf: make([]byte, 0, size)}
	var merged resp.Value
	for _, piece := range p.pieces {
		raw, rest, err := resp.Cut(piece.part.replies)
		if err != nil {
			return nil, errMalformedReplies(err)
		}
		if piece.part.replies = rest; piece.indexes == nil {
			w.Buf = append(w.Buf, raw...)
			continue
		}
		if v, _, _ := resp.Parse(raw); v.Kind == resp.KindError { // Cut has checked the framing
			merged = v
		} else if merged.Kind != resp.KindError {
			mergePart(&merged, v, piece.indexes, piece.keyCount)
		}
		if piece.last {
			w.Value(merged)
			merged = resp.Value{}
		}
	}
	return w.Buf, nil
}
