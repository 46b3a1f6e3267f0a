package control

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad/knownbadtest"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// checkRemoved waits until a node knows of its removal, and checks that it says so and runs nothing.
func checkRemoved(t *testing.T, n *testNode) {
	t.Helper()
	soon(t, n.spec.GetAddress()+" has recorded its removal", func() bool { return n.phase() == identity.Removed })
	if problem := n.problem.Load(); !n.node.Removed() || problem == nil || *problem != reqerr.ErrRemoved.Error() {
		t.Errorf("%s does not say that it was removed", n.spec.GetAddress())
	}
	if running := n.node.ReplicaStatuses(); len(running) > 0 {
		t.Errorf("%s still runs %v", n.spec.GetAddress(), running)
	}
}

// One node becomes five and its shard gets 3, then 5 replicas. Then all but the last node go.
func TestGrowAndShrink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		for i := 2; i <= 5; i++ {
			c.add(shard.NodeID(fmt.Sprint("n", i)), fmt.Sprint("n", i))
		}
		for _, n := range c.nodes {
			n.unready.Store(0)
		}
		c.addReplicas(1, "n2", "n3")
		c.settle()
		c.addReplicas(1, "n4", "n5")
		c.addReplicas(2, "n4", "n1", "n5")
		c.settle()
		c.awaitHoldings()
		c.dropReplicas(1, "n1", "n2", "n3", "n4")
		c.dropReplicas(2, "n4", "n1", "n5")
		c.settle()
		c.awaitHoldings()
		for _, n := range c.nodes {
			if n.unready.Load() > 0 {
				t.Errorf("%s was not ready while replicas came and went", n.spec.GetId())
			}
		}
		for _, n := range c.nodes[:4] {
			c.remove(n.node.NodeID())
			checkRemoved(t, n)
			n.stop()
		}
		last := c.node("n5")
		last.restart()
		soon(t, "the last node is ready", last.ready)
		c.checkCounter()
		if book := last.node.book.snapshot(); len(book) != 1 {
			t.Errorf("the last node still knows of %v", book)
		}
	})
}

// A node is drained while its successor is cut off, and another voter dies. The shard still has a majority only if the
// leaving replica has kept its vote.
func TestDrainSurvivesTheLossOfAVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.add("n2", "n2")
		c.add("n3", "n3")
		c.addReplicas(1, "n2", "n3")
		c.settle()
		c.add("n4", "n4")
		c.add("n5", "n5") // so that the meta group can lose two
		c.settle()

		c.link("n4", false)
		c.markLeaving("n1")
		c.addReplicas(1, "n4")
		time.Sleep(2 * time.Second) // for any step that the reconciler would take
		c.node("n2").kill()
		c.checkCounter()

		c.node("n2").start()
		c.link("n4", true)
		c.settle()
		c.dropReplicas(1, "n1")
		c.remove("n1")
		removed := c.node("n1")
		checkRemoved(t, removed)
		term := c.led(1).Term
		removed.restart()
		checkRemoved(t, removed)
		c.checkCounter()
		if now := c.led(1).Term; now != term {
			t.Errorf("the removed node's restart raised the term from %d to %d", term, now)
		}
	})
}

func TestKnownBadBuild(t *testing.T) {
	const test = "TestDrainSurvivesTheLossOfAVoter"
	passed, out := knownbadtest.Build(t).Run("remove-first", []string{test}, "-test.timeout", "120s")
	if passed || !strings.Contains(out, "shard 1 takes a write") {
		t.Errorf("%s does not notice that a replica is removed first: %s", test, out)
	}
}

func TestMetaVoterIsSucceededBeforeItGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 6)
		leaving := metaLeader(t, c.nodes).node.NodeID()
		c.dropReplicas(1, leaving)
		c.markLeaving(leaving)
		c.settle()
		old, _ := c.state().MemberOn(shard.MetaGroup, leaving)
		c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s.WithoutMetaReplica(leaving) })
		for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
			voters := c.led(shard.MetaGroup).Voters
			if len(voters) > 0 && !slices.Contains(voters, old.Replica) {
				if len(voters) != raftfsm.MetaVotersMax {
					t.Errorf("the meta group is down to voters %v", voters)
				}
				break
			}
		}
		c.settle()
	})
}

