package balance

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

func (w *world) refuses(r Request, words ...string) {
	w.t.Helper()
	_, err := w.try(r)
	if !errors.Is(err, raftfsm.ErrBadMeta) {
		w.t.Fatalf("%+v: got %v, want a refusal", r.Change, err)
	}
	for _, word := range words {
		if !strings.Contains(err.Error(), word) {
			w.t.Errorf("%q lacks %q", err, word)
		}
	}
}

func (w *world) wait(d time.Duration) {
	w.t.Helper()
	for end := w.now.Add(d); w.now.Before(end); {
		w.tick()
	}
}

func TestBootstrappedClustersAreLeftAlone(t *testing.T) {
	for nodes := 1; nodes <= 9; nodes++ {
		for _, shards := range []int{1, 2, 5, 16} {
			w := newWorld(t, 1, nodes, 1+shards%3, shards, min(nodes, 3))
			before := w.state
			if w.tick(); w.state != before {
				t.Errorf("%d nodes, %d shards: the balancer changed %+v", nodes, shards, before.Map.Diff(w.state.Map))
			}
		}
	}
}

func TestAddedNodesGetTheirShare(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	w.run(addNodeRequest(testNode(4, 1)))
	w.checkEven(4)
	if w.copies != 0 {
		t.Errorf("%d replicas were copied, though the new shards could be placed evenly", w.copies)
	}
	job := w.run(addNodeRequest(testNode(5, 1)))
	w.checkEven(4)
	if w.copies != 2 || job.Work != (raftfsm.Work{Replicas: 4, Bytes: 8 << 20}) {
		t.Errorf("%d replicas were copied for a share of 2; the job counts %+v", w.copies, job.Work)
	}
	if !slices.ContainsFunc(w.state.Map.Shards(), func(s shard.Shard) bool { return s.Preferred == "n5" }) {
		t.Error("n5 leads nothing")
	}
	if again, err := w.try(addNodeRequest(testNode(5, 1))); err != nil || again.Job != 0 {
		t.Errorf("the same request again: %+v, %v", again, err)
	}
}

func TestNodesThatJoinTogetherAllWaitForTheirData(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	w.fill(64 << 10)
	w.start(addNodeRequest(testNode(4, 1)))
	w.run(addNodeRequest(testNode(5, 1)))
	w.checkEven(5)
}

func TestShardsAreFoundedOnNodesThatAreUp(t *testing.T) {
	w := newWorld(t, 1, 1, 1, 1, 1)
	first := w.start(addNodeRequest(testNode(2, 1)))
	w.start(addNodeRequest(testNode(3, 1)))
	w.kill("n3") // it is still blank
	if w.wait(DownAfter / 2); len(w.state.Map.Shards()) != 3 || len(w.state.GroupsOn("n3")) != 1 {
		t.Fatalf("shards %+v", w.state.Map.Shards())
	}
	clear(w.deadSince)
	w.settle()
	if w.checkEven(3); w.job(first).Work.Bytes > 11<<20 {
		t.Errorf("some slots were copied twice: %+v", w.job(first).Work)
	}
}

func TestRequestThatIsInEffectDoesNotWaitForOtherJobs(t *testing.T) {
	w := newWorld(t, 1, 4, 1, 4, 3)
	w.start(removeRequest("n1", false))
	requests := []Request{replicasRequest(3), reshardRequest(4), moveRequest(0, 9, 1), addNodeRequest(testNode(2, 1))}
	for _, r := range requests {
		if started, err := w.try(r); err != nil || started.Job != 0 || len(started.Plan.Steps) > 0 {
			t.Errorf("%+v: job %d, steps %q, error %v", r.Change, started.Job, started.Plan.Steps, err)
		}
	}
}

func TestRepeatedAbortsAreReportedAndBackedOff(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	w.abortShare = 1
	id := w.start(reshardRequest(2))
	if w.wait(time.Minute); !strings.HasSuffix(w.last.Progress[id].Waiting, "because: test") || w.moves > 20 {
		t.Errorf("after %d moves: %+v", w.moves, w.last.Progress[id])
	}
	w.abortShare = 0
	w.await(id, raftfsm.JobDone)
}

