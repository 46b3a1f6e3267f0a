package balance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// world is a model of a cluster: Raft groups that follow the state one step at a time, moves that end, and nodes that
// fail. It checks the planner's invariants at every step.
type world struct {
	t     *testing.T
	rand  *rand.Rand
	now   time.Time
	state *raftfsm.ClusterState
	// configs are the groups' Raft configurations.
	configs   map[shard.ID][]raftfsm.Member
	deadSince map[shard.NodeID]time.Time
	limits    map[shard.NodeID]int64
	slotBytes [shard.SlotCount]int64
	// unaware are replicas that don't learn of their promotion.
	unaware []shard.ReplicaID
	// abortShare is the share of moves that are aborted.
	abortShare float64

	last Result
	// copies and moves count what the planner has begun.
	copies, moves int
}

const tickLength = time.Second

// newWorld bootstraps nodes n1, n2, … with 1 KiB in each slot. zones is how many zones they are dealt to.
func newWorld(t *testing.T, seed uint64, nodes, zones, shards, replicas int) *world {
	t.Helper()
	state := &raftfsm.ClusterState{ClusterID: "c", FormatLevel: raftfsm.ChangeLevel}
	var all []shard.Node
	for i := range nodes {
		all = append(all, testNode(i+1, zones))
		state.Meta = append(state.Meta,
			raftfsm.Member{Node: all[i].ID, Replica: shard.ReplicaID(i + 1), Voter: i < raftfsm.MetaVotersMax})
	}
	var err error
	if state.Map, err = shard.Initial(all, shards, replicas, shard.ReplicaID(nodes+1)); err != nil {
		t.Fatal(err)
	}
	state.NextReplica = shard.ReplicaID(nodes + 1 + shards*replicas)
	w := &world{t: t, rand: rand.New(rand.NewPCG(seed, 0)), now: time.Unix(1e9, 0), state: state,
		configs:   map[shard.ID][]raftfsm.Member{shard.MetaGroup: slices.Clone(state.Meta)},
		deadSince: make(map[shard.NodeID]time.Time), limits: make(map[shard.NodeID]int64)}
	for _, s := range state.Map.Shards() {
		w.configs[s.ID] = raftfsm.MembersOf(s)
	}
	w.fill(1 << 10)
	return w
}

func testNode(i, zones int) shard.Node {
	id := fmt.Sprint("n", i)
	return shard.Node{ID: shard.NodeID(id), Address: id + ":7400", Zone: fmt.Sprint("z", i%zones)}
}

func (w *world) fill(bytesPerSlot int64) {
	for slot := range w.slotBytes {
		w.slotBytes[slot] = bytesPerSlot
	}
}

func (w *world) kill(node shard.NodeID) { w.deadSince[node] = w.now }

func (w *world) alive(node shard.NodeID) bool {
	_, dead := w.deadSince[node]
	return !dead
}

// leader is the preferred leader of a group if that can be, else any voter; empty without a quorum.
func (w *world) leader(group shard.ID) (leader shard.NodeID) {
	if !hasQuorum(w.configs[group], "", w.alive) {
		return ""
	}
	described, _ := w.state.Map.Shard(group)
	for _, m := range w.configs[group] {
		if m.Voter && w.alive(m.Node) && (leader == "" || m.Node == described.Preferred) {
			leader = m.Node
		}
	}
	return leader
}

func (w *world) observe() *Observation {
	obs := &Observation{Now: w.now, Nodes: make(map[shard.NodeID]Node), Groups: make(map[shard.ID]Group),
		SlotBytes: &w.slotBytes}
	memory := make(map[shard.NodeID]int64)
	for id, config := range w.configs {
		described, _ := w.state.Map.Shard(id)
		bytes := obs.bytesIn(described.Ranges)
		group := Group{Leader: w.leader(id), Bytes: bytes, Memory: bytes}
		for _, m := range config {
			if memory[m.Node] += bytes; m.Voter {
				group.Voters = append(group.Voters, m.Replica)
			} else {
				group.NonVoters = append(group.NonVoters, m.Replica)
			}
		}
		if group.Leader != "" {
			obs.Groups[id] = group
		}
	}
	for _, n := range w.state.Map.Nodes() {
		obs.Nodes[n.ID] = Node{Up: true, Memory: memory[n.ID], MemoryLimit: w.limits[n.ID], NonVoters: w.unaware}
		if !w.alive(n.ID) {
			obs.Nodes[n.ID] = Node{Away: w.now.Sub(w.deadSince[n.ID])}
		}
	}
	return obs
}

// set stores a state as the meta group would.
func (w *world) set(next *raftfsm.ClusterState, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
	if next == w.state {
		return
	}
	entry, err := w.state.UpdateEntry(next)
	if err != nil {
		w.t.Fatal(err)
	}
	w.state = entry.State
}

func (w *world) try(r Request) (Started, error) {
	started, err := Start(w.state, w.observe(), r)
	if err == nil {
		w.set(started.State, nil)
	}
	return started, err
}

func (w *world) start(r Request) uint64 {
	w.t.Helper()
	started, err := w.try(r)
	if err != nil {
		w.t.Fatal(err)
	}
	return started.Job
}

