package client

import (
	"cmp"
	"context"

	"github.com/ostraka-db/ostraka/shard"
)

// lane is the commands of a group for one shard, under DoOptions.OrderPerKey.
type lane struct {
	sequence
	// answers have arrived, and wait for those to earlier commands of other lanes.
	answers []laneAnswer
}

type laneAnswer struct {
	raw []byte
	err error
}

func (l *lane) keep(raw []byte, err error) { l.answers = append(l.answers, laneAnswer{raw, err}) }

// runLanes is step for a group whose commands each need one shard. A lane makes its next request only when all its
// replies have been passed on, so memory holds those of one request for each shard.
func (s *sequence) runLanes(ctx context.Context, m *shard.Map, g group, reply func([]byte, error)) (later error) {
	lanes, laneOf := s.divide(m, g)
	for _, l := range laneOf {
		for len(l.answers) == 0 {
			if l.size == streamed { // its parts cannot wait in memory, so it has waited for its turn
				l.advance(ctx, l.keep)
			} else {
				refill(ctx, lanes)
			}
		}
		a := l.answers[0]
		l.answers, later = l.answers[1:], cmp.Or(later, errorOfLater(a.err))
		reply(a.raw, a.err)
	}
	s.rest = s.rest[g.bytes:]
	return later
}

// divide returns the lanes of a group, and that of each command.
func (s *sequence) divide(m *shard.Map, g group) (lanes map[shard.ID]*lane, laneOf []*lane) {
	options := s.options
	options.OrderPerKey, options.Room = false, nil
	lanes, laneOf = make(map[shard.ID]*lane), make([]*lane, 0, g.count)
	for rest := s.program.Commands; len(rest) > 0; {
		c, after, _ := s.decode(rest) // laneGroup has checked it
		slot, _ := s.place(m, s.program.Database, c)
		l := lanes[m.ShardOf(slot)]
		if l == nil {
			l = new(lane)
			l.begin(s.c, &s.program, options)
			l.rest, lanes[m.ShardOf(slot)] = nil, l
		}
		l.rest, laneOf, rest = append(l.rest, rest[:len(rest)-len(after)]...), append(laneOf, l), after
	}
	return lanes, laneOf
}

// refill gets further answers for the lanes that have none left.
func refill(ctx context.Context, lanes map[shard.ID]*lane) {
	var empty []*lane
	for _, l := range lanes {
		if len(l.answers) == 0 && len(l.rest) > 0 {
			empty = append(empty, l)
		}
	}
	eachPart(len(empty), func(i int) error {
		for l := empty[i]; len(l.answers) == 0 && l.size != streamed; {
			l.advance(ctx, l.keep)
		}
		return nil
	})
}
