package wal

import (
	"testing"
	"time"
)

// Every sync is counted once, below the first bound that it does not pass.
func TestSyncTimes(t *testing.T) {
	l := open(t, testConfig(t, newMem(t)))
	must(t, l.Close())
	before := l.Stats()
	for _, step := range []struct {
		took  time.Duration
		bound int
	}{
		{0, 0},
		{SyncTimeMin, 0},
		{SyncTimeMin + 1, 1},
		{2 * SyncTimeMin, 1},
		{time.Millisecond, 5},
		{SyncTimeMin << (syncTimes - 2), syncTimes - 2},
		{time.Minute, syncTimes - 1},
	} {
		l.stats.synced(step.took)
		after := l.Stats()
		before.RecentSync = after.RecentSync
		before.Syncs++
		before.Syncing += step.took
		before.SyncTimes[step.bound]++
		if after != before {
			t.Errorf("%s: %+v, want %+v", step.took, after, before)
		}
	}
}

func TestRecentSyncIsAMedian(t *testing.T) {
	var s stats
	for _, step := range []struct {
		syncs      int
		took, want time.Duration
	}{
		{3, time.Second, 0},
		{13, time.Millisecond, time.Millisecond},
		{8, time.Second, time.Second},
		{9, time.Millisecond, time.Millisecond},
	} {
		for range step.syncs {
			s.synced(step.took)
		}
		if got := s.recentMedian(); got != step.want {
			t.Errorf("after %+v: %v", step, got)
		}
	}
}
