package balance

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// A node receives copiesMax replicas at a time, or up to smallCopiesMax if they are no larger than one move together.
const (
	copiesMax      = 2
	smallCopiesMax = 8
)

// stepReplicas takes each shard one step towards its target.
func (p *planner) stepReplicas() {
	p.countIncoming()
	for i := range p.shards {
		p.stepShard(&p.shards[i])
	}
}

// stepShard adds or drops one replica. A replica moves in two steps, and each waits until the Raft group has followed
// the one before (' has no vote):
//
//	a b c  ─►  a b c d'  ┄┄ the group promotes d ┄►  a b c d  ─►  a b d
//
// A replica that is of no use is swapped at once, a b c ─► a b d'. On a node that is down it only raises the quorum.
func (p *planner) stepShard(s *shard.Shard) {
	tooMany := len(s.Replicas) > p.replicas
	if tooMany && !p.goals.any && !allVote(s) { // its job was cancelled
		p.drop(s, s.Replicas[slices.IndexFunc(s.Replicas, func(r shard.Replica) bool { return !r.Voter })])
		return
	}
	missing, surplus := p.changes(s)
	group, led := p.obs.Groups[s.ID]
	members := raftfsm.MembersOf(*s)
	switch {
	case !led || len(missing)+len(surplus) == 0:
	case len(surplus) > 0 && (!surplus[0].Voter || p.down(surplus[0].Node)):
		if hasQuorum(members, surplus[0].Node, p.up) && (tooMany || p.add(s, missing)) {
			p.drop(s, surplus[0])
		}
	case !allVote(s) || !group.matches(members) || p.inMove(s.ID):
	case !tooMany:
		p.add(s, missing)
	case len(surplus) > 0 && p.unreachable(s, surplus[0].Node) == "":
		p.drop(s, surplus[0])
	}
}

// add gives a shard a non-voter on the first of the nodes that can take one now.
func (p *planner) add(s *shard.Shard, nodes []shard.NodeID) bool {
	group := p.obs.Groups[s.ID]
	for _, node := range nodes {
		in := p.incoming[node]
		if !p.up(node) || in.copies >= smallCopiesMax || in.copies >= copiesMax && in.bytes+group.Bytes > moveBytesMax {
			continue
		}
		if err := p.checkRoom(node, in.memory+group.Memory); err != nil {
			p.replicasWait = cmp.Or(p.replicasWait, err.Error())
			continue
		}
		s.Replicas = append(s.Replicas, shard.Replica{ID: p.newReplicaID(), Node: node})
		p.incoming[node] = in.withCopy(group)
		p.countWork(raftfsm.Work{Replicas: 1, Bytes: group.Bytes})
		return true
	}
	return false
}

// drop removes a replica. Another one votes.
func (p *planner) drop(s *shard.Shard, old shard.Replica) {
	s.Replicas = slices.DeleteFunc(s.Replicas, func(r shard.Replica) bool { return r.ID == old.ID })
	p.countWork(raftfsm.Work{Replicas: 1})
	if s.Preferred != old.Node {
		return
	}
	cost := func(r shard.Replica) (cost int) {
		for _, other := range p.shards {
			if other.Preferred == r.Node {
				cost++
			}
		}
		if !p.up(r.Node) || !slices.Contains(p.target.placement[s.ID], r.Node) {
			cost += len(p.shards)
		}
		return cost
	}
	voters := slices.DeleteFunc(slices.Clone(s.Replicas), func(r shard.Replica) bool { return !r.Voter })
	s.Preferred = slices.MinFunc(voters, func(a, b shard.Replica) int { return cost(a) - cost(b) }).Node
}

func (p *planner) newReplicaID() shard.ReplicaID {
	p.next.NextReplica++
	return p.next.NextReplica - 1
}

// countWork records a change of replicas in every job that waits for it.
func (p *planner) countWork(w raftfsm.Work) {
	p.changed = true
	for i := range p.next.Jobs {
		if job := &p.next.Jobs[i]; p.placesReplicas(job) {
			job.Work = job.Work.Plus(w)
		}
	}
}

// unreachable names a node that holds a replica of a shard and does not answer, other than except; empty: none.
func (p *planner) unreachable(s *shard.Shard, except shard.NodeID) shard.NodeID {
	for _, r := range s.Replicas {
		if r.Node != except && !p.up(r.Node) {
			return r.Node
		}
	}
	return ""
}

// obstacle says why a shard can't go on, if it lacks a node or a leader.
func (p *planner) obstacle(s *shard.Shard, missing []shard.NodeID) string {
	for _, node := range slices.Concat(missing, nodesOf(s)) {
		if !p.up(node) {
			return unreachableText(node)
		}
	}
	if _, led := p.obs.Groups[s.ID]; !led {
		return fmt.Sprintf("shard %d has no leader", s.ID)
	}
	return ""
}

func unreachableText(node shard.NodeID) string { return fmt.Sprintf("node %s is unreachable", node) }

// placed reports whether every shard has the replicas that it should have, all voting, and no others in its Raft
// configuration. If not, it says what is in the way, if anything. Unless strict, it passes over what only a node that
// is down can mend.
func (p *planner) placed(strict bool) (placed bool, waiting string) {
	placed, waiting = true, p.replicasWait
	for i := range p.shards {
		s := &p.shards[i]
		missing, surplus := p.changes(s)
		members := raftfsm.MembersOf(*s)
		awaited := func(m raftfsm.Member) bool { return !p.obs.votes(m) && (strict || !p.down(m.Node)) }
		unfinished := len(missing)+len(surplus) > 0 || slices.ContainsFunc(members, awaited)
		if p.lost(s) && !(strict && unfinished) || !unfinished && p.obs.Groups[s.ID].hasOnly(members) {
			continue
		}
		placed, waiting = false, cmp.Or(waiting, p.obstacle(s, missing))
	}
	if placed {
		return true, ""
	}
	return false, waiting
}

// replicaWork returns the changes of replicas that have not begun, the copies under way, and the bytes that those have
// received.
func (p *planner) replicaWork() (left, copying raftfsm.Work, copied int64) {
	for i := range p.shards {
		s := &p.shards[i]
		group := p.obs.Groups[s.ID]
		missing, surplus := p.changes(s)
		left = left.Plus(raftfsm.Work{Replicas: len(missing) + len(surplus), Bytes: int64(len(missing)) * group.Bytes})
		for _, r := range s.Replicas {
			if !r.Voter && (s.Slots() > 0 || s.SlotsEpoch > 0) { // a new shard has nothing to copy
				copying = copying.Plus(raftfsm.Work{Replicas: 1, Bytes: group.Bytes})
				copied += min(group.CopyBytes, group.Bytes)
			}
		}
	}
	return left, copying, copied
}
