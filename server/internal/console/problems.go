package console

import (
	"fmt"
	"slices"
	"strings"

	pb "github.com/ostraka-db/ostraka/proto"
)

type severity string

const (
	critical severity = "critical" // some requests fail
	warning  severity = "warning"
	info     severity = "info"
)

// problem is one line at the top of the page. Advice has commands between backticks.
type problem struct {
	Severity severity `json:"severity"`
	Summary  string   `json:"summary"`
	Advice   string   `json:"advice"`
}

// notServing explains the states in which a node can report only on itself.
var notServing = map[string]problem{
	"blank": {info, "This node is blank: it belongs to no cluster yet.",
		"Form one with `ostraka cluster bootstrap`, or add the node to one with `ostraka cluster add-node`."},
	"adopting": {critical, "The bootstrap is unfinished.", "Run the same `ostraka cluster bootstrap` again."},
	"starting": {critical, "This node is starting.", "It shows the cluster once it has read its log."},
	"draining": {critical, "This node is shutting down.", "Open the console of another node."},
	"removed":  {critical, "This node was removed from its cluster.", "Stop it, and open the console of another node."},
	"superseded": {critical, "This node's data directory is out of date.",
		"Stop the node, empty the directory, and start it again."},
}

// problems lists what is wrong with a cluster, the worst first. Each kind is one line, however many it affects.
func problems(s *pb.StatusResponse) []problem {
	if !serving(s) {
		p, known := notServing[s.GetNodes()[0].GetState()]
		if !known {
			p = notServing["starting"]
		}
		return []problem{p}
	}
	all := []problem{}
	report := func(severity severity, affected, summary, advice string) {
		if affected != "" {
			summary = fmt.Sprintf(summary, affected)
			all = append(all, problem{severity, strings.ToUpper(summary[:1]) + summary[1:], advice})
		}
	}
	shards := func(is func(*pb.ShardStatus) bool) string { return list("shard", s.GetShards(), is) }
	nodes := func(is func(*pb.NodeStatus) bool) string { return list("node", s.GetNodes(), is) }
	inState := func(state string) string {
		return nodes(func(n *pb.NodeStatus) bool { return n.GetState() == state })
	}
	withReplica := func(states ...string) string {
		return shards(func(sh *pb.ShardStatus) bool {
			return slices.ContainsFunc(sh.GetReplicas(),
				func(r *pb.ReplicaStatus) bool { return slices.Contains(states, r.GetState()) })
		})
	}

	report(critical, shards(lacksQuorum), "quorum is lost for %s.",
		"This node reaches no majority of the voters, so writes and linearizable reads fail. Start the missing "+
			"nodes or repair the network. If they are gone for good, see `ostraka recover --help`.")
	report(critical, shards(func(sh *pb.ShardStatus) bool { return sh.GetLeader() == "" && !lacksQuorum(sh) }),
		"no leader for %s.", "An election takes a few seconds. If this stays, read the nodes' logs.")
	report(critical, nodes((*pb.NodeStatus).GetMemoryOver), "memory is full on %s.",
		"Writes that need more are refused. Delete keys, add nodes, or raise `--max-memory`.")
	report(warning, inState("unreachable"), "%s: down or unreachable.",
		"Check the process and the network. Keys stay available while a majority of their replicas is up.")
	if s.GetMetaLeader() == "" {
		all = append(all, problem{warning, "The meta group has no leader.",
			"Jobs and changes of the cluster wait until a majority of its voters is up."})
	}
	report(warning, shards(func(sh *pb.ShardStatus) bool { return sh.GetAlarm() != "" }), "replicas differ in %s.",
		"Run `ostraka cluster verify`, and check the machines' memory.")
	report(warning, withReplica("damaged", "being replaced"), "a replica is damaged or being replaced in %s.",
		"It is rebuilt from the others.")
	report(warning, shards(func(sh *pb.ShardStatus) bool { return sh.GetClockStepMs() != 0 }),
		"TTLs wait for a decision in %s.", "After a very long outage, run `ostraka cluster clock`.")
	report(warning, inState("superseded"), "%s: the data directory is out of date.", notServing["superseded"].Advice)
	report(warning, inState("blank"), "%s: the data directory is empty.",
		"The cluster readmits such a node and rebuilds its replicas. If it stays blank, read the meta leader's log.")
	report(warning, inState("starting"), "%s: starting.", "A node serves once it has read its log.")
	report(warning, inState("draining"), "%s: shutting down.", "Other nodes take over as leaders.")
	report(info, withReplica("catching up"), "a replica is catching up in %s.", "")
	return all
}

// lacksQuorum reports whether at most half of a shard's voters run and have answered.
func lacksQuorum(s *pb.ShardStatus) bool {
	voters, running := 0, 0
	for _, r := range s.GetReplicas() {
		if r.GetVoter() || r.GetState() == "damaged" { // a damaged replica does not know that it is a voter
			voters++
			if r.GetRole() != "" && r.GetRole() != "shutdown" && r.GetState() != "damaged" {
				running++
			}
		}
	}
	return running <= voters/2
}

const listedMax = 8

// list names those that a condition holds for, as in "shard 1" or "nodes n1, n2 and n3". It is empty if there are none.
func list[ID any, T interface{ GetId() ID }](noun string, all []T, is func(T) bool) string {
	var ids []string
	for _, item := range all {
		if is(item) {
			ids = append(ids, fmt.Sprint(item.GetId()))
		}
	}
	switch {
	case len(ids) == 0:
		return ""
	case len(ids) == 1:
		return noun + " " + ids[0]
	case len(ids) > listedMax:
		ids = append(ids[:listedMax:listedMax], fmt.Sprintf("%d more", len(ids)-listedMax))
	}
	return noun + "s " + strings.Join(ids[:len(ids)-1], ", ") + " and " + ids[len(ids)-1]
}