func TestJobWaitsUntilNewReplicasKnowThatTheyVote(t *testing.T) {
	w := newWorld(t, 1, 2, 1, 1, 1)
	w.unaware = []shard.ReplicaID{w.state.NextReplica}
	id := w.start(replicasRequest(2))
	if w.wait(time.Minute); w.job(id).FinishedAt != 0 {
		t.Fatal("the job is done")
	}
	w.unaware = nil
	w.await(id, raftfsm.JobDone)
}

func TestAddNodeKeepsShardsIfAsked(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	r := addNodeRequest(testNode(4, 1))
	r.Change.KeepShards = true
	w.run(r)
	w.wait(time.Minute)
	w.checkEven(1)
}

func TestAddNodeAddsShardsUntilZonesLetItHoldOne(t *testing.T) {
	w := newWorld(t, 1, 3, 3, 1, 3)
	for i := 4; i <= 6; i++ {
		node := testNode(i, 3)
		node.Zone = "z0"
		w.run(addNodeRequest(node))
		if len(w.state.GroupsOn(node.ID)) < 2 {
			t.Errorf("%s holds no shard", node.ID)
		}
	}
}

func TestNodeInANewZoneLeavesNoOtherEmpty(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	node := testNode(4, 1)
	node.Zone = "east"
	w.run(addNodeRequest(node))
	if replicas, _ := w.spread(); replicas[0] == 0 {
		t.Errorf("shards %+v", w.state.Map.Shards())
	}
}

func TestLaptopBecomesAClusterAndBack(t *testing.T) {
	w := newWorld(t, 1, 1, 1, 1, 1)
	w.refuses(replicasRequest(3), "3 nodes", "add-node")
	w.refuses(removeRequest("n1", false), "last", "add-node")
	for i := 2; i <= 5; i++ {
		w.start(addNodeRequest(testNode(i, 1)))
	}
	w.settle()
	for _, replicas := range []int{3, 5, 1} {
		w.checkEven(5)
		id := w.start(replicasRequest(replicas))
		w.refuses(replicasRequest(2), fmt.Sprint("job ", id), "cancel")
		w.await(id, raftfsm.JobDone)
	}
	w.checkEven(5)
	for i := 1; i <= 4; i++ {
		w.start(removeRequest(testNode(i, 1).ID, false))
	}
	w.settle()
	if w.checkEven(5); len(w.state.Map.Nodes()) != 1 || len(w.configs[shard.MetaGroup]) != 1 {
		t.Errorf("nodes %v, meta group %v", w.state.Map.Nodes(), w.configs[shard.MetaGroup])
	}
}

func TestRemovalMovesOnlyTheNodesReplicas(t *testing.T) {
	w := newWorld(t, 1, 5, 1, 10, 3)
	w.refuses(removeRequest("n9", false), "not a node")
	w.run(removeRequest("n2", false))
	if w.checkEven(10); w.copies != 6 {
		t.Errorf("%d copies for a node that held 6 replicas", w.copies)
	}
	if again, err := w.try(removeRequest("n2", false)); err != nil || again.Job != 0 {
		t.Errorf("the same request again: %+v, %v", again, err)
	}
	w.start(removeRequest("n1", false))
	w.refuses(removeRequest("n3", false), "3 replicas", "add-node", "set replicas 2")
}

func TestDeadNodeIsReplacedWhileAReshardWaitsForIt(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	w.kill("n3")
	reshard := w.start(reshardRequest(2))
	w.wait(time.Minute)
	if got := w.last.Progress[reshard].Waiting; got != "node n3 is unreachable" {
		t.Errorf("the reshard waits for %q", got)
	}
	w.refuses(removeRequest("n3", true), "add-node")
	w.run(addNodeRequest(testNode(4, 1)))
	w.refuses(removeRequest("n3", false), "unreachable", "--force")
	w.run(removeRequest("n3", true))
	w.await(reshard, raftfsm.JobDone)
	w.checkEven(2)
}

