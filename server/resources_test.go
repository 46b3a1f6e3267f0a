package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/raftfsm"
)

type fastClock struct{ raftfsm.Clock }

func (c fastClock) WallMilli() int64 { return c.Clock.WallMilli() + 3000 }

func TestStatusShowsClockOffsetsAndAnUnfinishedRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		c.stops[1]()
		c.configs[1].Clock = fastClock{raftfsm.NewSystemClock()}
		c.run(1)
		time.Sleep(10 * time.Second) // virtual
		admin := c.adminVia("n1:1")

		first, none := client.UnfinishedRestore{Floor: 7, Backup: "a"}, client.UnfinishedRestore{}
		later := client.UnfinishedRestore{Floor: 7, Backup: "a", Done: 100}
		for _, step := range []struct {
			expected   uint64
			next, want client.UnfinishedRestore
		}{
			{0, first, first},
			{0, client.UnfinishedRestore{Floor: 8, Backup: "b"}, first},
			{0, none, first},
			{7, none, none},
			{7, later, none},
			{0, later, later},
		} {
			if got, err := admin.SwapRestore(ctx, step.expected, step.next); err != nil || got != step.want {
				t.Fatalf("%+v: got %+v, %v", step, got, err)
			}
		}

		time.Sleep(time.Second) // virtual
		status, err := admin.Status(ctx)
		if err != nil || status.Restore != later {
			t.Fatalf("%+v, %v", status, err)
		}
		for i, want := range []int64{0, 3000, 0} {
			r := status.Nodes[i].Resources
			if off := r.ClockOffsetMs - want; max(off, -off) > r.ClockErrorMs+1 || r.OpenFilesLimit == 0 {
				t.Errorf("node %d: %+v, want an offset of %d ms", i+1, r, want)
			}
		}
	})
}
