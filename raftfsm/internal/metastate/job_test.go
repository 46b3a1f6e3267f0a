package metastate

import (
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/ostraka-db/ostraka/shard"
)

func twoShards(t *testing.T) *ClusterState {
	t.Helper()
	m, err := shard.Initial([]shard.Node{{ID: "n1"}}, 2, 1, 2)
	if err != nil {
		t.Fatal(err)
	}
	return &ClusterState{ClusterID: "c", FormatLevel: ChangeLevel, Map: m, NextReplica: 4,
		Meta: []Member{{Node: "n1", Replica: 1, Voter: true}}}
}

func TestStateWithoutJobsHasOnlyTheFieldsOfLevel3(t *testing.T) {
	var fields map[string]msgpack.RawMessage
	if err := msgpack.Unmarshal(EncodeState(twoShards(t)), &fields); err != nil {
		t.Fatal(err)
	}
	want := []string{"c", "e", "f", "i", "l", "m", "n", "r", "s"}
	if got := slices.Sorted(maps.Keys(fields)); !slices.Equal(got, want) {
		t.Errorf("fields %v, want %v", got, want)
	}
}

func TestJobsSurviveEncodingAndCountMoveResults(t *testing.T) {
	s, slots := twoShards(t), []shard.Range{{From: 0, To: 10}}
	s.Settings = Settings{Replicas: 1, BalancerOff: true, RepairAfter: time.Minute, BytesPerSecond: 1 << 20}
	s.Retired, s.NextShard = []Retirement{{Shard: 7, At: 5}}, 8
	s.Jobs = []Job{{ID: 1, Change: Change{Kind: JobMove, Slots: slots[0], ToShard: 2}, StartedAt: 1, PlannedAt: 2,
		Transfers: []shard.SlotMove{{From: 1, To: 2, Ranges: slots}}}}
	end := func(r MoveResult) Job {
		t.Helper()
		planned, err := s.WithMove(Move{From: 1, To: 2, Ranges: slots})
		if err != nil {
			t.Fatal(err)
		}
		r.ID = planned.Moves[0].ID
		ended, err := planned.WithMoveResult(r)
		if err != nil {
			t.Fatal(err)
		}
		if s, err = DecodeState(EncodeState(ended)); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(s.Jobs, ended.Jobs) || s.Settings != ended.Settings ||
			!slices.Equal(s.Retired, ended.Retired) || s.NextShard != 8 {
			t.Fatalf("decoded %+v, want %+v", s, ended)
		}
		return s.Jobs[0]
	}
	if j := end(MoveResult{Aborted: "timeout"}); j.Aborts != 1 || j.Reason != "timeout" || j.Work != (Work{}) {
		t.Errorf("after an abort: %+v", j)
	}
	if j := end(MoveResult{Bytes: 99}); j.Aborts != 0 || j.Reason != "" || j.Work != (Work{Slots: 10, Bytes: 99}) {
		t.Errorf("after a move: %+v", j)
	}
	s.Jobs[0].Transfers[0].Ranges[0].To = shard.SlotCount + 1
	if _, err := DecodeState(EncodeState(s)); err == nil {
		t.Error("a job with slots out of range was decoded")
	}
}
