package recovery

import (
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"time"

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
	state, err := r.planMeta()
	if err != nil {
		return err
	}
	for _, n := range state.Map.Nodes() {
		if r.dirOf(n.ID) == nil {
			r.Report.Lost = append(r.Report.Lost, string(n.ID))
		}
	}
	if r.decided {
		r.state = state
		return r.resume()
	}
	surveys, err := r.surveyShards(state.Map)
	if err != nil {
		return err
	}
	shards, epoch, err := r.planShards(state, surveys, emptyShards)
	if err != nil {
		return err
	}
	nodes := r.planNodes(state.Map)
	for i := range shards {
		r.chooseSurvivor(&shards[i], surveys[shards[i].ID], state.Map)
	}
	if state, err = state.Rebuilt(epoch, nodes, shards, time.Now().UnixMilli()); err != nil {
		return err
	}
	r.state, err = state.Recovered(r.Report.NewClusterID, r.survivors, r.nodeIDs(), r.newestReplica())
	return err
}

// planMeta chooses the replica that continues the meta group, and returns the newest state that has survived.
func (r *Recovery) planMeta() (*raftfsm.ClusterState, error) {
	meta, report, err := r.best(shard.MetaGroup)
	if err != nil {
		return nil, err
	}
	if meta == nil {
		return nil, fmt.Errorf("%w: no intact replica of the cluster's metadata was found: %s", ErrImpossible,
			report.Unusable)
	}
	r.Report.Groups = append(r.Report.Groups, report)
	r.survivors[shard.MetaGroup] = raftfsm.Survivor{Node: meta.dir.id.Node, Replica: meta.replica.ID}
	state, err := raftfsm.ReadState(meta.dir.disks, meta.replica.ID)
	if err != nil {
		return nil, err
	}
	if r.decided = state.ClusterID == r.Report.NewClusterID; r.decided {
		return state, nil
	}
	if state.ClusterID != r.Report.ClusterID {
		return nil, fmt.Errorf("%w: the metadata belongs to cluster %s, the node to %s", ErrImpossible, state.ClusterID,
			r.Report.ClusterID)
	}
	for _, d := range r.dirs {
		if own := d.id.State(); own != nil && own.ClusterID == state.ClusterID && own.Map.Epoch() > state.Map.Epoch() {
			state = own
		}
	}
	return state, nil
}

// resume finds the survivors that an interrupted recovery had chosen.
func (r *Recovery) resume() error {
	for _, s := range r.state.Map.Shards() {
		_, report, err := r.best(s.ID)
		if err != nil {
			return err
		}
		if r.survivors[s.ID], err = r.decidedSurvivor(s); err != nil {
			return err
		}
		report.Node = string(s.Preferred)
		r.Report.Groups = append(r.Report.Groups, report)
	}
	return nil
}

// survey is what has survived of a shard. best and holdings are nil if nothing has.
type survey struct {
	best     *copyOf
	holdings *raftfsm.Holdings
	report   RecoveredGroup
}

// surveyShards looks at the shards of the map, and at those that only a directory knows of.
func (r *Recovery) surveyShards(m *shard.Map) (map[shard.ID]*survey, error) {
	surveys := make(map[shard.ID]*survey)
	for _, s := range m.Shards() {
		surveys[s.ID] = new(survey)
	}
	for _, d := range r.dirs {
		for id := range d.held {
			surveys[id] = new(survey)
		}
	}
	delete(surveys, shard.MetaGroup)
	for id, s := range surveys {
		var err error
		if s.best, s.report, err = r.best(id); err == nil && s.best != nil {
			s.holdings, err = raftfsm.ReadHoldings(s.best.dir.disks, id, s.best.replica.ID)
			releaseShard()
		}
		if err != nil {
			return nil, err
		}
	}
	return surveys, nil
}

// releaseShard frees the memory of a shard that was loaded. Most of it is outside of the Go heap, where it does not
// make the collector run.
func releaseShard() { runtime.GC() }

// planShards returns the shards that own slots from now on, and the epoch at which they do. Those without slots are
// dropped: they only served retries and watches, and none of these outlives the cluster's ID.
//
// If slots have ever moved, all shards get a new SlotsEpoch above every known move, and a SlotsVersion above every
// known version, since a shard may take over keys of another. Otherwise both stay 0, as level 3 requires.
func (r *Recovery) planShards(state *raftfsm.ClusterState, surveys map[shard.ID]*survey, emptyShards bool) (
	shards []shard.Shard, epoch shard.Epoch, err error,
) {
	var lastMove shard.Epoch
	var version uint64
	held := make(map[shard.ID]*raftfsm.Holdings)
	for id, s := range surveys {
		described, _ := state.Map.Shard(id)
		lastMove, version = max(lastMove, described.SlotsEpoch), max(version, described.SlotsVersion)
		if h := s.holdings; h != nil {
			held[id], lastMove, version = h, max(lastMove, h.Move), max(version, uint64(h.Version))
		}
	}
	ranges := make(map[shard.ID][]shard.Range)
	for _, run := range assignSlots(state.Map, held) {
		if err := run.lossError(surveys[shard.ID(run.MapShard)]); err != nil && !emptyShards {
			return nil, 0, err
		}
		if run.Shard != run.MapShard || run.Copy != CopyServed && lastMove != 0 {
			r.Report.Slots = append(r.Report.Slots, run)
		}
		ranges[shard.ID(run.Shard)] = append(ranges[shard.ID(run.Shard)], shard.Range{From: run.From, To: run.To})
	}
	epoch = max(state.Map.Epoch(), lastMove) + 1
	for _, id := range slices.Sorted(maps.Keys(ranges)) {
		s, _ := state.Map.Shard(id)
		if s.ID, s.Ranges = id, ranges[id]; lastMove != 0 {
			s.SlotsEpoch, s.SlotsVersion = epoch, version+1
		}
		shards = append(shards, s)
	}
	return shards, epoch, nil
}

// chooseSurvivor records the replica that continues a shard. A shard that the map lacks begins with that one alone.
func (r *Recovery) chooseSurvivor(s *shard.Shard, found *survey, m *shard.Map) {
	who := raftfsm.Survivor{Node: emptyHome(m, *s, r.nodeIDs())}
	if found.best != nil {
		who = raftfsm.Survivor{Node: found.best.dir.id.Node, Replica: found.best.replica.ID}
	}
	if len(s.Replicas) == 0 {
		s.Replicas, s.Preferred = []shard.Replica{{ID: who.Replica, Node: who.Node, Voter: true}}, who.Node
	}
	r.survivors[s.ID], found.report.Node = who, string(who.Node)
	r.Report.Groups = append(r.Report.Groups, found.report)
}

// planNodes returns the map's nodes, and those of the directories that it lacks: they have joined since, or were
// removed before. A directory also takes the place of a later node with its ID.
func (r *Recovery) planNodes(m *shard.Map) []shard.Node {
	nodes := slices.Clone(m.Nodes())
	for _, d := range r.dirs {
		at := slices.IndexFunc(nodes, func(n shard.Node) bool { return n.ID == d.id.Node })
		switch {
		case at < 0:
			nodes = append(nodes, shard.Node{ID: d.id.Node, Address: d.id.PlannedAddress(), Incarnation: d.id.Incarnation})
		case shard.Life(nodes[at].Incarnation) > shard.Life(d.id.Incarnation):
			nodes[at].Incarnation = d.id.Incarnation
		}
	}
	return nodes
}

func (r *Recovery) nodeIDs() (ids []shard.NodeID) {
	for _, d := range r.dirs {
		ids = append(ids, d.id.Node)
	}
	return ids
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
