package recovery

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// copyOf is one replica that is here.
type copyOf struct {
	dir     *recoveryDir
	replica identity.Replica
	remains *raftfsm.Remains
}

// better reports whether a replica is the better one to continue its group. Unfenced ones come first, then those that
// had caught up, and then Raft's election rule decides.
func (c *copyOf) better(than *copyOf) bool {
	if fenced := c.replica.Fenced != ""; fenced != (than.replica.Fenced != "") {
		return !fenced
	}
	if c.replica.Joining != than.replica.Joining {
		return !c.replica.Joining
	}
	return c.remains.Newer(than.remains)
}

// best finds the replica that continues a group; nil if none is usable.
func (r *Recovery) best(group shard.ID) (best *copyOf, report RecoveredGroup, err error) {
	report = RecoveredGroup{Shard: uint32(group), Loss: LossAll}
	var here []*copyOf
	for _, d := range r.dirs {
		held, ok := d.held[group]
		if !ok {
			continue
		}
		remains, err := raftfsm.Survey(d.disks, group, held.ID)
		switch {
		case raftfsm.MustBeReplaced(err):
			report.Unusable = append(report.Unusable, fmt.Sprintf("%s: %v", d.id.Node, err))
			continue
		case err != nil:
			return nil, report, err
		}
		c := &copyOf{d, held, remains}
		here = append(here, c)
		if best == nil || c.better(best) {
			best = c
		}
	}
	if best == nil {
		return nil, report, nil
	}
	report.Node, report.Replica = string(best.dir.id.Node), uint64(best.replica.ID)
	report.LastTerm, report.LastIndex = best.remains.LastTerm, best.remains.LastIndex
	if w := best.remains.Written; !w.IsZero() {
		report.Written = &w
	}
	for _, m := range best.remains.Members {
		if !m.Voter {
			continue
		}
		report.Voters++
		if slices.ContainsFunc(here, func(c *copyOf) bool {
			return c.replica.ID == m.Replica && !c.replica.Joining && c.replica.Fenced == "" && !c.remains.Unclean
		}) {
			report.VotersHere++
		}
	}
	if report.Loss = LossPossible; report.VotersHere > report.Voters/2 {
		report.Loss = LossNone
	}
	return best, report, nil
}

// plan chooses the replica that continues each group, and computes the state of the rebuilt cluster.
func (r *Recovery) plan(emptyShards bool) error {
	meta, report, err := r.best(shard.MetaGroup)
	if err != nil {
		return err
	}
	if meta == nil {
		return fmt.Errorf("%w: no intact replica of the cluster's metadata was found: %s", ErrImpossible,
			report.Unusable)
	}
	r.Report.Groups = append(r.Report.Groups, report)
	r.survivors[shard.MetaGroup] = raftfsm.Survivor{Node: meta.dir.id.Node, Replica: meta.replica.ID}
	state, err := raftfsm.ReadState(meta.dir.disks, meta.replica.ID)
	if err != nil {
		return err
	}
	r.decided = state.ClusterID == r.Report.NewClusterID
	if !r.decided && state.ClusterID != r.Report.ClusterID {
		return fmt.Errorf("%w: the metadata belongs to cluster %s, the node to %s", ErrImpossible, state.ClusterID,
			r.Report.ClusterID)
	}
	var nodes []shard.NodeID
	for _, d := range r.dirs {
		nodes = append(nodes, d.id.Node)
	}
	for _, n := range state.Map.Nodes() {
		if !slices.Contains(nodes, n.ID) {
			r.Report.Lost = append(r.Report.Lost, string(n.ID))
		}
	}
	for _, s := range state.Map.Shards() {
		best, report, err := r.best(s.ID)
		if err != nil {
			return err
		}
		who := raftfsm.Survivor{}
		switch {
		case r.decided: // as it was when the recovery was cut off
			if who, err = r.decidedSurvivor(s); err != nil {
				return err
			}
			report.Node = string(who.Node)
		case best != nil:
			who = raftfsm.Survivor{Node: best.dir.id.Node, Replica: best.replica.ID}
		case !emptyShards:
			return fmt.Errorf("%w: no intact replica of shard %d was found %s; --empty-lost-shards starts it empty",
				ErrImpossible, s.ID, report.Unusable)
		default:
			who = raftfsm.Survivor{Node: emptyHome(state.Map, s, nodes)}
			report.Node = string(who.Node)
		}
		r.survivors[s.ID] = who
		r.Report.Groups = append(r.Report.Groups, report)
	}
	if r.state = state; r.decided {
		return nil
	}
	r.state, err = state.Recovered(r.Report.NewClusterID, r.survivors, nodes, r.newestReplica())
	return err
}

// newestReplica is the highest replica id that the nodes hold. The state may be older than that.
func (r *Recovery) newestReplica() (newest shard.ReplicaID) {
	for _, d := range r.dirs {
		for _, held := range d.held {
			newest = max(newest, held.ID)
		}
	}
	return newest
}

// decidedSurvivor returns the replica that the rebuilt cluster's state has chosen to continue a shard.
func (r *Recovery) decidedSurvivor(s shard.Shard) (raftfsm.Survivor, error) {
	who := raftfsm.Survivor{Node: s.Preferred}
	d := r.dirOf(s.Preferred)
	if d == nil {
		return who, fmt.Errorf("%w: node %s was chosen to continue shard %d: give its data directory too",
			ErrImpossible, who.Node, s.ID)
	}
	for _, m := range s.Replicas {
		if !m.Voter {
			continue
		}
		switch _, err := raftfsm.Survey(d.disks, s.ID, m.ID); {
		case err == nil:
			who.Replica = m.ID
		case !errors.Is(err, storage.ErrReplicaBehind): // else it begins empty, and had not begun yet
			return who, err
		}
	}
	return who, nil
}

// emptyHome returns the surviving node on which a shard starts empty.
func emptyHome(m *shard.Map, s shard.Shard, nodes []shard.NodeID) shard.NodeID {
	for _, n := range nodes {
		if _, ok := m.ReplicaOn(s.ID, n); ok {
			return n
		}
	}
	return nodes[int(s.ID)%len(nodes)]
}