func addNodeRequest(n shard.Node) Request {
	return Request{Change: raftfsm.Change{Kind: raftfsm.JobAddNode, Node: n.ID}, Node: n}
}

func removeRequest(id shard.NodeID, force bool) Request {
	return Request{Change: raftfsm.Change{Kind: raftfsm.JobRemoveNode, Node: id, Force: force}}
}

func reshardRequest(shards int) Request {
	return Request{Change: raftfsm.Change{Kind: raftfsm.JobReshard, Shards: shards}}
}

func replicasRequest(replicas int) Request {
	return Request{Change: raftfsm.Change{Kind: raftfsm.JobSetReplicas, Replicas: replicas}}
}

func moveRequest(from, to uint16, target shard.ID) Request {
	slots := shard.Range{From: from, To: to}
	return Request{Change: raftfsm.Change{Kind: raftfsm.JobMove, Slots: slots, ToShard: target}}
}

// tick lets the planner take a step, and the cluster follow.
func (w *world) tick() {
	w.t.Helper()
	w.now = w.now.Add(tickLength)
	before := w.state
	result, err := Step(before, w.observe(), w.last.Target)
	w.set(result.State, err)
	w.last = result
	if w.state != before {
		w.checkStep(before)
	}
	if w.leader(shard.MetaGroup) != "" {
		w.followState()
	}
}

func (w *world) checkStep(before *raftfsm.ClusterState) {
	w.t.Helper()
	for _, s := range w.state.Map.Shards() {
		old, existed := before.Map.Shard(s.ID)
		if !existed {
			continue
		}
		if len(s.Replicas) < min(len(old.Replicas), w.state.Replicas()) {
			w.t.Fatalf("shard %d fell to %v", s.ID, s.Replicas)
		}
		living := func(s shard.Shard) int {
			return countFunc(s.Replicas, func(r shard.Replica) bool { return r.Voter && w.alive(r.Node) })
		}
		if living(s) < min(living(old), w.state.Replicas()) {
			w.t.Fatalf("shard %d lost a living voter that it needs: %v, was %v", s.ID, s.Replicas, old.Replicas)
		}
		if hasQuorum(raftfsm.MembersOf(old), "", w.alive) && !hasQuorum(raftfsm.MembersOf(s), "", w.alive) {
			w.t.Fatalf("shard %d lost its quorum: %v, was %v", s.ID, s.Replicas, old.Replicas)
		}
		w.copies += len(without(nodesOf(&s), nodesOf(&old)))
	}
	var bandwidth int64
	for _, m := range w.state.Moves {
		if bandwidth += m.BytesPerSecond; m.ID <= before.Map.Epoch() {
			continue
		}
		w.moves++
		if target, _ := w.state.Map.Shard(m.To); !allVote(&target) || len(target.Replicas) < w.state.Replicas() {
			w.t.Fatalf("slots move into shard %d with replicas %v", m.To, target.Replicas)
		}
		if bytes := w.observe().bytesIn(m.Ranges); bytes > moveBytesMax && slotsIn(m.Ranges) > 1 {
			w.t.Fatalf("a move of %d bytes in slots %v", bytes, m.Ranges)
		}
	}
	if bandwidth > w.state.BytesPerSecond() {
		w.t.Fatalf("moves share %d bytes per second", bandwidth)
	}
	for id, config := range w.configs {
		for _, m := range config {
			if _, member := w.state.Map.Node(m.Node); !member && w.leader(id) != "" {
				w.t.Fatalf("%s was removed while group %d counts on it", m.Node, id)
			}
		}
	}
}

// followState lets most groups and moves take a step.
func (w *world) followState() {
	w.t.Helper()
	for id := range w.configs {
		if _, exists := w.state.Members(id); !exists {
			delete(w.configs, id)
		}
	}
	w.reconcile(shard.MetaGroup)
	for _, s := range w.state.Map.Shards() {
		if w.configs[s.ID] == nil {
			w.configs[s.ID] = slices.DeleteFunc(raftfsm.MembersOf(s), func(m raftfsm.Member) bool { return !m.Voter })
		} else if w.rand.IntN(4) > 0 {
			w.reconcile(s.ID)
		}
	}
	for _, m := range w.state.Moves {
		result := raftfsm.MoveResult{ID: m.ID, Bytes: (&Observation{SlotBytes: &w.slotBytes}).bytesIn(m.Ranges)}
		if m.Cancelled || w.leader(m.To) == "" || w.rand.Float64() < w.abortShare {
			result.Aborted = "test"
		}
		if w.leader(m.From) != "" && w.rand.IntN(4) > 0 {
			w.set(w.state.WithMoveResult(result))
		}
	}
}

