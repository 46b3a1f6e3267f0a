package client

import (
	"context"
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Usage is the size of slots and keys, and their load over the last few seconds.
type Usage struct {
	// Slots are in ascending order. Empty, unused slots are omitted.
	Slots []SlotUsage `json:"slots,omitempty"`
	// Hottest and Largest are in descending order.
	Hottest []HotKey   `json:"hottest,omitempty"`
	Largest []LargeKey `json:"largest,omitempty"`
	// Silent lists the nodes that did not answer. Their figures are missing.
	Silent []string `json:"silent,omitempty"`
	// KeysHidden means that Hottest and Largest leave out keys that the user may not read.
	KeysHidden bool `json:"keys_hidden,omitempty"`
}

// SlotUsage is one slot's size and load. Reads are estimated from samples at all replicas.
type SlotUsage struct {
	Slot            shard.Slot `json:"slot"`
	Shard           shard.ID   `json:"shard"`
	Keys            int64      `json:"keys"`
	Bytes           int64      `json:"bytes"`
	Expiring        int64      `json:"expiring"`
	ReadsPerSecond  float64    `json:"reads_per_second"`
	WritesPerSecond float64    `json:"writes_per_second"`
}

// HotKey is a frequently used key. The rates are estimated from samples; their sum is too high by at most
// ErrorPerSecond.
type HotKey struct {
	Key             []byte     `json:"-"`
	Slot            shard.Slot `json:"slot"`
	Shard           shard.ID   `json:"shard"`
	ReadsPerSecond  float64    `json:"reads_per_second"`
	WritesPerSecond float64    `json:"writes_per_second"`
	ErrorPerSecond  float64    `json:"error_per_second"`
	// Database is the Redis database of the key.
	Database int `json:"redis_db,omitempty"`
}

// LargeKey is a large key. Bytes counts the key and its value.
type LargeKey struct {
	Key   []byte     `json:"-"`
	Slot  shard.Slot `json:"slot"`
	Shard shard.ID   `json:"shard"`
	Bytes int64      `json:"bytes"`
	// Database is the Redis database of the key.
	Database int `json:"redis_db,omitempty"`
}

// usageKeysMax is the most keys that a node reports.
const usageKeysMax = 128

// Usage reports the hottest and the largest keys, at most keys (0 to 128) of each, and every slot if slots is set. Only
// each shard's 16 largest keys are tracked. Errors: [ErrInvalid], [ErrNoEndpoint], [ErrUnavailable].
func (a *Admin) Usage(ctx context.Context, slots bool, keys int) (*Usage, error) {
	if err := checkRange("keys", keys, 0, usageKeysMax); err != nil {
		return nil, err
	}
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	var resp *ostrakapb.UsageResponse
	if err := a.query(ctx, func(ctx context.Context, n *node) (err error) {
		resp, err = n.admin.Usage(ctx, &ostrakapb.UsageRequest{Slots: slots, Keys: uint32(keys)})
		return err
	}); err != nil {
		return nil, fmt.Errorf("usage: %w", err)
	}
	u := &Usage{Silent: resp.GetSilent(), KeysHidden: resp.GetKeysHidden()}
	for _, s := range resp.GetSlots() {
		u.Slots = append(u.Slots, SlotUsage{Slot: shard.Slot(s.GetSlot()), Shard: shard.ID(s.GetShard()), Keys: s.GetKeys(), Bytes: s.GetBytes(),
			Expiring: s.GetExpiring(), ReadsPerSecond: s.GetReadsPerSecond(), WritesPerSecond: s.GetWritesPerSecond()})
	}
	for _, h := range resp.GetHottest() {
		u.Hottest = append(u.Hottest, HotKey{Key: h.GetKey(), Slot: shard.Slot(h.GetSlot()), Shard: shard.ID(h.GetShard()),
			ReadsPerSecond: h.GetReadsPerSecond(), WritesPerSecond: h.GetWritesPerSecond(),
			ErrorPerSecond: h.GetErrorPerSecond(), Database: int(h.GetDatabase())})
	}
	for _, l := range resp.GetLargest() {
		u.Largest = append(u.Largest, LargeKey{Key: l.GetKey(), Slot: shard.Slot(l.GetSlot()), Shard: shard.ID(l.GetShard()),
			Bytes: l.GetBytes(), Database: int(l.GetDatabase())})
	}
	return u, nil
}
