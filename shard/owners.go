package shard

import "slices"

// ownerTable tells the shard of each slot. Every call looks one up, at random, and 64 KiB of them are not in the processor's cache when it
// comes. But shards own long runs, so that most blocks of slots have one owner, and those of all blocks take half a kilobyte.
type ownerTable struct {
	ofBlock [SlotCount / blockSlots]ID // 0: it has several
	ofSlot  [SlotCount]ID
}

const blockSlots = 128

// fillBlocks is called once all slots have their owner.
func (t *ownerTable) fillBlocks() {
	for i := range t.ofBlock {
		if block := t.ofSlot[i*blockSlots:][:blockSlots]; slices.Min(block) == slices.Max(block) {
			t.ofBlock[i] = block[0]
		}
	}
}

func (t *ownerTable) of(slot Slot) ID {
	if id := t.ofBlock[slot/blockSlots]; id != 0 {
		return id
	}
	return t.ofSlot[slot]
}
