package client

import (
	"context"
	"fmt"

	"github.com/ostraka-db/ostraka/proto/redis"
)

// Room is memory for replies, which a server that passes them on shares among its callers. The size of a reply is known
// only afterwards. So a read whose replies find no room drops them, waits with no memory held, and runs again.
type Room interface {
	// Take reports whether replies of that size may be kept.
	Take(bytes int) bool
	// Await waits until it has taken the room.
	Await(ctx context.Context, bytes int) error
	// Release returns what was taken, if anything.
	Release()
}

// sendWithRoom is send within DoOptions.Room.
func (s *sequence) sendWithRoom(ctx context.Context, g group) (programAnswer, error) {
	a, err := s.send(ctx, g)
	room, bytes := s.options.Room, len(a.replies)
	if err != nil || room == nil || g.flags&redis.Write != 0 || room.Take(bytes) {
		return a, err
	}
	if err := room.Await(ctx, bytes); err != nil {
		return programAnswer{}, fmt.Errorf("%w: waiting for memory: %w", ErrUnavailable, err)
	}
	return s.send(ctx, g)
}
