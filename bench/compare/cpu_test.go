package main

import (
	"math"
	"testing"
	"time"
)

func TestUseBetweenSamples(t *testing.T) {
	at := time.Now()
	before := cpuSample{at: at, machine: 10 * time.Second, client: time.Second, groups: map[int]time.Duration{1: time.Second, 2: time.Second, 3: 0}}
	after := cpuSample{at: at.Add(2 * time.Second), machine: 14 * time.Second, client: 2 * time.Second,
		groups: map[int]time.Duration{1: 2 * time.Second, 2: 1200 * time.Millisecond, 3: 400 * time.Millisecond, 9: time.Hour}}
	got := after.since(before, []int{1}, []int{2, 3})
	for _, c := range []struct {
		what      string
		got, want float64
	}{{"server", got.Server, 0.5}, {"idle", got.Idle, 0.3}, {"client", got.Client, 0.5}, {"others", got.Others, 0.7}} {
		if math.Abs(c.got-c.want) > 1e-9 {
			t.Errorf("%s used %g cores, want %g", c.what, c.got, c.want)
		}
	}
	if (cpuSample{}).since(cpuSample{}, nil, nil) != (cpuUse{}) {
		t.Error("no time, but use")
	}
}

func TestCountingSystemCalls(t *testing.T) {
	trace := "101   fdatasync(9)                      = 0\n" +
		"102 fsync(7 <unfinished ...>\n" +
		"101 fdatasync(9 <unfinished ...>\n" +
		"102 <... fsync resumed>)              = 0\n" +
		"101 <... fdatasync resumed>)          = 0\n" +
		"103 +++ exited with 0 +++\n" +
		"101 sync_file_range(3, 0, 10, 2) = 0\n" +
		"101 restart_syscall(<... resuming interrupted fsync ...>) = 0\n"
	if got := countCalls([]byte(trace)); got != 4 {
		t.Errorf("%d calls, want 4", got)
	}
	for _, c := range []struct {
		perNode []int
		want    bool
	}{{[]int{20, 20, 0}, true}, {[]int{0, 25, 20}, true}, {[]int{19, 20, 1}, true}, {[]int{60, 19, 0}, false}, {[]int{20, 19, 0}, false}, {nil, false}} {
		if got := (syncCount{Counted: true, Writes: 20, PerNode: c.perNode}).onMajority(); got != c.want {
			t.Errorf("%v: %v", c.perNode, got)
		}
	}
}