// reconcile changes a group's configuration by one step. Like the real one, it promotes a replica only if a majority of
// the voters to be is alive without it.
func (w *world) reconcile(group shard.ID) {
	if w.leader(group) == "" {
		return
	}
	want, _ := w.state.Members(group)
	config := w.configs[group]
	find := func(members []raftfsm.Member, m raftfsm.Member) int {
		return slices.IndexFunc(members, func(o raftfsm.Member) bool { return o.Replica == m.Replica })
	}
	for i, m := range config {
		if find(want, m) < 0 && hasQuorum(config, m.Node, w.alive) {
			w.configs[group] = slices.Delete(config, i, i+1)
			return
		}
	}
	voters := countFunc(config, func(m raftfsm.Member) bool { return m.Voter })
	living := countFunc(config, func(m raftfsm.Member) bool { return m.Voter && w.alive(m.Node) })
	promotes := living >= min((voters+1)/2+1, voters) && (group != shard.MetaGroup || voters < raftfsm.MetaVotersMax)
	for _, m := range want {
		switch at := find(config, m); {
		case !w.alive(m.Node):
		case at < 0:
			w.configs[group] = append(config, raftfsm.Member{Node: m.Node, Replica: m.Replica})
			if group != shard.MetaGroup { // else it would take long to admit many nodes
				return
			}
			config = w.configs[group]
		case !m.Voter && promotes:
			config[at].Voter = true
			w.recordVoter(group, m.Node)
			return
		}
	}
}

func (w *world) recordVoter(group shard.ID, node shard.NodeID) {
	next := *w.state
	var err error
	if group == shard.MetaGroup {
		next.Meta = slices.Clone(next.Meta)
		next.Meta[slices.IndexFunc(next.Meta, func(m raftfsm.Member) bool { return m.Node == node })].Voter = true
		w.set(&next, nil)
		return
	}
	s, _ := next.Map.Shard(group)
	s.Replicas = slices.Clone(s.Replicas)
	s.Replicas[slices.IndexFunc(s.Replicas, func(r shard.Replica) bool { return r.Node == node })].Voter = true
	if next.Map, err = next.Map.WithReplicas(s); err != nil {
		w.t.Fatal(err)
	}
	w.state = &next
}

func (w *world) job(id uint64) raftfsm.Job {
	w.t.Helper()
	job, err := FindJob(w.state, id)
	if err != nil {
		w.t.Fatal(err)
	}
	return *job
}

func (w *world) until(what string, done func() bool) {
	w.t.Helper()
	for ticks := 0; !done(); ticks++ {
		if ticks == 3000 {
			w.t.Fatalf("never: %s\nprogress %+v\nshards %+v\nmeta %+v", what, w.last.Progress,
				w.state.Map.Shards(), w.state.Meta)
		}
		w.tick()
	}
}

// run starts a job and waits until it is done.
func (w *world) run(r Request) raftfsm.Job {
	w.t.Helper()
	return w.await(w.start(r), raftfsm.JobDone)
}

func (w *world) await(id uint64, want raftfsm.JobState) (job raftfsm.Job) {
	w.t.Helper()
	w.until(fmt.Sprintf("job %d finishes", id), func() bool { job = w.job(id); return job.Finished() })
	if job.State != want {
		w.t.Fatalf("job %+v, want state %d", job, want)
	}
	return job
}

// settle waits until no job is unfinished and the state has stopped changing.
func (w *world) settle() {
	w.t.Helper()
	quiet, last := 0, w.state
	w.until("the cluster comes to rest", func() bool {
		if quiet++; w.state != last || len(w.last.Progress) > 0 {
			quiet, last = 0, w.state
		}
		return quiet == 5
	})
}

// spread returns the least and the most replicas, and leaders, of shards with slots that a living node has.
func (w *world) spread() (replicas, leaders [2]int) {
	var held, led []int
	for _, n := range w.state.Map.Nodes() {
		if w.alive(n.ID) {
			shards := w.state.Map.Shards()
			held = append(held, countFunc(shards, func(s shard.Shard) bool { return s.Slots() > 0 && holds(&s, n.ID) }))
			led = append(led,
				countFunc(shards, func(s shard.Shard) bool { return s.Slots() > 0 && s.Preferred == n.ID }))
		}
	}
	return [2]int{slices.Min(held), slices.Max(held)}, [2]int{slices.Min(led), slices.Max(led)}
}

// checkWhole checks that every shard has its voters, in Raft too, and slots unless it is retired.
func (w *world) checkWhole() {
	w.t.Helper()
	obs := w.observe()
	for _, s := range w.state.Map.Shards() {
		if len(s.Replicas) != w.state.Replicas() || !allVote(&s) || !obs.Groups[s.ID].matches(raftfsm.MembersOf(s)) ||
			s.Slots() == 0 && !w.state.IsRetired(s.ID) {
			w.t.Fatalf("shard %+v with configuration %v is not whole", s, w.configs[s.ID])
		}
	}
}

// checkEven is checkWhole for a cluster whose zones allow an even spread.
func (w *world) checkEven(shards int) {
	w.t.Helper()
	w.checkWhole()
	replicas, leaders := w.spread()
	if got := countShards(w.state.Map); got != shards || replicas[1]-replicas[0] > 1 || leaders[1]-leaders[0] > 1 {
		w.t.Fatalf("%d shards, want %d; nodes hold %v replicas and lead %v", got, shards, replicas, leaders)
	}
}