func TestNodeStaysWhileAShardWithoutALeaderMayNeedIt(t *testing.T) {
	w := newWorld(t, 1, 4, 1, 1, 1)
	old := w.state.Map.Shards()[0].Preferred
	id := w.start(removeRequest(old, false))
	w.until("the replica has moved", func() bool { return w.job(id).Work.Replicas == 2 })
	s := w.state.Map.Shards()[0]
	w.configs[1] = append(raftfsm.MembersOf(s), raftfsm.Member{Node: old, Replica: 5, Voter: true}) // not removed yet
	w.kill(s.Preferred)
	w.wait(time.Minute)
	if len(w.state.GroupsOn(old)) != 1 || !strings.Contains(w.last.Progress[id].Waiting, "unreach") {
		t.Fatalf("%s is in groups %v; %+v", old, w.state.GroupsOn(old), w.last.Progress[id])
	}
	clear(w.deadSince)
	w.await(id, raftfsm.JobDone)
}

func TestForceIsRefusedWithoutAQuorum(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 3, 1)
	w.kill("n3")
	w.refuses(removeRequest("n3", true), "no quorum", "recover")
}

func TestBalancerRepairsAfterTheStatedTime(t *testing.T) {
	w := newWorld(t, 1, 6, 3, 6, 3)
	before := w.state
	w.kill("n1")
	if w.wait(w.state.RepairAfter() - tickLength); w.state != before {
		t.Fatal("the balancer acted early")
	}
	w.settle()
	if w.checkWhole(); len(w.state.GroupsOn("n1")) != 1 || w.copies != 3 {
		t.Fatalf("n1 is in groups %v after %d copies", w.state.GroupsOn("n1"), w.copies)
	}
	if voters := w.observe().Groups[shard.MetaGroup].Voters; !slices.Equal(voters, []shard.ReplicaID{2, 3, 4, 5, 6}) {
		t.Errorf("the meta group's voters are %v", voters)
	}
	delete(w.deadSince, "n1")
	w.settle()
	w.checkEven(6)
}

func TestBalancerDoesNothingWhenOffOrWithoutAQuorum(t *testing.T) {
	off, single := newWorld(t, 1, 5, 1, 5, 3), newWorld(t, 1, 3, 1, 3, 1)
	off.set(Configure(off.state, raftfsm.Settings{BalancerOff: true}), nil)
	for _, w := range []*world{off, single} {
		before := w.state
		w.kill("n1")
		if w.wait(2 * w.state.RepairAfter()); w.state != before {
			t.Errorf("changed: %+v, jobs %+v", before.Map.Diff(w.state.Map), w.state.Jobs)
		}
	}
}

func TestReshard(t *testing.T) {
	w := newWorld(t, 1, 5, 1, 1, 3)
	w.fill(32 << 10) // 512 MiB
	w.abortShare = 0.2
	job := w.run(reshardRequest(8))
	if w.checkEven(8); job.Work.Slots != shard.SlotCount/8*7 || job.Work.Bytes != 448<<20 {
		t.Errorf("the split counts %+v", job.Work)
	}
	id, parallel := w.start(reshardRequest(3)), 0
	w.until("the merge", func() bool { parallel = max(parallel, len(w.state.Moves)); return w.job(id).FinishedAt != 0 })
	if w.checkEven(3); parallel < 2 || w.job(id).Work.Slots != shard.SlotCount/8*5 || w.state.Map.SlotsOf(3) == 0 {
		t.Errorf("the merge counts %+v in up to %d moves at a time", w.job(id).Work, parallel)
	}
	w.run(reshardRequest(4))
	if w.checkEven(4); len(w.state.Map.Shards()) != 8 {
		t.Errorf("a retired shard was not reused: there are %d", len(w.state.Map.Shards()))
	}
	w.now = w.now.Add(retiredFor)
	w.run(reshardRequest(5))
	if shards := w.state.Map.Shards(); len(shards) != 5 || shards[4].ID != 9 {
		t.Errorf("after an hour: %+v", shards)
	}
}

func TestEmptySlotsMoveInOneBatchPerShard(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	w.fill(0)
	if w.run(reshardRequest(8)); w.moves != 7 {
		t.Errorf("%d moves", w.moves)
	}
}

func TestMoves(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 3, 3)
	w.refuses(moveRequest(0, 10, 4), "no shard 4")
	w.run(moveRequest(0, 6000, 3)) // all of shard 1, and some of shard 2
	if w.checkWhole(); !w.state.IsRetired(1) || w.state.Map.ShardOf(5999) != 3 || w.state.Map.ShardOf(6000) != 2 {
		t.Fatalf("shards %+v", w.state.Map.Shards())
	}
	if again, err := w.try(moveRequest(0, 6000, 3)); err != nil || again.Job != 0 {
		t.Errorf("the same request again: %+v, %v", again, err)
	}
	w.run(reshardRequest(2))
	if got := w.state.Map.SlotsOf(2); got != shard.SlotCount/2 {
		t.Errorf("shard 2 has %d slots after the reshard", got)
	}
}