// A dead node is removed by force. It comes back, first as it was, and again after its ID was given to a blank node.
func TestNodeRemovedWhileAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.add("n4", "n4")
		c.settle()
		dead := c.node("n3")
		dead.kill()
		image := dead.disks.crash()
		c.markLeaving("n3")
		c.addReplicas(1, "n4")
		c.dropReplicas(1, "n3")
		c.remove("n3")

		dead.start()
		checkRemoved(t, dead)
		dead.stop()

		again := c.add("n3", "elsewhere")
		c.addReplicas(1, "n3")
		c.settle()
		epoch := c.state().Map.Epoch()
		dead.disks = image
		dead.start()
		checkRemoved(t, dead)
		c.checkCounter()
		if now := c.state().Map.Epoch(); now != epoch || again.node.Removed() || !again.ready() {
			t.Errorf("the old n3 disturbed the new one: epoch %d after %d, ready: %v", now, epoch, again.ready())
		}
	})
}

// A restarted node goes by the state that it knew, not by the bootstrap plan, even while it reaches nobody.
func TestRestartKeepsTheNewestState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.addReplicas(2, "n1")
		c.dropReplicas(1, "n1")
		c.settle()
		c.awaitHoldings()
		n := c.node("n1")
		epoch := n.node.Map().Epoch()
		soon(t, "the state is saved", func() bool { return n.node.identity.Load().State().Map.Epoch() >= epoch })
		c.link("n1", false)
		n.restart()
		time.Sleep(time.Second) // for anything that it would start
		var groups []shard.ID
		for _, st := range n.node.ReplicaStatuses() {
			groups = append(groups, st.Shard)
		}
		if got := n.node.Map().Epoch(); got < epoch || !slices.Equal(groups, []shard.ID{shard.MetaGroup, 2}) {
			t.Errorf("it has epoch %d after %d, and groups %v", got, epoch, groups)
		}
	})
}

// While a node is down, every node that it knows is replaced.
func TestNodeReturnsAmongStrangers(t *testing.T) {
	if testing.Short() {
		t.Skip("runs eleven nodes")
	}
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 6)
		away := c.node("n6") // it has no vote in the meta group
		c.addReplicas(1, "n1")
		c.settle()
		c.dropReplicas(1, "n2", "n3", "n4", "n5", "n6")
		c.settle()
		away.stop()
		for i := 7; i <= 11; i++ {
			c.add(shard.NodeID(fmt.Sprint("n", i)), fmt.Sprint("n", i))
		}
		c.addReplicas(1, "n7")
		c.settle()
		c.dropReplicas(1, "n1")
		for _, n := range c.nodes[:5] {
			c.remove(n.node.NodeID())
			n.stop()
		}
		away.start()
		soon(t, "it is ready, among the new nodes", func() bool { return away.node.book.isMember("n7") && away.ready() })
	})
}

// A node loses power at one sync after another while it founds a shard, joins a second, and wipes both again.
func TestCrashWhileReplicasComeAndGo(t *testing.T) {
	stride := int32(5)
	if os.Getenv("OSTRAKA_TEST_LONG") != "" {
		stride = 1
	} else if testing.Short() {
		stride = 13
	}
	for at, crashed := int32(1), true; crashed; at += stride {
		synctest.Test(t, func(t *testing.T) { crashed = crashAtSync(t, at) })
	}
}

// crashAtSync reports whether there were as many syncs.
func crashAtSync(t *testing.T, at int32) bool {
	c := startCluster(t, 1)
	c.add("n2", "n2")
	n := c.add("n3", "n3")
	c.settle()
	var syncs atomic.Int32
	var image atomic.Pointer[disks]
	syncs.Store(-1 << 20)
	plain := n.disks
	n.stop()
	n.disks.files = disk.NewHooked(plain.files, func(op disk.Op, path string) error {
		// The log's syncs under load would be many, and all alike.
		if (op == disk.OpSync || op == disk.OpSyncDir) && !strings.Contains(path, "/wal/") && syncs.Add(1) == at {
			n.host.Vanish()
			crashed := plain.crash()
			image.Store(&crashed)
		}
		return nil
	})
	n.start()
	soon(t, "it is ready", n.ready)
	syncs.Store(0)
	await := func(groups int) {
		t.Helper()
		soon(t, fmt.Sprintf("after a crash at sync %d, n3 runs %d groups", at, groups), func() bool {
			if crashed := image.Swap(nil); crashed != nil {
				n.kill()
				n.disks = *crashed
				n.start()
			}
			state := c.state()
			return n.node.Map().Epoch() == state.Map.Epoch() && allVote(c.nodes) &&
				len(n.node.holdings(n.node.membership.Load())) == groups && len(n.node.LostReplicas()) == 0
		})
	}
	c.addReplicas(1, "n2")
	c.settle()
	c.addReplicas(1, "n3")
	c.addReplicas(2, "n3", "n1")
	before := c.state()
	await(3)
	for _, group := range []shard.ID{1, 2} {
		was, _ := before.MemberOn(group, "n3")
		if is, _ := c.state().MemberOn(group, "n3"); is.Replica != was.Replica {
			t.Errorf("after a crash at sync %d, replica %d was replaced", at, was.Replica)
		}
	}
	c.dropReplicas(1, "n3")
	c.dropReplicas(2, "n3", "n1")
	await(1)
	c.checkCounter()
	return syncs.Load() >= at
}

