package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/server/internal/recovery"
	"github.com/ostraka-db/ostraka/shard"
)

// agingCluster is two nodes with one unreplicated shard each, whose directories are copied at several ages.
type agingCluster struct {
	t     *testing.T
	ctx   context.Context
	nodes []*bootstrapNode
	// homes are the places in nodes of shards 1 and 2.
	homes [2]int
	ages  [][]string
}

const agingKeys = 16

func agingKey(i int) []byte { return fmt.Append(nil, "key", i*i*i) }

func newAgingCluster(t *testing.T) *agingCluster {
	nodes, req := startBlank(t, 2)
	req.Shards, req.Replicas = 2, 1
	if _, err := nodes[0].bootstrap(req); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*patience)
	t.Cleanup(cancel)
	c := &agingCluster{t: t, ctx: ctx, nodes: nodes, homes: [2]int{0, 1}}
	c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
		next := *s
		next.Settings.BalancerOff = true
		return &next, nil
	})
	if first, _ := nodes[0].node.Map().Shard(1); first.Preferred != "n1" {
		c.homes = [2]int{1, 0}
	}
	return c
}

// complete starts a job, and waits until n1 knows that it is done.
func (c *agingCluster) complete(change *ostrakapb.ChangeRequest) {
	c.t.Helper()
	var resp *ostrakapb.ChangeResponse
	whenLed(c.ctx, c.t, func() (err error) {
		resp, err = ostrakapb.NewClusterClient(c.nodes[0].conn).Change(c.ctx, change)
		return err
	})
	soon(c.t, "the job is done", func() bool {
		return slices.ContainsFunc(c.nodes[0].node.Host().Meta().State().Jobs, func(j raftfsm.Job) bool {
			return j.ID == resp.GetJob().GetId() && j.State == raftfsm.JobDone
		})
	})
}

func (c *agingCluster) update(change func(*raftfsm.ClusterState) (*raftfsm.ClusterState, error)) {
	c.t.Helper()
	whenLed(c.ctx, c.t, func() error {
		_, err := metaLeader(c.t, c.nodes).node.Host().Meta().Update(c.ctx, change)
		return err
	})
}

// plan adds a move to the state. An attempt with an unknown outcome may have added it already.
func (c *agingCluster) plan(move raftfsm.Move) {
	c.t.Helper()
	c.update(func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
		if len(s.Moves) > 0 || s.Map.ShardOf(shard.Slot(move.Ranges[0].From)) == move.To {
			return s, nil
		}
		return s.WithMove(move)
	})
}

// move moves slots, and waits until every node knows of it and has dropped its hidden copy.
func (c *agingCluster) move(from, to shard.ID, ranges []shard.Range) {
	c.t.Helper()
	c.plan(raftfsm.Move{From: from, To: to, Ranges: ranges})
	soon(c.t, "the slots have moved", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *bootstrapNode) bool {
			return n.node.Map().ShardOf(shard.Slot(ranges[0].From)) != to || hidesSlots(n)
		})
	})
}

func hidesSlots(n *bootstrapNode) bool {
	return slices.ContainsFunc(n.node.Host().Groups(), func(g *raftfsm.Group) bool {
		r, err := g.Open(context.Background(), raftfsm.Demand{Level: raftfsm.Stale})
		return err != nil || len(r.Store.HiddenSlots()) > 0
	})
}

// age sets all keys to the number of this age, and copies the directories.
func (c *agingCluster) age() {
	for i := range agingKeys {
		whenLed(c.ctx, c.t, func() error {
			_, err := ostrakapb.NewKVClient(c.nodes[0].conn).Set(c.ctx,
				&ostrakapb.SetRequest{Key: agingKey(i), Value: fmt.Append(nil, len(c.ages))})
			return err
		})
	}
	for _, n := range c.nodes {
		n.stop()
	}
	c.ages = append(c.ages, copyDirs(c.t, c.nodes[c.homes[0]].dir, c.nodes[c.homes[1]].dir))
	for _, n := range c.nodes {
		n.start()
	}
	soon(c.t, "all vote", func() bool { return allVote(c.nodes) })
}

// forgetState makes a directory's metadata unusable, and its node.json as old as the bootstrap.
func forgetState(t *testing.T, n *bootstrapNode) {
	logs, _ := filepath.Glob(filepath.Join(n.dir, "meta", "log-*.bolt"))
	id := n.record()
	id.EncodedState = nil
	if err := errors.Join(os.Remove(logs[0]), id.Save(disk.OS{}, n.dir)); err != nil {
		t.Fatal(err)
	}
}

