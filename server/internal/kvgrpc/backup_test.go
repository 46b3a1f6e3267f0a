package kvgrpc

import (
	"testing"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

func TestSlotFilter(t *testing.T) {
	set, err := slotFilter([]*pb.SlotRange{{From: 1, To: 3}, {From: 3, To: 4}, {From: 9, To: shard.SlotCount}})
	if err != nil || set[0] || !set[1] || !set[3] || set[4] || !set[shard.SlotCount-1] {
		t.Errorf("wrong slots, or an error: %v", err)
	}
	for _, ranges := range [][]*pb.SlotRange{
		{nil},
		{{From: 2, To: 1}},
		{{To: shard.SlotCount + 1}},
		{{To: 5}, {From: 4, To: 6}},
	} {
		if _, err := slotFilter(ranges); err == nil {
			t.Errorf("%v is accepted", ranges)
		}
	}
}