func TestJobsThatMoveSlotsTakeTurns(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	first := w.start(reshardRequest(8))
	if again, _ := w.try(reshardRequest(8)); again.Job != first || !again.Joined {
		t.Errorf("the same request again: %+v", again)
	}
	second := w.start(reshardRequest(3))
	last := w.start(reshardRequest(8))
	if w.tick(); last == first || !w.last.Progress[second].Queued || w.last.Progress[first].Queued {
		t.Errorf("jobs %d, %d, %d: %+v", first, second, last, w.last.Progress)
	}
	w.await(last, raftfsm.JobDone)
	w.checkEven(8)
}

func TestCancelLeavesAWholeCluster(t *testing.T) {
	requests := []Request{reshardRequest(9), reshardRequest(2), replicasRequest(5), replicasRequest(1),
		removeRequest("n2", false), addNodeRequest(testNode(6, 1)), moveRequest(0, 9000, 5)}
	for _, r := range requests {
		for _, ticks := range []int{0, 1, 2, 3, 5, 8} {
			w := newWorld(t, uint64(ticks), 5, 1, 5, 3)
			id := w.start(r)
			w.wait(time.Duration(ticks) * tickLength)
			next, err := Cancel(w.state, id)
			if err != nil || next == w.state { // too late
				continue
			}
			w.set(next, nil)
			w.await(id, raftfsm.JobCancelled)
			w.checkWhole()
			before := w.state.Map
			w.wait(10 * tickLength)
			if w.state.Replicas() != 3 || activeNodes(w.state) < 5 || !before.Diff(w.state.Map).Empty() {
				t.Errorf("%+v, cancelled after %d steps: %+v", r.Change, ticks, w.state)
			}
		}
	}
}

func TestMemoryLimit(t *testing.T) {
	w := newWorld(t, 1, 3, 1, 1, 3)
	w.fill(32 << 10) // 512 MiB on each node
	w.limits["n2"] = 600 << 20
	w.refuses(reshardRequest(2), "n2", "uses 512.0 MiB", "needs 64.0 MiB more", "540.0 MiB", "600.0 MiB",
		"--max-memory")
	w.limits["n2"] = 700 << 20
	small := addNodeRequest(testNode(4, 1))
	small.MemoryLimit = 400 << 20
	w.refuses(small, "n4", "needs 384.0 MiB more")

	id := w.start(reshardRequest(2))
	w.fill(40 << 10) // the data grows after the check
	if w.wait(time.Minute); w.moves != 0 || !strings.Contains(w.last.Progress[id].Waiting, "n2 lacks memory") {
		t.Errorf("%d moves; %+v", w.moves, w.last.Progress[id])
	}
	w.fill(32 << 10)
	w.await(id, raftfsm.JobDone)
}

func TestPlanForetellsTheJob(t *testing.T) {
	w := newWorld(t, 1, 4, 1, 2, 3)
	for _, r := range []Request{reshardRequest(3), addNodeRequest(testNode(5, 1)), replicasRequest(4),
		reshardRequest(1), removeRequest("n1", false)} {
		started, err := w.try(r)
		if err != nil {
			t.Fatal(err)
		}
		if job := w.await(started.Job, raftfsm.JobDone); job.Work.Slots != started.Plan.Work.Slots ||
			job.Work.Replicas != started.Plan.Work.Replicas || started.Plan.Shards != countShards(w.state.Map) {
			t.Errorf("%+v did %+v, planned was %+v", r.Change, job.Work, started.Plan)
		}
	}
	started, _ := newWorld(t, 1, 3, 1, 1, 3).try(reshardRequest(2))
	want := []string{"create shard 2 on n1, n2, n3", "move slots 0-8191 (8.0 MiB) from shard 1 to shard 2"}
	if !slices.Equal(started.Plan.Steps, want) {
		t.Errorf("steps %q", started.Plan.Steps)
	}
}

