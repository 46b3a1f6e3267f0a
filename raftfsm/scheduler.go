package raftfsm

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// scheduler runs a node's periodic work. Each job is a goroutine with its own interval, plus up to a tenth of jitter so
// that nodes that start together drift apart.
//
//	snapshots  of replicas whose log has grown, Snapshots.Parallel at once, or whose state has shrunk (shrink.go)
//	expiry     removes expired keys from shards led here, in small entries and at a share of a core (expiry.go)
//	clocks     compares the time of shards led here with their voters' wall clocks (timekeeper.go)
//	watchdog   restarts groups that are stuck in one of raft's known ways
//	balance    moves leaderships back to the nodes that the map prefers
//	disk       transfers leaderships away while this node is out of disk space
//	memory     measures the stores and reports that to peers, on a node with a limit (memory.go)
//	eviction   deletes keys of shards led here before a node reaches its limit (evict.go)
//	use        rotates the windows in which reads and writes are counted (use.go)
//	verify     compares the replicas of shards led here, a few slots at a time (verifyjob.go, audit.go)
//	members    reconciles the configurations of groups led here with the cluster's state (reconciler.go)
//	moves      carries out the moves of slots that the cluster's state plans (move.go)
//	rounds     finds what a failed coordinator of transactions has left (participant.go)
type scheduler struct {
	host   *Host
	ctx    context.Context
	cancel context.CancelFunc
	jobs   sync.WaitGroup

	balancing atomic.Bool
	// preferred returns each shard's preferred leader as the map in force says.
	preferred atomic.Pointer[func() *shard.Map]
	// cluster is what the members job goes by.
	cluster    atomic.Pointer[Cluster]
	movePeers  atomic.Pointer[MovePeers]
	roundPeers atomic.Pointer[RoundPeers]
	// taken are the replicas' last snapshots, written the node's last writes. The snapshot job's goroutine only.
	taken   map[*replica]taken
	written lastWrite
	// sizes are those of the shards' replicas. That job's goroutine only.
	sizes map[*instance]sizeTrend
	// moveAfter is when a group whose leadership could not be moved may be tried again, by the host's clock. The
	// balance job's goroutine only.
	moveAfter map[*Group]time.Duration
	// met are the peers as they were at that job's last beat.
	met map[shard.NodeID]transport.PeerStats
	// wasFull is when a peer's disk was last found full, by the host's clock. That job's goroutine only.
	wasFull map[shard.NodeID]time.Duration
	// reapLimit is how many keys a slice of expiry may remove to take about reapSlice. That job's goroutine only.
	reapLimit int
	// useRotated is when the latest window of counts ended, by the host's clock. That job's goroutine only.
	useRotated time.Duration
}

func newScheduler(h *Host) *scheduler {
	s := &scheduler{host: h, taken: make(map[*replica]taken), moveAfter: make(map[*Group]time.Duration),
		wasFull: make(map[shard.NodeID]time.Duration), reapLimit: h.cfg.Reaping.KeysMax}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.balancing.Store(true)
	election := h.cfg.Timing.Election
	s.every(h.cfg.Snapshots.CheckEvery, s.snapshots)
	s.every(h.cfg.Reaping.Every, s.reap)
	s.everyOrOn(election, h.metaChanged, s.checkClocks) // a raised format level takes effect at once
	s.every(election, s.watch)
	s.every(2*election, s.balance)
	s.every(election/2, s.checkDisks)
	s.everyOrOn(election/4, h.movesDue, s.moves)
	s.every(election/4, s.rounds)
	s.jobs.Go(s.keepMembers)
	s.every(useWindow, s.rotateUse)
	s.jobs.Go(func() { h.auditor.run(s.ctx) })
	if h.cfg.Verify.Every > 0 {
		verification := &verifyJob{host: h, passes: make(map[*Group]pass)}
		s.every(h.cfg.Verify.Every, func() { verification.run(s.ctx) })
	}
	if h.memory.limit > 0 {
		s.every(memoryBeat, func() { h.beatMemory(s.clusterState()) })
	}
	eviction := &evictionJob{groups: h.Groups, state: s.clusterState, memory: h.memory, clock: h.cfg.Clock}
	s.every(election, func() { eviction.run(s.ctx) })
	return s
}

