package console

import (
	"cmp"
	"context"
	"math"
	"slices"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	binCount = 256
	topSlots = 5
)

// usage is what some slots hold, and their operations per second.
type usage struct {
	Keys   int64   `json:"keys"`
	Bytes  int64   `json:"bytes"`
	Reads  float64 `json:"reads"`
	Writes float64 `json:"writes"`
}

func (u usage) plus(s *pb.SlotUsage) usage {
	round := func(rate float64) float64 { return math.Round(rate*100) / 100 }
	return usage{u.Keys + s.GetKeys(), u.Bytes + s.GetBytes(),
		round(u.Reads + s.GetReadsPerSecond()), round(u.Writes + s.GetWritesPerSecond())}
}

type slotUsage struct {
	Slot  uint32 `json:"slot"`
	Shard uint32 `json:"shard"`
	usage
}

// slotsView is the response of api/slots. Its size does not grow with the data.
type slotsView struct {
	// Bins divide the slots evenly, in order.
	Bins    [binCount]usage  `json:"bins"`
	Shards  map[uint32]usage `json:"shards"`
	Hottest []slotUsage      `json:"hottest"`
	Largest []slotUsage      `json:"largest"`
	Silent  []string         `json:"silent"`
}

func (c *Console) serveSlots(r *request) (*document, error) { return c.slots.get(r) }

func (c *Console) fetchSlots(ctx context.Context) (*document, error) {
	usage, err := c.cfg.Admin.Usage(ctx, &pb.UsageRequest{Slots: true})
	if err != nil {
		return nil, err
	}
	return newCompressedJSON(newSlotsView(usage))
}

func newSlotsView(r *pb.UsageResponse) *slotsView {
	v := &slotsView{Shards: make(map[uint32]usage), Silent: r.GetSilent()}
	for _, s := range r.GetSlots() {
		bin := &v.Bins[min(s.GetSlot()/(shard.SlotCount/binCount), binCount-1)]
		*bin, v.Shards[s.GetShard()] = bin.plus(s), v.Shards[s.GetShard()].plus(s)
	}
	v.Hottest = top(r.GetSlots(), func(s *pb.SlotUsage) float64 { return s.GetReadsPerSecond() + s.GetWritesPerSecond() })
	v.Largest = top(r.GetSlots(), func(s *pb.SlotUsage) float64 { return float64(s.GetBytes()) })
	return v
}

// top returns the slots with the highest measures above zero. It reorders its argument.
func top(slots []*pb.SlotUsage, measure func(*pb.SlotUsage) float64) (highest []slotUsage) {
	slices.SortFunc(slots, func(a, b *pb.SlotUsage) int {
		return cmp.Or(cmp.Compare(measure(b), measure(a)), cmp.Compare(a.GetSlot(), b.GetSlot()))
	})
	for _, s := range slots[:min(len(slots), topSlots)] {
		if measure(s) > 0 {
			highest = append(highest, slotUsage{s.GetSlot(), s.GetShard(), usage{}.plus(s)})
		}
	}
	return highest
}
