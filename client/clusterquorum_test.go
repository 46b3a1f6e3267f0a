package client

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

func TestRiskWithoutANode(t *testing.T) {
	for _, test := range []struct {
		voters   string // a letter for each; capitals are ready. The node to stop is a.
		changing bool
		want     string
	}{
		{"ABC", false, ""},
		{"aBC", false, ""},
		{"BCd", false, ""},
		{"ABCDe", false, ""},
		{"A", false, "0 of 1 voters would be left, 1 needed"},
		{"AB", false, "1 of 2 voters would be left, 2 needed"},
		{"ABc", false, "1 of 3 voters would be left, 2 needed; unreachable or behind: c"},
		{"ABCd", false, "2 of 4 voters would be left, 3 needed; unreachable or behind: d"},
		{"ABC", true, "a change of its voters is not committed yet"},
		{"", false, "it has no reachable leader"},
	} {
		q := &ostrakapb.Quorum{Changing: test.changing}
		for _, letter := range test.voters {
			node := strings.ToLower(string(letter))
			q.Voters = append(q.Voters, &ostrakapb.QuorumVoter{Node: node, Ready: letter < 'a'})
		}
		if got := riskWithout("a", q); got != test.want {
			t.Errorf("%s: got %q, want %q", test.voters, got, test.want)
		}
	}
}

// The one shard is on the first three nodes.
func TestCanStopBelowLevel4(t *testing.T) {
	for _, test := range []struct {
		nodes int
		down  []int
		stop  string
		want  []shard.ID
	}{
		{3, nil, "n1", nil},
		{3, []int{3}, "n3", nil},
		{3, []int{3}, "n1", []shard.ID{0, 1}},
		{5, []int{3}, "n1", []shard.ID{1}},
		{7, []int{4}, "n1", nil},
		{7, []int{4, 5}, "n1", []shard.ID{0}},
	} {
		s := &Status{MetaLeader: "n2", Shards: []ShardStatus{{ID: 1, Leader: "n2"}}}
		for i := 1; i <= test.nodes; i++ {
			n := NodeStatus{ID: fmt.Sprint("n", i), State: "up", MetaReplica: "ok"}
			if slices.Contains(test.down, i) {
				n.State = "unreachable"
			}
			s.Nodes = append(s.Nodes, n)
			if i <= 3 {
				s.Shards[0].Replicas = append(s.Shards[0].Replicas, ReplicaStatus{Node: n.ID, Voter: true, State: "ok"})
			}
		}
		var got []shard.ID
		for _, g := range checkStop(test.stop, quorumsFromStatus(s, test.stop)).Groups {
			got = append(got, g.Shard)
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%+v: groups at risk %v", test, got)
		}
	}
}