func (s *scheduler) every(beat time.Duration, job func()) { s.everyOrOn(beat, nil, job) }

// everyOrOn runs a job periodically, and also when wake has a token.
func (s *scheduler) everyOrOn(beat time.Duration, wake <-chan struct{}, job func()) {
	s.jobs.Go(func() {
		for {
			timer := time.NewTimer(beat + time.Duration(rand.Int64N(int64(beat)/10+1)))
			select {
			case <-timer.C:
				job()
			case <-wake:
				job()
			case <-s.ctx.Done():
				timer.Stop()
				return
			}
		}
	})
}

// clusterState returns the newest state known here, or nil.
func (s *scheduler) clusterState() *ClusterState {
	if c := s.cluster.Load(); c != nil {
		return (*c).State()
	}
	return nil
}

func (s *scheduler) close() {
	s.cancel()
	s.jobs.Wait()
}

// stopBalancing is for a node that is about to hand everything over.
func (s *scheduler) stopBalancing() { s.balancing.Store(false) }

// taken is when a snapshot was: by the bytes that the log had been given, and by the host's clock.
type taken struct {
	appended uint64
	at       time.Duration
}

// A small state is snapshotted sooner: once a start would replay 1/smallPart of LogEntries, and more entries than there
// are keys.
const (
	smallPart  = 20
	smallPause = 10 * time.Second
)

// A large state is snapshotted sooner while the node is idle: once its log has grown by 1/restPart of it, and no key
// has been written for restPause. At a start, a byte of log takes several times as long as a byte of snapshot.
const (
	restPart  = 16
	restPause = 5 * time.Second
)

// metaLogEntries call for a snapshot of the meta group. Most of its entries hold the whole state, and a start applies
// all since the last snapshot again. Their bytes are no guide: that log counts them only from its start.
const metaLogEntries = 256

// lastWrite is when a write was last noticed, by the host's clock, and the sum of the shards' versions then.
type lastWrite struct {
	versions store.Version
	at       time.Duration
}

func (s *scheduler) noteWrites() {
	var versions store.Version
	for _, g := range s.host.Groups() {
		if _, m, err := g.instance(); err == nil {
			versions += m.Store().Version()
		}
	}
	if versions != s.written.versions {
		s.written = lastWrite{versions, s.host.cfg.Clock.Monotonic()}
	}
}

// snapshotDue reports whether a log has grown enough since the last snapshot. None is due during the replay at a start:
// it would slow that down, and soon be followed by another.
func (s *scheduler) snapshotDue(r *replica, inst *instance, now taken) bool {
	if inst.fsm.applied.load() < inst.replayTo { // raft's AppliedIndex is what has been queued for the machine
		return false
	}
	last, want := s.taken[r], s.host.cfg.Snapshots
	entries := inst.raft.LastIndex() - min(inst.raft.LastIndex(), inst.snapshotIndex())
	var state store.Stats
	m, ofShard := inst.fsm.machine.(*shardMachine)
	if ofShard {
		state = m.Store().Stats()
	}
	grown := now.appended - last.appended
	return grown >= want.logBytes(state.Bytes) || entries >= want.LogEntries ||
		!ofShard && entries >= metaLogEntries ||
		state.Bytes >= snapshotLogBytesMin && grown >= uint64(state.Bytes)/restPart &&
			now.at-s.written.at >= restPause ||
		ofShard && entries >= max(want.LogEntries/smallPart, uint64(state.Keys)) && now.at-last.at >= smallPause
}

