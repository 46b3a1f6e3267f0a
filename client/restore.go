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
	// Head means that Value is the head of a collection. Its pages are items of their own, for which [shard.PagesOf]
	// gives a prefix, and must be restored by an earlier call. A later call must restore that prefix as a key, which
	// frees the pages if the head was left out.
	Head bool
}

// RestoreCounts says what became of the items of [Client.Restore], other than pages.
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
		case !shard.IsUserKey(items[p.index].Key):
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
			Floor: floor, Head: item.Head}
		if !item.Deadline.IsZero() {
			req.DeadlineMs = max(item.Deadline.UnixMilli(), 1)
		}
		op := Op{operation: restoreOp, key: item.Key, value: item.Value, otherBytes: len(item.Lease),
			header: &req.Header, message: &ostrakapb.Op{Op: &ostrakapb.Op_Restore{Restore: req}}}
		if item.Head || shard.IsReserved(item.Key) { // the limits on users' keys and values do not apply
			op.key, op.value = shard.SlotKey(shard.SlotOf(item.Key)), nil
			op.otherBytes += len(item.Key) + len(item.Value)
		}
		m.add(&op, new(ostrakapb.Header))
	}
	m.run(ctx)
	for i := range m.parts {
		if err := done(&m.parts[i]); err != nil {
			return err
		}
	}
	return nil
}

// UnfinishedRestore is the record that a cluster keeps while it holds only a part of a backup. The zero value means
// that there is none.
type UnfinishedRestore struct {
	// Floor is the one given to [Client.Restore]. It identifies the restore.
	Floor uint64 `json:"floor"`
	// Backup is the backup's ID, Point names the exact state, and Request is how the operator asked for it. Each has at
	// most 512 bytes.
	Backup  string `json:"backup"`
	Point   string `json:"point"`
	Request string `json:"request,omitempty"`
	// Done counts the backup's first items, which need not be written again.
	Done uint64 `json:"done"`
}

// SwapRestore replaces the cluster's record of an unfinished restore with next, if its Floor is expectedFloor, and
// returns the record as it is afterwards. With zero arguments it only reads.
//
// Errors: [ErrUnsupported] below format level 4, [ErrUnavailable], [ErrOutcomeUnknown]. It is safe to repeat.
func (a *Admin) SwapRestore(ctx context.Context, expectedFloor uint64,
	next UnfinishedRestore) (UnfinishedRestore, error) {
	req := &ostrakapb.SwapRestoreRequest{ExpectedFloor: expectedFloor, Next: &ostrakapb.UnfinishedRestore{
		Floor: next.Floor, Backup: next.Backup, Point: next.Point, Request: next.Request, Done: next.Done}}
	changes := expectedFloor != 0 || next.Floor != 0
	resp, err := callCluster(ctx, a, changes, ostrakapb.ClusterClient.SwapRestore, req)
	return restoreFromProto(resp.GetRestore()), err
}

func restoreFromProto(p *ostrakapb.UnfinishedRestore) UnfinishedRestore {
	return UnfinishedRestore{Floor: p.GetFloor(), Backup: p.GetBackup(), Point: p.GetPoint(), Request: p.GetRequest(),
		Done: p.GetDone()}
}
