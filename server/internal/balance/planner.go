package balance

import (
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// DownAfter is how long jobs wait for an unreachable node before they plan without it.
const DownAfter = 10 * time.Second

// Result is the outcome of a Step.
type Result struct {
	// State is the next state, or the given one if there is nothing to do.
	State *raftfsm.ClusterState
	// Target is to be passed to the next Step.
	Target *Target
	// Progress has an entry for each job that is unfinished in State.
	Progress map[uint64]Progress
}

// Step takes every step that is safe now. target is that of the previous Result, or nil.
func Step(s *raftfsm.ClusterState, obs *Observation, target *Target) (Result, error) {
	p := newPlanner(s, obs, target)
	p.expireShards()
	if p.hasUnfinishedJob() || !s.Settings.BalancerOff {
		p.discardLostShards()
		p.planSlots()
		p.retireShards()
		p.aim(p.countedShards())
		p.runBalancer()
		if p.hasUnfinishedJob() {
			p.stepReplicas()
			p.stepSlots()
		}
		p.spreadLeaders()
		p.stepJobs()
	}
	next, err := p.build()
	return Result{State: next, Target: p.target, Progress: p.progress}, err
}

// planner is one Step, with a draft of the next state.
type planner struct {
	from   *raftfsm.ClusterState
	obs    *Observation
	now    int64 // Unix milliseconds
	target *Target
	// replicas is how many each shard should have, and pool the nodes that may hold them.
	replicas int
	pool     []shard.Node

	// next and shards are the draft. next.Map is that of from until build.
	next    raftfsm.ClusterState
	shards  []shard.Shard // sorted by ID
	changed bool
	// edits are changes that metastate makes; build applies them to the draft.
	edits []func(*raftfsm.ClusterState) (*raftfsm.ClusterState, error)

	// mover is the job whose turn it is to move slots, and pending what it has left to move.
	mover   *raftfsm.Job
	pending []shard.SlotMove
	// goals is what the running jobs ask of the replicas.
	goals goals
	// metaShrinks: this step takes a replica out of the meta group.
	metaShrinks bool
	// incoming is what is being copied to each node.
	incoming map[shard.NodeID]load
	// slotsWait and replicasWait are the first obstacles that this step met.
	slotsWait, replicasWait string
	progress                map[uint64]Progress
}

func newPlanner(s *raftfsm.ClusterState, obs *Observation, target *Target) *planner {
	p := &planner{from: s, obs: obs, now: obs.Now.UnixMilli(), target: target, replicas: s.Replicas(), next: *s,
		shards: slices.Clone(s.Map.Shards()), progress: make(map[uint64]Progress)}
	for i := range p.shards {
		p.shards[i].Replicas = slices.Clone(p.shards[i].Replicas)
	}
	p.next.Jobs, p.next.Moves, p.next.Retired = slices.Clone(s.Jobs), slices.Clone(s.Moves), slices.Clone(s.Retired)
	p.next.NextShard = max(s.NextShard, p.shards[len(p.shards)-1].ID+1)
	p.pool = p.choosePool()
	return p
}

// build returns the draft as a state; from itself if nothing has changed.
func (p *planner) build() (next *raftfsm.ClusterState, err error) {
	next = p.from
	if p.changed {
		draft := p.next
		draft.Settings.Replicas = p.replicas
		if draft.Map, err = shard.NewMap(p.from.Map.Epoch()+1, p.from.Map.Nodes(), p.shards); err != nil {
			return nil, err
		}
		next = &draft
	}
	for _, edit := range p.edits {
		if next, err = edit(next); err != nil {
			return nil, err
		}
	}
	return next, nil
}

// shard returns a shard of the draft, or nil.
func (p *planner) shard(id shard.ID) *shard.Shard {
	at := slices.IndexFunc(p.shards, func(s shard.Shard) bool { return s.ID == id })
	if at < 0 {
		return nil
	}
	return &p.shards[at]
}

// since returns the time that has passed since a moment in the state. A moment in the future was recorded by a leader
// whose clock was ahead; the distance counts all the same, so that nothing waits for that clock.
func (p *planner) since(moment int64) time.Duration {
	return (time.Duration(p.now-moment) * time.Millisecond).Abs()
}

// An unreachable node is first waited for, then down, and then gone:
//
//	up ─► unreachable ──DownAfter──► down ──RepairAfter──► gone
//	      jobs wait for it           jobs plan without it  the balancer re-creates its replicas

func (p *planner) up(id shard.NodeID) bool { return p.obs.Nodes[id].Up }

func (p *planner) down(id shard.NodeID) bool {
	if p.up(id) {
		return false
	}
	removal := runningJob(&p.next, raftfsm.JobRemoveNode, id)
	return p.obs.Nodes[id].Away >= DownAfter || removal != nil && removal.Change.Force
}

func (p *planner) gone(id shard.NodeID) bool {
	return p.down(id) && p.obs.Nodes[id].Away >= p.from.RepairAfter()
}

func (p *planner) leaving(id shard.NodeID) bool {
	node, _ := p.from.Map.Node(id)
	return node.State == shard.NodeLeaving
}

// hasQuorum reports whether alive holds for a majority of the voters that are not on the node without.
func hasQuorum(members []raftfsm.Member, without shard.NodeID, alive func(shard.NodeID) bool) bool {
	voters, living := 0, 0
	for _, m := range members {
		if m.Voter && m.Node != without {
			voters++
			if alive(m.Node) {
				living++
			}
		}
	}
	return living > voters/2
}

// lost reports whether so many of a shard's voters are down that it can't elect a leader.
func (p *planner) lost(s *shard.Shard) bool {
	return !hasQuorum(raftfsm.MembersOf(*s), "", func(id shard.NodeID) bool { return !p.down(id) })
}

func (p *planner) inMove(id shard.ID) bool {
	_, moving := p.from.MoveOf(id)
	return moving
}

func nodesOf(s *shard.Shard) []shard.NodeID {
	nodes := make([]shard.NodeID, len(s.Replicas))
	for i, r := range s.Replicas {
		nodes[i] = r.Node
	}
	slices.Sort(nodes)
	return nodes
}

func holds(s *shard.Shard, node shard.NodeID) bool {
	return slices.ContainsFunc(s.Replicas, func(r shard.Replica) bool { return r.Node == node })
}

func allVote(s *shard.Shard) bool {
	return !slices.ContainsFunc(s.Replicas, func(r shard.Replica) bool { return !r.Voter })
}

func slotsIn(ranges []shard.Range) int { return shard.Shard{Ranges: ranges}.Slots() }