// A data directory from before a shard was founded must not found it again.
func TestOnlyANewShardIsFounded(t *testing.T) {
	voter := func(id shard.ReplicaID, node shard.NodeID) shard.Replica {
		return shard.Replica{ID: id, Node: node, Voter: true}
	}
	for name, c := range map[string]struct {
		shard shard.Shard
		want  identity.Replica
	}{
		"new": {shard.Shard{Replicas: []shard.Replica{voter(90, "n2"), {ID: 91, Node: "n1"}}},
			identity.Replica{ID: 90, Added: true, Founding: true}},
		"another founder": {shard.Shard{Replicas: []shard.Replica{voter(90, "n1"), {ID: 91, Node: "n2"}}},
			identity.Replica{ID: 91, Added: true, Joining: true}},
		"others vote": {shard.Shard{Replicas: []shard.Replica{voter(90, "n2"), voter(91, "n1")}},
			identity.Replica{ID: 90, Added: true}},
		"had slots": {shard.Shard{Replicas: []shard.Replica{voter(90, "n2")}, SlotsEpoch: 3},
			identity.Replica{ID: 90, Added: true}},
	} {
		c.shard.ID, c.shard.Preferred = 9, c.shard.Replicas[0].Node
		m, err := shard.NewMap(6, testMap(t).Nodes(), append(slices.Clone(testMap(t).Shards()), c.shard))
		if err != nil {
			t.Fatal(err)
		}
		if got := addedReplica(&raftfsm.ClusterState{Map: m}, 9, "n2"); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, req := startBlank(t, 2)
		req.Nodes[1].Zone = "west"
		nodes[0].zone = "east"
		nodes[0].restart()
		for range 2 { // it is safe to repeat
			if _, err := nodes[0].bootstrap(req); err != nil {
				t.Fatal(err)
			}
		}
		zones := func(m *shard.Map) string { return m.Nodes()[0].Zone + " " + m.Nodes()[1].Zone }
		if got := zones(nodes[1].node.membership.Load().planned); got != "east west" {
			t.Errorf("the plan has zones %q", got)
		}
		nodes[1].zone = "north"
		nodes[1].restart()
		soon(t, "the new zone is recorded", func() bool { return zones(nodes[0].node.Map()) == "east north" })
	})
}

func TestProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.add("n2", "n2")
		c.remove("n2")
		checkRemoved(t, c.node("n2"))
		blank, other := newTestNode(t, c.network, "n3", "n3"), newTestNode(t, c.network, "n4", "n4")
		blank.zone, blank.maxMemory = "east", 64<<20
		blank.restart()
		if _, err := other.bootstrap(bootstrapOf(other)); err != nil {
			t.Fatal(err)
		}
		probe := c.node("n1").node.Probe
		want := Candidate{Node: shard.Node{ID: "n3", Address: "n3:1", Zone: "east"}, MemoryLimit: 64 << 20}
		if got, err := probe(t.Context(), "n3", "n3:1"); got != want || err != nil {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
		for _, bad := range []struct {
			id      shard.NodeID
			address string
			is      error
			says    string
		}{
			{"n 3", "n3:1", reqerr.ErrField, "letters"},
			{"n3", "n3", reqerr.ErrField, "host:port"},
			{"n3", "n3:2", ErrNodeUnreachable, "ostraka server --id n3"},
			{"n9", "n3:1", raftfsm.ErrBadMeta, `is "n3", not n9`},
			{"n2", "n2:1", raftfsm.ErrBadMeta, "was removed"},
			{"n4", "n4:1", raftfsm.ErrBadMeta, "belongs to cluster"},
		} {
			if _, err := probe(t.Context(), bad.id, bad.address); !errors.Is(err, bad.is) ||
				!strings.Contains(err.Error(), bad.says) {
				t.Errorf("%s at %s: %v", bad.id, bad.address, err)
			}
		}
	})
}
