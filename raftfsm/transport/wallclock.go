package transport

import (
	"context"
	"fmt"

	"github.com/ostraka-db/ostraka/shard"
)

// OnWallClock sets the clock, in Unix milliseconds, that peers read with WallClock.
func (t *Transport) OnWallClock(read func() int64) { t.wallClock.Store(&read) }

// WallClock returns a peer's wall clock in Unix milliseconds, as read at some moment during the call. On the wire it is
// a ReadConfirm without groups. It fails at once while the link is down, and returns by ctx at the latest.
func (t *Transport) WallClock(ctx context.Context, node shard.NodeID) (int64, error) {
	reply, err := t.confirm(ctx, node, nil)
	if err != nil {
		return 0, err
	}
	if reply.WallMs == nil {
		return 0, fmt.Errorf("transport: node %s does not report its clock", node)
	}
	return reply.GetWallMs(), nil
}
