package client

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// RestoreItem is a key as a backup holds it.
type RestoreItem struct {
	Key, Value []byte
	Version    uint64
	// Deadline is when the key expires; zero if it does not, or if it is attached to Lease.
	Deadline time.Time
	Lease    []byte
}

// RestoreCounts says what became of the items of [Client.Restore].
type RestoreCounts struct {
	Restored uint64 `json:"restored"`
	// Expired were left out because their deadline has passed or their lease is gone.
	Expired uint64 `json:"expired"`
	// Newer were left out because their key has been written since the restore began.
	Newer uint64 `json:"newer"`
}

var restoreOp = declareWrite("restore", (*ostrakapb.OpResult).GetRestore, (*ostrakapb.RestoreResponse).GetVersion, nil)

// RaiseVersions raises every shard's write counter to at least floor, so that all later versions and fencing tokens are
// higher. It returns the highest counter, which is the floor to give to [Client.Restore].
//
// It needs the admin right and format level 4. Errors are as for [Client.Set].
func (c *Client) RaiseVersions(ctx context.Context, floor uint64) (highest uint64, err error) {
	// One request for each slot, not each shard: a shard could be missed while slots move.
	items := make([]RestoreItem, shard.SlotCount)
	for n, missing := 0, len(items); missing > 0; n++ {
		var digits [20]byte
		key := strconv.AppendInt(digits[:0], int64(n), 10)
		if item := &items[shard.SlotOf(key)]; item.Key == nil {
			item.Key = append(item.Key, key...)
			missing--
		}
	}
	err = c.restore(ctx, floor, items, func(p *keyRequest) error {
		highest = max(highest, p.result.GetRestore().GetVersion())
		return p.err
	})
	return highest, err
}

// Restore writes keys with the versions, deadlines and leases that they had in a backup; `ostraka backup restore` is
// built on it. A lease must be restored by an earlier call than its keys. It is not atomic, and is safe to repeat.
//
// floor comes from [Client.RaiseVersions], and must be the same for all calls of one restore. A key with a higher
// version is left alone. Another existing key is overwritten, and gets a new version if its own would go back. Watches
// do not see restored keys: they end with [ErrCompacted].
//
// It needs the admin right and format level 4. Errors are as for [Client.Set]; other items may have been written then.
func (c *Client) Restore(ctx context.Context, floor uint64, items []RestoreItem) (counts RestoreCounts, err error) {
	for i := range items {
		if items[i].Version == 0 {
			return counts, &InvalidError{Field: "version", Message: "must not be 0"}
		}
	}
	err = c.restore(ctx, floor, items, func(p *keyRequest) error {
		switch r := p.result.GetRestore(); {
		case errors.Is(p.err, ErrLeaseLost) || r.GetExpired():
			counts.Expired++
		case p.err != nil:
			return fmt.Errorf("key %.80q: %w", items[p.index].Key, p.err)
		case r.GetNewer():
			counts.Newer++
		default:
			counts.Restored++
		}
		return nil
	})
	return counts, err
}

// restore sends items and passes each finished request to done, until that fails.
func (c *Client) restore(ctx context.Context, floor uint64, items []RestoreItem, done func(*keyRequest) error) error {
	if err := c.needLevel(ctx, restoreLevel, "restores"); err != nil {
		return err
	}
	m := c.newMultiCall(kind{name: "restore", write: true}, len(items))
	defer m.release()
	for _, item := range items {
		req := &ostrakapb.RestoreRequest{Key: item.Key, Value: item.Value, Version: item.Version, Lease: item.Lease,
			Floor: floor}
		if !item.Deadline.IsZero() {
			req.DeadlineMs = max(item.Deadline.UnixMilli(), 1)
		}
		m.add(&Op{operation: restoreOp, key: item.Key, value: item.Value, otherBytes: len(item.Lease),
			header: &req.Header, message: &ostrakapb.Op{Op: &ostrakapb.Op_Restore{Restore: req}}},
			new(ostrakapb.Header))
	}
	m.run(ctx)
	for i := range m.parts {
		if err := done(&m.parts[i]); err != nil {
			return err
		}
	}
	return nil
}
