package balance

import (
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// runBalancer starts the balancer's jobs, and sets the goals. A repair starts whatever else runs, since that may be
// waiting for it.
func (p *planner) runBalancer() {
	p.setGoals()
	switch {
	case p.from.Settings.BalancerOff:
	case !p.goals.repair && p.needsRepair() && !p.justCancelled(isRepair):
		p.startJob(raftfsm.JobRepair)
	case !p.hasUnfinishedJob() && !p.justCancelled(func(raftfsm.JobKind) bool { return true }) && p.needsRebalance():
		p.startJob(raftfsm.JobRebalance)
	}
}

func (p *planner) startJob(kind raftfsm.JobKind) {
	p.next.Jobs, p.changed = withJob(p.next.Jobs, raftfsm.Change{Kind: kind}, p.now), true
	if p.mover != nil {
		p.mover = p.nextMover() // the jobs were copied
	}
	p.setGoals()
}

// needsRepair reports whether a replica on a node that is gone can be re-created on another.
func (p *planner) needsRepair() bool {
	return slices.ContainsFunc(p.shards, func(s shard.Shard) bool {
		isGone := func(r shard.Replica) bool { return p.gone(r.Node) && !p.leaving(r.Node) }
		return slices.ContainsFunc(p.surplus(&s, p.target.placement[s.ID]), isGone) && !p.lost(&s)
	})
}

// needsRebalance reports whether replicas are uneven, and all nodes that it takes to mend that are up.
func (p *planner) needsRebalance() bool {
	away := func(node shard.NodeID) bool { return !p.up(node) }
	if p.anyReplicaOn(away) || slices.ContainsFunc(p.pool, func(n shard.Node) bool { return away(n.ID) }) {
		return false
	}
	p.goals.balance = true
	defer p.setGoals()
	return slices.ContainsFunc(p.shards, func(s shard.Shard) bool {
		missing, surplus := p.changes(&s)
		return len(missing)+len(surplus) > 0 && !p.lost(&s)
	})
}

// justCancelled reports whether a job of some kinds was cancelled within RepairAfter. The balancer holds back for that
// long, or it would at once take up what an operator has stopped.
func (p *planner) justCancelled(kinds func(raftfsm.JobKind) bool) bool {
	return slices.ContainsFunc(p.next.Jobs, func(j raftfsm.Job) bool {
		return kinds(j.Change.Kind) && (j.State == raftfsm.JobCancelling ||
			j.State == raftfsm.JobCancelled && p.since(j.FinishedAt) < p.from.RepairAfter())
	})
}

func isRepair(kind raftfsm.JobKind) bool { return kind == raftfsm.JobRepair }

func isBalancers(kind raftfsm.JobKind) bool { return isRepair(kind) || kind == raftfsm.JobRebalance }
