package balance

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// Plan is what all unfinished jobs together have left to do, if no node fails or returns.
type Plan struct {
	// Steps are lines for people.
	Steps []string
	Work  raftfsm.Work
	// Shards is how many there are in the end.
	Shards int
}

// forecast compares the cluster now with the cluster after all jobs.
type forecast struct {
	now *raftfsm.ClusterState
	// end has the last state, and nodes the placement in it.
	end   *planner
	nodes shard.Placement
	moves []shard.SlotMove
}

// newForecast lets the jobs of next, which is now with a request's changes, run to their end.
func newForecast(now, next *raftfsm.ClusterState, obs *Observation) (*forecast, error) {
	state := *next
	state.Moves = nil
	var target *Target
	p := newPlanner(&state, obs, target)
	for p.discardLostShards(); ; p = newPlanner(next, obs, target) {
		p.planSlots()
		p.retireShards()
		p.changed = true // next must be a copy
		var err error
		if next, err = p.build(); err != nil {
			return nil, err
		}
		if target = p.target; p.mover == nil {
			break
		}
		for _, t := range p.pending {
			if next.Map, err = next.Map.WithMoved(t, 0, 0); err != nil {
				return nil, err
			}
		}
	}
	p.aim(p.countedShards())
	p.setGoals()
	f := &forecast{now: now, end: p, nodes: make(shard.Placement), moves: now.Map.Diff(next.Map).Slots}
	for i := range p.shards {
		s := &p.shards[i]
		f.nodes[s.ID] = nodesOf(s)
		if missing, surplus := p.changes(s); len(missing)+len(surplus) > 0 {
			f.nodes[s.ID] = p.target.placement[s.ID]
		}
	}
	return f, nil
}

// check refuses a job that would fail, or would take a node past its memory limit.
func (f *forecast) check(id uint64) error {
	job, err := FindJob(&f.end.next, id)
	if err != nil {
		return err
	}
	if job.State == raftfsm.JobFailed {
		return RefusedError(job.Reason)
	}
	peaks := f.peaks()
	for _, node := range f.end.from.Map.Nodes() {
		if err := f.end.checkRoom(node.ID, peaks[node.ID]); err != nil {
			return refuse("%v; raise its --max-memory or delete keys first", err)
		}
	}
	return nil
}

// peaks estimates the most memory that each node needs beyond what it uses now. A node that gives data up and receives
// other data holds both copies of one move until the source has dropped its own.
func (f *forecast) peaks() map[shard.NodeID]int64 {
	obs, before := f.end.obs, f.now.Map.Placement()
	gained, lost := make(map[shard.NodeID]int64), make(map[shard.NodeID]int64)
	moved := make(map[shard.ID]int64)
	var largestMove int64
	for _, m := range f.moves {
		source, bytes := obs.Groups[m.From], obs.bytesIn(m.Ranges)
		memory := source.memoryFor(bytes)
		for _, node := range f.nodes[m.To] {
			gained[node] += memory
		}
		for _, node := range before[m.From] {
			lost[node] += memory
		}
		moved[m.From] += memory
		piece := min(bytes, moveBytes(f.now.BytesPerSecond()))
		for _, r := range m.Ranges {
			piece = max(piece, slices.Max(obs.SlotBytes[r.From:r.To]))
		}
		largestMove = max(largestMove, source.memoryFor(piece))
	}
	for id, nodes := range before {
		stays := obs.Groups[id].Memory - moved[id]
		for _, node := range without(f.nodes[id], nodes) {
			gained[node] += stays
		}
		for _, node := range without(nodes, f.nodes[id]) {
			lost[node] += stays
		}
	}
	peaks := make(map[shard.NodeID]int64)
	for node, gain := range gained {
		peaks[node] = max(0, gain-lost[node]) + min(gain, lost[node], largestMove)
	}
	return peaks
}

func (f *forecast) plan() Plan {
	end, obs := f.end.from, f.end.obs
	plan := Plan{Shards: countShards(end.Map)}
	step := func(format string, args ...any) { plan.Steps = append(plan.Steps, fmt.Sprintf(format, args...)) }
	for _, node := range end.Map.Nodes() {
		if _, member := f.now.Map.Node(node.ID); !member {
			step("add node %s at %s", node.ID, node.Address)
		}
	}
	if before := f.now.Replicas(); before != end.Replicas() {
		step("change the replicas of each shard from %d to %d", before, end.Replicas())
	}
	before := f.now.Map.Placement()
	for _, s := range f.end.shards {
		if before[s.ID] == nil {
			step("create shard %d on %s", s.ID, list(f.nodes[s.ID], len(f.nodes[s.ID])))
			continue
		}
		bytes := obs.Groups[s.ID].Bytes
		for _, node := range without(f.nodes[s.ID], before[s.ID]) {
			step("copy shard %d (%s) to %s", s.ID, size(bytes), node)
			plan.Work = plan.Work.Plus(raftfsm.Work{Replicas: 1, Bytes: bytes})
		}
		for _, node := range without(before[s.ID], f.nodes[s.ID]) {
			step("remove shard %d from %s", s.ID, node)
			plan.Work.Replicas++
		}
	}
	for _, m := range f.moves {
		work := raftfsm.Work{Slots: slotsIn(m.Ranges), Bytes: obs.bytesIn(m.Ranges)}
		step("move slots %s (%s) from shard %d to shard %d", list(m.Ranges, 4), size(work.Bytes), m.From, m.To)
		plan.Work = plan.Work.Plus(work)
	}
	for _, s := range f.now.Map.Shards() {
		if s.Slots() > 0 && end.Map.SlotsOf(s.ID) == 0 {
			step("retire shard %d", s.ID)
		}
	}
	for _, node := range end.Map.Nodes() {
		if node.State == shard.NodeLeaving {
			step("remove node %s", node.ID)
		}
	}
	return plan
}

func without(nodes, others []shard.NodeID) []shard.NodeID {
	return slices.DeleteFunc(slices.Clone(nodes), func(id shard.NodeID) bool { return slices.Contains(others, id) })
}

// list names the first few items, and counts the rest.
func list[T any](items []T, few int) string {
	var names []string
	for _, item := range items[:min(few, len(items))] {
		names = append(names, fmt.Sprint(item))
	}
	if len(items) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(items)-few)
	}
	return strings.Join(names, ", ")
}