func TestFinishedJobsAreBounded(t *testing.T) {
	w := newWorld(t, 1, 1, 1, 2, 1)
	for i := range 3 * finishedKept {
		w.now = w.now.Add(finishedGrace)
		job := w.run(moveRequest(0, 1, shard.ID(2-i%2)))
		if job.ID != uint64(i+1) || len(w.state.Jobs) > finishedKept+1 {
			t.Fatalf("job %d is one of %d", job.ID, len(w.state.Jobs))
		}
	}
}

// Random jobs, cancellations, failures and new meta leaders; then all nodes are up, and everything must end in balance.
func TestRandomChangesComeToRest(t *testing.T) {
	seeds := uint64(20)
	if testing.Short() {
		seeds = 4
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			zones := 1 + 2*int(seed%2)
			w := newWorld(t, seed, 3+int(seed%4), zones, 1+int(seed%5), 3)
			w.abortShare = 0.1
			w.set(Configure(w.state, raftfsm.Settings{RepairAfter: 2 * DownAfter}), nil)
			for round := range 20 {
				w.randomEvent(testNode(10+round, zones))
				w.wait(time.Duration(w.rand.IntN(15)) * tickLength)
			}
			clear(w.deadSince)
			w.settle()
			w.wait(w.state.RepairAfter()) // the balancer holds back after a cancellation
			w.settle()
			if w.checkZones(); zones == 1 {
				w.checkEven(countShards(w.state.Map))
			}
		})
	}
}

func (w *world) randomEvent(blank shard.Node) {
	nodes, shards := w.state.Map.Nodes(), w.state.Map.Shards()
	node, slot := nodes[w.rand.IntN(len(nodes))].ID, uint16(w.rand.IntN(shard.SlotCount))
	requests := []Request{addNodeRequest(blank), removeRequest(node, w.rand.IntN(2) == 0),
		reshardRequest(1 + w.rand.IntN(10)), replicasRequest(1 + w.rand.IntN(5)),
		moveRequest(slot/2, slot+1, shards[w.rand.IntN(len(shards))].ID)}
	var err error
	switch event := w.rand.IntN(len(requests) + 4); {
	case event < len(requests):
		_, err = w.try(requests[event])
	case event == len(requests) && len(w.state.Jobs) > 0:
		var next *raftfsm.ClusterState
		if next, err = Cancel(w.state, w.state.Jobs[len(w.state.Jobs)-1].ID); err == nil {
			w.set(next, nil)
		}
	case event == len(requests)+1:
		w.last = Result{}
	default:
		clear(w.deadSince)
		if w.kill(node); w.leader(shard.MetaGroup) == "" || w.rand.IntN(4) == 0 {
			clear(w.deadSince)
		}
	}
	if _, refused := errors.AsType[RefusedError](err); err != nil && !refused {
		w.t.Fatal(err)
	}
}

// checkZones is checkWhole, and checks that no shard has two replicas in a zone while another zone has none.
func (w *world) checkZones() {
	w.t.Helper()
	w.checkWhole()
	zonesOf := func(nodes []shard.NodeID) int {
		zones := make(map[string]bool)
		for _, n := range w.state.Map.Nodes() {
			if nodes == nil || slices.Contains(nodes, n.ID) {
				zones[n.Zone] = true
			}
		}
		return len(zones)
	}
	for _, s := range w.state.Map.Shards() {
		if s.Slots() > 0 && zonesOf(nodesOf(&s)) != min(zonesOf(nil), len(s.Replicas)) {
			w.t.Errorf("shard %d is on %v of %+v", s.ID, nodesOf(&s), w.state.Map.Nodes())
		}
	}
}

func TestFiftyNodesAnd256ShardsReachBalance(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	w := newWorld(t, 1, 5, 5, 64, 3)
	for i := 6; i <= 50; i++ {
		w.start(addNodeRequest(testNode(i, 5)))
	}
	w.settle()
	w.checkEven(64)
	w.run(reshardRequest(256))
	w.checkEven(256)
	w.checkZones()
	w.copies = 0
	held := len(w.state.GroupsOn("n7")) - 1
	w.run(removeRequest("n7", false))
	w.settle()
	w.checkEven(256)
	if w.checkZones(); w.copies > held+held/4 {
		t.Errorf("%d copies to remove a node with %d replicas", w.copies, held)
	}
}
