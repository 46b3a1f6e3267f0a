package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// usageKeysMax bounds the hottest and the largest keys of an answer.
const usageKeysMax = 128

// Usage implements ostrakapb.AdminServer. Sizes and writes come from the shards' leaders, reads from all replicas.
func (s *Service) Usage(ctx context.Context, r *ostrakapb.UsageRequest) (*ostrakapb.UsageResponse, error) {
	m := s.node.Map()
	if m == nil {
		return nil, reqerr.NoMap(s.node)
	}
	if r.GetKeys() > usageKeysMax {
		return nil, reqerr.Field("keys", fmt.Sprintf("%d is over the limit of %d", r.GetKeys(), usageKeysMax))
	}
	request := &ostrakapb.UsageRequest{Local: true, Slots: r.GetSlots(), Keys: r.GetKeys()}
	local := func() *ostrakapb.UsageResponse { return hideKeys(ctx, usageOf(s.node.Host(), request)) }
	if r.GetLocal() {
		return local(), nil
	}
	parts := control.AskEach(ctx, s.node, m, local,
		func(ctx context.Context, conn *grpc.ClientConn, _ shard.NodeID) (*ostrakapb.UsageResponse, error) {
			return ostrakapb.NewAdminClient(conn).Usage(ctx, request)
		})
	answer := mergeUsage(parts, int(request.Keys))
	for i, described := range m.Nodes() {
		if parts[i] == nil {
			answer.Silent = append(answer.Silent, string(described.ID))
		}
	}
	return answer, nil
}

// hideKeys removes the keys that the caller may not read. Each node does so for its own part.
func hideKeys(ctx context.Context, part *ostrakapb.UsageResponse) *ostrakapb.UsageResponse {
	id := auth.FromContext(ctx)
	if id == nil || id.Node != "" || knownbad.UsageKeys { // the node itself asks
		return part
	}
	all := len(part.Hottest) + len(part.Largest)
	part.Hottest = slices.DeleteFunc(part.Hottest, func(h *ostrakapb.HotKey) bool { return !id.CanRead(h.Key) })
	part.Largest = slices.DeleteFunc(part.Largest, func(l *ostrakapb.LargeKey) bool { return !id.CanRead(l.Key) })
	part.KeysHidden = len(part.Hottest)+len(part.Largest) < all
	return part
}

// usageOf is one node's part. host is nil while the node is starting.
func usageOf(host *raftfsm.Host, r *ostrakapb.UsageRequest) *ostrakapb.UsageResponse {
	answer := new(ostrakapb.UsageResponse)
	if host == nil {
		return answer
	}
	for _, u := range host.Use(r.GetSlots(), int(r.GetKeys())) {
		addShardUse(answer, &u)
	}
	return answer
}

func addShardUse(answer *ostrakapb.UsageResponse, u *raftfsm.ShardUse) {
	rate := func(n uint64) float64 {
		if u.Window <= 0 {
			return 0
		}
		return float64(n) / u.Window.Seconds()
	}
	for _, s := range u.Slots {
		told := &ostrakapb.SlotUsage{Shard: uint32(u.Shard), Slot: uint32(s.Slot), ReadsPerSecond: rate(s.Reads)}
		if u.Leads {
			told.Keys, told.Bytes, told.Expiring = s.Stats.Keys, s.Stats.Bytes, s.Stats.Expiring
			told.WritesPerSecond = rate(s.Writes)
		}
		if told.Keys > 0 || told.ReadsPerSecond > 0 || told.WritesPerSecond > 0 {
			answer.Slots = append(answer.Slots, told)
		}
	}
	for _, h := range u.Hottest {
		db, name, _ := shard.SplitStoredKey(h.Key)
		told := &ostrakapb.HotKey{Shard: uint32(u.Shard), Slot: uint32(h.Slot), Database: uint32(db), Key: name,
			ReadsPerSecond: rate(h.Reads), ErrorPerSecond: rate(h.Error)}
		if u.Leads {
			told.WritesPerSecond = rate(h.Writes)
		}
		if shard.IsUserKey(h.Key) && told.ReadsPerSecond+told.WritesPerSecond > 0 {
			answer.Hottest = append(answer.Hottest, told)
		}
	}
	if !u.Leads {
		return
	}
	for _, l := range u.Largest {
		if db, name, _ := shard.SplitStoredKey(l.Key); shard.IsUserKey(l.Key) {
			answer.Largest = append(answer.Largest, &ostrakapb.LargeKey{Shard: uint32(u.Shard), Slot: uint32(l.Slot),
				Database: uint32(db), Key: name, Bytes: l.Bytes})
		}
	}
}

// mergeUsage adds nodes' parts up.
func mergeUsage(parts []*ostrakapb.UsageResponse, keys int) *ostrakapb.UsageResponse {
	slots := make(map[uint32]*ostrakapb.SlotUsage)
	hot := make(map[string]*ostrakapb.HotKey)
	answer := new(ostrakapb.UsageResponse)
	for _, part := range parts {
		for _, s := range part.GetSlots() {
			if sum := slots[s.GetSlot()]; sum != nil {
				sum.Keys, sum.Bytes, sum.Expiring = sum.Keys+s.Keys, sum.Bytes+s.Bytes, sum.Expiring+s.Expiring
				sum.ReadsPerSecond += s.ReadsPerSecond
				sum.WritesPerSecond += s.WritesPerSecond
				continue
			}
			slots[s.GetSlot()] = s
			answer.Slots = append(answer.Slots, s)
		}
		for _, h := range part.GetHottest() {
			key := string(shard.StoredKey(int(h.GetDatabase()), h.GetKey()))
			if sum := hot[key]; sum != nil {
				sum.ReadsPerSecond += h.ReadsPerSecond
				sum.WritesPerSecond += h.WritesPerSecond
				sum.ErrorPerSecond += h.ErrorPerSecond
				continue
			}
			hot[key] = h
			answer.Hottest = append(answer.Hottest, h)
		}
		answer.Largest = append(answer.Largest, part.GetLargest()...)
		answer.KeysHidden = answer.KeysHidden || part.GetKeysHidden()
	}
	slices.SortFunc(answer.Slots, func(a, b *ostrakapb.SlotUsage) int { return cmp.Compare(a.Slot, b.Slot) })
	slices.SortFunc(answer.Hottest, func(a, b *ostrakapb.HotKey) int {
		return cmp.Or(cmp.Compare(b.ReadsPerSecond+b.WritesPerSecond, a.ReadsPerSecond+a.WritesPerSecond),
			slices.Compare(a.Key, b.Key))
	})
	slices.SortFunc(answer.Largest, func(a, b *ostrakapb.LargeKey) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), slices.Compare(a.Key, b.Key))
	})
	answer.Hottest = answer.Hottest[:min(len(answer.Hottest), keys)]
	answer.Largest = answer.Largest[:min(len(answer.Largest), keys)]
	return answer
}