// snapshots cuts the logs that have grown enough.
func (s *scheduler) snapshots() {
	places := make(chan struct{}, s.host.cfg.Snapshots.Parallel)
	var running sync.WaitGroup
	all := s.host.replicas()
	failed := make(chan *replica, len(all))
	for r := range s.taken {
		if !slices.Contains(all, r) {
			delete(s.taken, r)
		}
	}
	s.noteWrites()
	for _, r := range all {
		inst := r.current.Load()
		if inst == nil || s.ctx.Err() != nil {
			continue
		}
		now := taken{inst.stores.Log.AppendedBytes(), s.host.cfg.Clock.Monotonic()}
		if last := s.taken[r]; now.appended < last.appended { // another instance counts anew
			s.taken[r] = taken{at: last.at}
		}
		want := s.host.cfg.Snapshots
		short := inst.stores.Log.Short()
		if !short && !s.snapshotDue(r, inst, now) {
			continue
		}
		s.taken[r] = now
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			news := !short || inst.raft.AppliedIndex() > inst.snapshotIndex() // a full disk asks at every beat
			if news && !inst.snapshot() {
				failed <- r
			}
			if !short {
				return
			}
			if err := inst.stores.Log.Relieve(want.TrailingEntries); err != nil {
				r.log.Error("log compaction failed", "error", err)
			}
		})
	}
	running.Wait()
	close(failed)
	for r := range failed {
		delete(s.taken, r) // the next beat tries again, not the next LogBytes
	}
	s.shrink()
}

// snapshot writes one, and reports whether the replica has a snapshot of its state now.
func (inst *instance) snapshot() (ok bool) {
	err := inst.raft.Snapshot().Error()
	switch {
	case err == nil:
		inst.replica.reread.Store(false)
	case errors.Is(err, raft.ErrNothingNewToSnapshot):
	default:
		if inst.ctx.Err() == nil && !errors.Is(err, raft.ErrRaftShutdown) && !superseded(err) {
			inst.replica.log.Error("snapshot failed; the log is kept", "error", err)
		}
		return false
	}
	return true
}

// superseded reports whether a snapshot was dropped because the leader installed a newer one meanwhile. raft passes on
// only the text of the cause.
func superseded(err error) bool { return strings.Contains(err.Error(), storage.ErrSnapshotOld.Error()) }

// identicalInstallsMax is how often one snapshot may be installed in a row with nothing applied in between.
const identicalInstallsMax = 3

// watch restarts groups that raft has left stuck: a leader that has refused entries for a transfer for over three
// election timeouts (raft#696), and a follower that is sent the same snapshot repeatedly (raft#697). It also restarts
// those in whose memory a snapshot has found corruption: their last snapshot and their log are intact.
func (s *scheduler) watch() {
	for _, r := range s.host.replicas() {
		inst := r.current.Load()
		if inst == nil {
			continue
		}
		reason := inst.stuck()
		if reason == "" {
			continue
		}
		r.reread.Store(inst.fsm.damaged.Load())
		if err := r.restart(reason); err != nil {
			s.host.cfg.Fatal(err)
		}
	}
}

// stuck says why a group needs a restart; empty: it needs none.
func (inst *instance) stuck() string {
	cfg := &inst.replica.host.cfg
	if time.Duration(inst.refused.Load()) > 3*cfg.Timing.Election && inst.raft.State() == raft.Leader {
		return "the leader has refused entries for a leadership transfer for over three election timeouts"
	}
	if inst.fsm.installs.count.Load() > identicalInstallsMax {
		return "the same snapshot was installed again and again"
	}
	if inst.fsm.damaged.Load() && !inst.replica.reread.Load() {
		return "its memory is corrupt; reloading it from disk"
	}
	return ""
}

// SetPreferred gives the host the map by whose preferences leaderships are balanced.
func (h *Host) SetPreferred(current func() *shard.Map) { h.scheduler.preferred.Store(&current) }

