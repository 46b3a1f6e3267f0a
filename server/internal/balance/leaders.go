package balance

import (
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
)

// spreadLeaders evens out the preferred leaders once replicas and slots are at rest: a change of leader would abort a
// move or a snapshot. The balancer alone does not react to a node that is away: its shards have elected others.
func (p *planner) spreadLeaders() {
	if placed, _ := p.placed(false); !placed || p.mover != nil || len(p.next.Moves) > 0 {
		return
	}
	away := func(node shard.NodeID) bool { return !p.up(node) }
	if !p.goals.any && (p.from.Settings.BalancerOff || p.anyReplicaOn(away)) {
		return
	}
	candidates, preferred := make(shard.Placement), make(map[shard.ID]shard.NodeID)
	for _, id := range p.target.counted {
		s := p.shard(id)
		preferred[id] = s.Preferred
		for _, r := range s.Replicas {
			if r.Voter && !p.down(r.Node) && !p.leaving(r.Node) {
				candidates[id] = append(candidates[id], r.Node)
			}
		}
	}
	preferred = shard.PreferLeaders(candidates, preferred)
	for _, node := range p.goals.joining {
		p.giveOneLeader(node, candidates, preferred)
	}
	for id, node := range preferred {
		if s := p.shard(id); s.Preferred != node {
			s.Preferred, p.changed = node, true
		}
	}
}

// giveOneLeader lets a new node lead a shard if it leads none. With fewer shards than nodes, evening out alone would
// leave it without one.
func (p *planner) giveOneLeader(node shard.NodeID, candidates shard.Placement, preferred map[shard.ID]shard.NodeID) {
	if slices.ContainsFunc(p.target.counted, func(id shard.ID) bool { return preferred[id] == node }) {
		return
	}
	for _, id := range p.target.counted {
		if slices.Contains(candidates[id], node) && !slices.Contains(p.goals.joining, preferred[id]) {
			preferred[id] = node
			return
		}
	}
}

// misledShard says which shard is not led by its preferred leader yet; empty: none.
func (p *planner) misledShard() string {
	for _, id := range p.target.counted {
		if s := p.shard(id); p.up(s.Preferred) && !p.lost(s) && p.obs.Groups[id].Leader != s.Preferred {
			return fmt.Sprintf("the leadership of shard %d is moving to %s", id, s.Preferred)
		}
	}
	return ""
}
