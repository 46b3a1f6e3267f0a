package metastate

import (
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
)

// Move is a planned move of slots from one shard to another. The source's leader carries it out, and the move stays in
// the state until that has reported its result. A shard takes part in one move at a time.
type Move struct {
	// ID is the epoch at which the move was planned, so later moves have higher IDs.
	ID     shard.Epoch   `msgpack:"i"`
	From   shard.ID      `msgpack:"f"`
	To     shard.ID      `msgpack:"t"`
	Ranges []shard.Range `msgpack:"r"`
	// BytesPerSecond limits the copy; 0: no limit.
	BytesPerSecond int64 `msgpack:"b,omitempty"`
	// Cancelled asks for an abort. A move that is past its point of no return completes all the same.
	Cancelled bool `msgpack:"c,omitempty"`
}

// MoveResult is how a move ended.
type MoveResult struct {
	ID shard.Epoch
	// Aborted is why the slots stay at the source; empty if they have moved.
	Aborted string
	// FromVersion and ToVersion are the versions of the two shards' markers.
	FromVersion, ToVersion uint64
	// Keys and Bytes are what the slots held when they moved.
	Keys, Bytes int64
}

// MoveOf returns the move that a shard takes part in.
func (s *ClusterState) MoveOf(id shard.ID) (Move, bool) {
	at := slices.IndexFunc(s.Moves, func(m Move) bool { return m.From == id || m.To == id })
	if at < 0 {
		return Move{}, false
	}
	return s.Moves[at], true
}

// WithMove returns the state at the next epoch, which becomes the move's ID, with a move planned. It is an error unless
// the source owns the slots and neither shard is in another move.
func (s *ClusterState) WithMove(m Move) (*ClusterState, error) {
	next, err := s.change().done()
	if err != nil {
		return nil, err
	}
	m.ID = next.Map.Epoch()
	next.Moves = append(slices.Clone(s.Moves), m)
	if err := next.checkMoves(); err != nil {
		return nil, err
	}
	return next, nil
}

// WithMoveResult ends a move and, unless it was aborted, publishes the slots' new owner. It returns s itself if the
// move has ended already.
func (s *ClusterState) WithMoveResult(r MoveResult) (*ClusterState, error) {
	at := slices.IndexFunc(s.Moves, func(m Move) bool { return m.ID == r.ID })
	if at < 0 {
		return s, nil
	}
	m, next := s.Moves[at], *s
	next.Moves = slices.Delete(slices.Clone(s.Moves), at, at+1)
	next.Jobs = s.jobsAfter(m, r)
	if r.Aborted != "" {
		return next.change().done()
	}
	var err error
	next.Map, err = s.Map.WithMoved(shard.SlotMove{From: m.From, To: m.To, Ranges: m.Ranges}, r.FromVersion, r.ToVersion)
	if err != nil {
		return nil, err
	}
	return &next, nil
}

// checkMoves returns nil if every move could be published.
func (s *ClusterState) checkMoves() error {
	busy := make(map[shard.ID]bool)
	for _, m := range s.Moves {
		for _, id := range []shard.ID{m.From, m.To} {
			if _, known := s.Map.Shard(id); !known || busy[id] {
				return fmt.Errorf("move %d: shard %d does not exist, or is in another move", m.ID, id)
			}
			busy[id] = true
		}
		if len(m.Ranges) == 0 {
			return fmt.Errorf("move %d has no slots", m.ID)
		}
		if err := shard.CheckRanges(m.Ranges); err != nil {
			return fmt.Errorf("move %d: %w", m.ID, err)
		}
		for _, slot := range shard.SlotsIn(m.Ranges) {
			if owner := s.Map.ShardOf(shard.Slot(slot)); owner != m.From {
				return fmt.Errorf("move %d: slot %d belongs to shard %d, not %d", m.ID, slot, owner, m.From)
			}
		}
	}
	return nil
}
