package shardstate

import (
	"fmt"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
)

func TestKeysOfOneHashTagAreDroppedInSlices(t *testing.T) {
	slot, mset := uint16(shard.SlotOfString("tag")), []string{"mset"}
	for i := range 5000 {
		mset = append(mset, fmt.Sprint(i, "{tag}"), "v")
	}
	for level, want := range map[uint32]int{4: 1, 5: 10} {
		running, restored := newRunHarness(t, 1, allSlots), newRunHarness(t, 1, allSlots)
		both := func(step Step) {
			running.step(step)
			restored.step(step)
		}
		running.m.Store().RaiseLevel(level)
		restored.m.Store().RaiseLevel(level)
		running.do(0, mset...)
		restored.do(0, mset...)
		both(Step{Kind: StepBegin, Peer: 2, Ranges: []shard.Range{{From: slot, To: slot + 1}}})
		both(Step{Kind: StepFence})
		both(Step{Kind: StepRelease})
		steps := 0
		for ; len(running.m.Store().HiddenSlots()) > 0; steps++ {
			restored.restart()
			both(Step{Kind: StepDrop, Number: 500})
			if a, b := running.m.Store().Stats(), restored.m.Store().Stats(); a != b {
				t.Fatalf("level %d: the replicas hold %+v and %+v", level, a, b)
			}
		}
		if steps != want {
			t.Errorf("level %d: %d steps, want %d", level, steps, want)
		}
	}
}