// balance moves one leadership that the map prefers elsewhere. It asks the transport whether the preferred
// node has answered lately; raft brings it up to date before it gives the lead away, and keeps it if that
// takes longer than an election timeout.
func (s *scheduler) balance() {
	current := s.preferred.Load()
	if current == nil || !s.balancing.Load() {
		return
	}
	m := (*current)()
	if m == nil {
		return
	}
	met, peers := s.met, s.host.cfg.Transport.Stats()
	s.met = peers
	now := s.host.cfg.Clock.Monotonic()
	maps.DeleteFunc(s.moveAfter, func(_ *Group, after time.Duration) bool { return after <= now })
	for node, p := range peers {
		if p.DiskFull {
			s.wasFull[node] = now
		} else if now-s.wasFull[node] > balancePause {
			delete(s.wasFull, node)
		}
	}
	// With lease reads, one that has just started withholds votes, and would refuse: see transport's promise.go.
	eligible := func(node shard.NodeID) bool {
		_, full := s.wasFull[node] // it would soon hand them over again
		return !full && peers[node].Connected &&
			(!s.host.cfg.LeaseReads || met[node].Connected && met[node].Dials == peers[node].Dials)
	}
	groups := slices.Clone(s.host.Groups())
	rand.Shuffle(len(groups), func(i, j int) { groups[i], groups[j] = groups[j], groups[i] })
	moved := 0
	for _, g := range groups {
		sh, ok := m.Shard(g.spec.Shard)
		if !ok || now < s.moveAfter[g] || sh.Preferred == s.host.cfg.Node || !eligible(sh.Preferred) {
			continue
		}
		// A transfer would abort a move.
		if inst, err := g.replica.leading(); err != nil || !inst.rested(now) || inst.mover.running.Load() {
			continue
		}
		if err := g.TransferLeadership(sh.Preferred); err != nil {
			g.replica.log.Debug("leadership not moved", "to", sh.Preferred, "error", err)
			if !errors.Is(err, errNotCaughtUp) { // it cost a pause of writes
				s.moveAfter[g] = now + balancePause
			}
		}
		if moved++; moved == balanceMovesMax {
			return
		}
	}
}

// restElections times the election timeout is how long a leader leads before it is moved. After a restart of all nodes,
// followers may still be replaying their logs, and a new leader would be ready only after that.
const restElections = 5

func (inst *instance) rested(now time.Duration) bool {
	lead := inst.leads.Load()
	return lead != nil && now-lead.since >= restElections*inst.replica.host.cfg.Timing.Election
}

// balancePause is how long a group is left alone after a move that failed.
const balancePause = 30 * time.Second

// balanceMovesMax is how many leaderships a node moves back per beat, one after another.
const balanceMovesMax = 4

// checkDisks transfers this node's leaderships while it is out of disk space, since a leader then refuses writes. Nodes
// that are out of space too get none.
func (s *scheduler) checkDisks() {
	var full []*instance
	peers := s.host.cfg.Transport.Stats()
	someFull := false
	for _, p := range peers {
		someFull = someFull || p.DiskFull
	}
	for _, r := range s.host.replicas() {
		inst := r.current.Load()
		if inst == nil {
			continue
		}
		if inst.stores.Log.Full() != nil {
			full = append(full, inst)
		}
		inst.quorumFull.Store(someFull && inst.quorum.lacksSpace(s.host.cfg.Node, peers))
	}
	s.host.cfg.Transport.ReportDiskFull(len(full) > 0)
	for _, inst := range full {
		if s.ctx.Err() != nil || inst.raft.State() != raft.Leader {
			continue
		}
		peers := s.host.cfg.Transport.Stats()
		for _, v := range inst.currentVoters() {
			if p := peers[v.node]; !p.Connected || p.DiskFull {
				continue
			}
			err := inst.transferLeadership(v)
			if err == nil {
				inst.replica.log.Info("transferred leadership because this node is out of disk space", "to", v.node)
				break
			}
			inst.replica.log.Debug("out of disk space, but the leadership transfer failed", "to", v.node, "error", err)
		}
	}
}
