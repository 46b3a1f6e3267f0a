package balance

import (
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// Target is the placement that the replicas move towards. It is kept from step to step for as long as its inputs stay
// the same: a placement computed from a half-changed cluster could undo the first half. Losing it costs at most the
// copies that are under way. It is immutable.
type Target struct {
	pool     []shard.Node
	replicas int
	// counted are the shards that have or will get slots. They alone count for balance.
	counted, others []shard.ID
	placement       shard.Placement
}

func (t *Target) counts(id shard.ID) bool {
	_, found := slices.BinarySearch(t.counted, id)
	return found
}

// uses reports whether a node gets a replica of a shard that counts.
func (t *Target) uses(node shard.NodeID) bool {
	return slices.ContainsFunc(t.counted, func(id shard.ID) bool { return slices.Contains(t.placement[id], node) })
}

// choosePool returns the nodes that may hold replicas, with only what placement depends on. Nodes that are down or
// leaving are among them only if there are too few others.
func (p *planner) choosePool() (pool []shard.Node) {
	var down, leaving []shard.Node
	for _, n := range p.from.Map.Nodes() {
		node := shard.Node{ID: n.ID, Zone: n.Zone}
		switch {
		case n.State == shard.NodeLeaving:
			leaving = append(leaving, node)
		case p.down(n.ID):
			down = append(down, node)
		default:
			pool = append(pool, node)
		}
	}
	spare := append(down, leaving...)
	return append(pool, spare[:min(len(spare), max(0, p.replicas-len(pool)))]...)
}

// aim sets the target for the given shards, sorted by ID, which need not exist yet.
func (p *planner) aim(counted []shard.ID) {
	t := &Target{pool: p.pool, replicas: min(p.replicas, len(p.pool)), counted: counted}
	for _, s := range p.shards {
		if !t.counts(s.ID) {
			t.others = append(t.others, s.ID)
		}
	}
	if old := p.target; old != nil && old.replicas == t.replicas && slices.Equal(old.pool, t.pool) &&
		slices.Equal(old.counted, t.counted) && slices.Equal(old.others, t.others) {
		return
	}
	current := p.currentPlacement()
	t.placement = make(shard.Placement)
	for _, ids := range [][]shard.ID{t.counted, t.others} {
		placed, err := shard.Place(t.pool, ids, t.replicas, current)
		if err != nil {
			panic(err) // 1 <= t.replicas <= len(t.pool)
		}
		for id, nodes := range placed {
			t.placement[id] = nodes
		}
	}
	p.target = t
}

// currentPlacement is where the replicas are, with the replacements that are under way taken as done.
func (p *planner) currentPlacement() shard.Placement {
	placement := make(shard.Placement, len(p.shards))
	for i := range p.shards {
		s := &p.shards[i]
		nodes := nodesOf(s)
		if p.target != nil && len(nodes) > p.replicas {
			if surplus := p.surplus(s, p.target.placement[s.ID]); len(surplus) > 0 {
				nodes = slices.DeleteFunc(nodes, func(id shard.NodeID) bool { return id == surplus[0].Node })
			}
		}
		placement[s.ID] = nodes
	}
	return placement
}

// goals is what the running jobs ask of the replicas, beyond what always holds: the right number, none on a leaving
// node.
type goals struct {
	// joining nodes get their share.
	joining []shard.NodeID
	// repair: replicas leave the nodes that are gone.
	repair bool
	// any: some job is placing replicas, so copies that are under way go on.
	any bool
	// balance: every shard moves to its target. That waits while a node that is down holds replicas, since it would
	// re-create them all.
	balance bool
}

// setGoals reads the goals from the running jobs.
func (p *planner) setGoals() {
	p.goals = goals{}
	for _, job := range p.next.Jobs {
		if job.State != raftfsm.JobRunning || job.Change.Kind == raftfsm.JobMove {
			continue
		}
		p.goals.any = true
		p.goals.repair = p.goals.repair || job.Change.Kind == raftfsm.JobRepair
		if job.Change.Kind == raftfsm.JobAddNode {
			p.goals.joining = append(p.goals.joining, job.Change.Node)
		}
	}
	p.goals.balance = p.goals.any && !p.anyReplicaOn(p.down)
}

// anyReplicaOn reports whether a shard that counts has a replica on one of some nodes.
func (p *planner) anyReplicaOn(node func(shard.NodeID) bool) bool {
	return slices.ContainsFunc(p.shards, func(s shard.Shard) bool {
		return p.target.counts(s.ID) && slices.ContainsFunc(nodesOf(&s), node)
	})
}

// changes returns the nodes that should get a replica of a shard, and the replicas that should go, the most urgent
// first. Both are empty if the shard is on target, or if no goal asks for it to move.
func (p *planner) changes(s *shard.Shard) (missing []shard.NodeID, surplus []shard.Replica) {
	want, joins := p.target.placement[s.ID], false
	for _, node := range want {
		switch {
		case holds(s, node):
		case slices.Contains(p.goals.joining, node):
			missing, joins = slices.Insert(missing, 0, node), true
		default:
			missing = append(missing, node)
		}
	}
	surplus = p.surplus(s, want)
	mustGo := func(r shard.Replica) bool {
		return p.leaving(r.Node) || p.goals.repair && p.gone(r.Node) || !r.Voter && p.down(r.Node)
	}
	isFull := func(node shard.NodeID) bool { return p.checkRoom(node, p.obs.Groups[s.ID].Memory) != nil }
	switch {
	case len(s.Replicas) != len(want), slices.ContainsFunc(surplus, mustGo):
	case p.target.counts(s.ID) && (joins || p.goals.balance && !slices.ContainsFunc(missing, isFull)):
	default:
		return nil, nil
	}
	return missing, surplus
}

// surplus returns a shard's replicas that are not on the wanted nodes, the least useful first.
func (p *planner) surplus(s *shard.Shard, want []shard.NodeID) []shard.Replica {
	use := func(r shard.Replica) int {
		return slices.Index([]bool{!r.Voter, p.gone(r.Node), p.down(r.Node), p.leaving(r.Node), true}, true)
	}
	surplus := slices.DeleteFunc(slices.Clone(s.Replicas),
		func(r shard.Replica) bool { return slices.Contains(want, r.Node) })
	slices.SortStableFunc(surplus, func(a, b shard.Replica) int { return use(a) - use(b) })
	return surplus
}