// Shard 1 gives all its slots to shard 2 and later gets them back. Whatever the ages of the two directories, a recovery
// keeps the newest copy of each slot or says that there is none, and the cluster then serves and moves them.
func TestRecoverFromMixedAges(t *testing.T) {
	t.Parallel()
	c := newAgingCluster(t)
	nodes, first := c.nodes, c.nodes[0].node.Map()
	moved, _ := first.Shard(1)
	c.age()
	c.move(1, 2, moved.Ranges)
	c.age()
	c.move(2, 1, moved.Ranges)
	c.age()

	const lost = -1
	tests := []struct {
		name string
		ages [2]int // of the directories of shards 1 and 2
		// forgets is the shard whose directory has no metadata, and cut the number of steps before an interruption.
		forgets, cut int
		owner        shard.ID // of the moved slots
		value, copy  string
	}{
		{name: "map older than the move", ages: [2]int{0, 1}, forgets: 2, cut: 4, owner: 2, value: "1", copy: CopyServed},
		{name: "target older than the move", ages: [2]int{1, 0}, cut: 3, owner: 2, copy: CopyNone},
		{name: "there and back", ages: [2]int{2, 1}, forgets: 1, owner: 1, value: "2", copy: CopyServed},
		{name: "source older than both moves", ages: [2]int{0, 2}, owner: 1, value: "0"},
		{name: "target lost", ages: [2]int{1, lost}, owner: 2, copy: CopyNone},
	}
	if testing.Short() {
		tests = tests[:2]
	}
	for _, test := range tests {
		t.Log(test.name)
		var dirs []string
		c.nodes = nil
		for i, age := range test.ages {
			n := nodes[c.homes[i]]
			if n.stop(); age == lost {
				continue
			}
			if n.dir = copyDirs(t, c.ages[age][i])[0]; test.forgets == i+1 {
				forgetState(t, n)
			}
			dirs, c.nodes = append(dirs, n.dir), append(c.nodes, n)
		}
		report := recoverInTwoRuns(t, dirs, test.copy == CopyNone, test.cut)
		if len(report.Slots) == 0 != (test.copy == "") || slices.ContainsFunc(report.Slots, func(s RecoveredSlots) bool {
			return s.Copy != test.copy || s.Shard != uint32(test.owner)
		}) {
			t.Errorf("reported: %+v", report.Slots)
		}
		for _, n := range c.nodes {
			n.start()
		}
		soon(t, "all vote", func() bool { return allVote(c.nodes) })
		state := c.nodes[0].node.Host().Meta().State()
		if owner := state.Map.ShardOf(shard.Slot(moved.Ranges[0].From)); owner != test.owner {
			t.Errorf("shard %d owns the moved slots, want %d", owner, test.owner)
		}
		want := func(key []byte) string {
			if first.ShardOf(shard.SlotOf(key)) == 1 || test.ages[1] == lost {
				return test.value
			}
			return fmt.Sprint(test.ages[1])
		}
		c.mustServe(state.Map, want)
		if test.owner == 1 {
			c.move(1, 2, moved.Ranges)
			c.mustServe(c.nodes[0].node.Map(), want)
		}
	}
}

// n2's directory is from before it was removed and a third shard was added. With n1's state the map lacks n2; without,
// it lacks shard 3. Either way both nodes are members afterwards, and all keys are there.
func TestRecoverWhatTheMapLacks(t *testing.T) {
	t.Parallel()
	c := newAgingCluster(t)
	c.age()
	old := c.ages[0][slices.Index(c.homes[:], 1)]
	c.complete(removeNodeChange("n2", false))
	c.complete(reshardChange(3))
	third, _ := c.nodes[0].node.Map().Shard(3)
	c.plan(raftfsm.Move{From: 3, To: 1, Ranges: third.Ranges, BytesPerSecond: 1}) // too slow to end
	originals := []string{c.nodes[0].dir, old}
	for _, forgets := range []bool{false, true} {
		for _, n := range c.nodes {
			n.stop()
		}
		dirs := copyDirs(t, originals...)
		if c.nodes[0].dir, c.nodes[1].dir = dirs[0], dirs[1]; forgets {
			forgetState(t, c.nodes[0])
		}
		mustRecover(t, allSteps, dirs...)
		for _, n := range c.nodes {
			n.start()
		}
		soon(t, "all vote", func() bool { return allVote(c.nodes) })
		state := c.nodes[1].node.Host().Meta().State()
		if len(state.Map.Shards()) != 3 || len(state.Map.Nodes()) != 2 || len(state.Meta) != 2 || len(state.Moves) > 0 {
			t.Errorf("without n1's state: %v; recovered %+v with %+v", forgets, state, state.Map.Shards())
		}
		c.mustServe(state.Map, func([]byte) string { return "0" })
	}
}

// recoverInTwoRuns interrupts a recovery after some steps, finishes it, and returns the first report. With loses, it
// must need consent.
func recoverInTwoRuns(t *testing.T, dirs []string, loses bool, cut int) RecoveryReport {
	t.Helper()
	if loses {
		if _, err := OpenRecovery(dirs, false, silent); !errors.Is(err, ErrRecovery) {
			t.Fatalf("without consent to lose slots: %v", err)
		}
	}
	r, err := OpenRecovery(dirs, loses, silent)
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range recovery.Steps(r)[:cut] {
		err = errors.Join(err, step())
	}
	if err := errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
	again, err := OpenRecovery(dirs, loses, silent)
	if err == nil {
		err = errors.Join(again.Run(), again.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	return r.Report
}

// mustServe checks that each replica serves the slots of the map at its SlotsVersion, and the values of all keys.
func (c *agingCluster) mustServe(m *shard.Map, want func(key []byte) string) {
	c.t.Helper()
	for _, n := range c.nodes {
		for _, g := range n.node.Host().Groups() {
			described, _ := m.Shard(g.Shard())
			var r *raftfsm.Read
			whenLed(c.ctx, c.t, func() (err error) {
				r, err = g.Open(c.ctx, raftfsm.Demand{Level: raftfsm.Linearizable})
				return err
			})
			if err := r.CheckSlots(described.SlotsVersion); err != nil ||
				!slices.Equal(r.Store.OwnedSlots(), shard.SlotsIn(described.Ranges)) {
				c.t.Errorf("shard %d serves %d slots, the map gives it %v: %v",
					g.Shard(), len(r.Store.OwnedSlots()), described.Ranges, err)
			}
		}
	}
	for i := range agingKeys {
		whenLed(c.ctx, c.t, func() error {
			got, err := ostrakapb.NewKVClient(c.nodes[0].conn).Get(c.ctx, &ostrakapb.GetRequest{Key: agingKey(i)})
			if err == nil && string(got.GetValue()) != want(agingKey(i)) {
				c.t.Errorf("%s is %q, want %q", agingKey(i), got.GetValue(), want(agingKey(i)))
			}
			return err
		})
	}
}
