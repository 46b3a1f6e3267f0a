package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/dev"
	"github.com/ostraka-db/ostraka/shard"
)

func TestChangesRefuseBadArguments(t *testing.T) {
	for line, want := range map[string]string{
		"add-node n4":                            "expected ID=HOST:PORT",
		"add-node =db4:7400":                     "expected ID=HOST:PORT",
		"remove-node":                            "accepts 1 arg",
		"reshard":                                "--shards is required",
		"reshard --shards 0":                     "between 1 and 256",
		"reshard --shards 257":                   "between 1 and 256",
		"move --to-shard 2":                      "--slots is required",
		"move --slots 1-2":                       "--to-shard is required",
		"move --slots 5-4 --to-shard 2":          "0 <= A <= B <= 16383",
		"move --slots 0-16384 --to-shard 2":      "0 <= A <= B <= 16383",
		"move --slots 1,2 --to-shard 2":          "expected a slot or a range",
		"move --slots 1-2 --to-shard 4294967298": "out of range",
		"set replicas 8":                         "from 1 to 7",
		"set balancer yes":                       "expected on or off",
		"set bandwidth 5M":                       "expected a size",
		"set repair-after soon":                  "expected seconds or a duration",
		"set eviction all --dry-run":             "expected none, lru or ttl",
		"set shards 3":                           "unknown setting",
		"jobs cancel first":                      "not a job's ID",
		"jobs cancle 3":                          "did you mean cancel",
	} {
		got := newFake().ostraka(t, "", nil, strings.Fields("cluster "+line)...)
		if got.code != exitUsage || !strings.Contains(got.errOut, want) {
			t.Errorf("%s: got %+v, want a usage error with %q", line, got, want)
		}
	}
}

func TestSlotRangesIncludeBothEnds(t *testing.T) {
	for text, want := range map[string]shard.Range{"7": {From: 7, To: 8}, "0-16383": {From: 0, To: 16384}} {
		if from, to, err := parseSlots(text); err != nil || from != want.From || to != want.To {
			t.Errorf("%s: got [%d, %d), %v", text, from, to, err)
		}
	}
}

func TestJobProgress(t *testing.T) {
	start := time.Unix(1000, 0)
	for want, job := range map[string]client.Job{
		"queued": {State: client.JobQueued},
		"10/40 slots, 1.0 MiB of 4.0 MiB, 512.0 KiB/s, 6s left": {State: client.JobRunning, SlotsDone: 10,
			SlotsTotal: 40, BytesDone: 1 << 20, BytesTotal: 4 << 20, BytesPerSecond: 1 << 19, LeftMs: new(int64(6100))},
		"0/2 replicas, waiting: n3 is unreachable": {State: client.JobRunning, ReplicasTotal: 2,
			Waiting: "n3 is unreachable"},
		"in 3s, error: no memory": {State: client.JobFailed, Started: start, Finished: start.Add(3 * time.Second),
			Error: "no memory"},
	} {
		if got := jobProgress(job); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestDevWaitsOnlyForItsOwnMembers(t *testing.T) {
	own := []dev.Node{{ID: "n1"}, {ID: "n2"}}
	for _, test := range []struct {
		nodes, leader string
		ready         bool
		note          string
	}{
		{"n1=up n2=up", "n1", true, ""},
		{"n1=up n2=up", "", false, ""},
		{"n1=up n2=unreachable", "n1", false, ""},
		{"n1=up n2=up n3=up", "n3", true, ""},
		{"n2=up", "n2", true, "n1 was removed"},
		{"n1=up n2=up n3=unreachable", "", true, "dev does not start it"},
	} {
		status := &client.Status{Shards: []client.ShardStatus{{Leader: test.leader}}}
		for node := range strings.FieldsSeq(test.nodes) {
			id, state, _ := strings.Cut(node, "=")
			status.Nodes = append(status.Nodes, client.NodeStatus{ID: id, State: state})
		}
		notes, ok := ready(status, own)
		if ok != test.ready || (len(notes) > 0) != (test.note != "") ||
			!strings.Contains(strings.Join(notes, "\n"), test.note) {
			t.Errorf("%s: ready %t, notes %q", test.nodes, ok, notes)
		}
	}
}
