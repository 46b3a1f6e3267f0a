package balance

import (
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// holdBack is how long the balancer pauses after a cancellation, or it would take up what an operator has just stopped.
const holdBack = 5 * time.Minute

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
	return p.goneMetaVoter() >= 0 || slices.ContainsFunc(p.shards, func(s shard.Shard) bool {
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

// justCancelled reports whether a job of some kinds was cancelled within holdBack, or RepairAfter if that is shorter.
func (p *planner) justCancelled(kinds func(raftfsm.JobKind) bool) bool {
	return slices.ContainsFunc(p.next.Jobs, func(j raftfsm.Job) bool {
		return kinds(j.Change.Kind) && (j.State == raftfsm.JobCancelling ||
			j.State == raftfsm.JobCancelled && p.since(j.FinishedAt) < min(holdBack, p.from.RepairAfter()))
	})
}

func isRepair(kind raftfsm.JobKind) bool { return kind == raftfsm.JobRepair }

func isBalancers(kind raftfsm.JobKind) bool { return isRepair(kind) || kind == raftfsm.JobRebalance }
