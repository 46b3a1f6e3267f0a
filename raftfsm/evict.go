package raftfsm

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/store"
)

// While a voter's node is close to its memory limit, the leader evicts keys to free memory for writes.
//
//	0 %                                                      90 %       100 % of the limit
//	├───────────────────── nothing ────────────────────────────┼─ evict ──┼─ evict, and hold growth (throttle.go)
//
// Expired keys go first, even without a policy, so that they never cause growth to be refused.
//
// A follower decides nothing. Evictions are deletes in the log, on condition that the key still has the version at
// which it was chosen. So replicas stay equal whatever reads each has served, watches see deletes, and a key that was
// written meanwhile stays. So does one that has become a lease, which its version does not show: a lock would vanish
// without its holder's knowledge. The policy is in the cluster's state. A leader knows only the reads of its own node.

const (
	// evictKeysMax bounds the keys that one entry deletes, to a fraction of a millisecond.
	evictKeysMax = 256
	// evictSamples is how many keys are sampled for each that is evicted.
	evictSamples = 8
	// evictTimeout bounds the eviction of one surplus.
	evictTimeout = 4 * memoryBeat
	// evictParallel is how many shards evict at once.
	evictParallel = 8
	// evictReaps is how many expiry entries (expiry.go) are in flight at once, and evictReapsMax how many one surplus
	// may take. ReapConfig.Share does not count them, since evicting live keys would take as long. Eviction is cheaper
	// only if the expired keys are spread over many slots, each of which needs an entry. evictReapsMax entries cost a
	// tenth of a core (see reapEntryCost); beyond that, live keys are evicted so that the limit is not reached.
	evictReaps    = 4
	evictReapsMax = 100
)

// evictFrom is the memory use at which leaders start to evict. The rest has to hold what is written until they know.
func evictFrom(limit int64) int64 { return limit - limit/10 }

// evictionJob is the scheduler's job that runs the evictors of the shards led here.
type evictionJob struct {
	groups func() []*Group
	// state returns the newest cluster state known here, or nil.
	state  func() *ClusterState
	memory *memory
	clock  Clock
	// movingUntil is how long the nodes' memory reports may include a move's second copy, by clock.
	movingUntil time.Duration
}

// run evicts at every memoryBeat, for as long as there is a policy or a node is close to its limit.
func (j *evictionJob) run(ctx context.Context) {
	ticker := time.NewTicker(memoryBeat)
	defer ticker.Stop()
	for policy := j.policy(EvictNone); policy != EvictNone || j.memory.isClose(); policy = j.policy(policy) {
		j.evictAll(ctx, policy)
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
	j.trackRecency(false)
	j.memory.evicts.Store(false)
}

// policy returns the cluster's policy, or last while the state is unknown, as just after a restart of the meta replica.
func (j *evictionJob) policy(last Eviction) Eviction {
	if state := j.state(); state != nil {
		return state.Eviction
	}
	return last
}

// trackRecency turns the tracking of recently used keys on or off. Followers track too, since one of them leads next.
func (j *evictionJob) trackRecency(on bool) {
	for _, g := range j.groups() {
		if _, m, err := g.instance(); err == nil && on {
			m.Store().KeepRecency()
		} else if err == nil {
			m.Store().ForgetRecency()
		}
	}
}

// evictAll evicts the surplus of each shard that is led here.
func (j *evictionJob) evictAll(ctx context.Context, policy Eviction) {
	j.trackRecency(policy == EvictLRU)
	j.memory.evicts.Store(policy != EvictNone)
	if j.moving() {
		j.movingUntil = j.clock.Monotonic() + j.memory.reportTTL
	}
	var running errgroup.Group
	running.SetLimit(evictParallel)
	for _, g := range j.groups() {
		inst, _, err := g.instance()
		if err != nil {
			continue
		}
		if inst.readyTerm() == nil {
			inst.evictor.reset()
		} else if surplus := inst.evictor.surplus(); surplus > 0 {
			running.Go(func() error {
				inst.evictor.evict(ctx, policy, surplus, j.movingUntil)
				return nil
			})
		}
	}
	_ = running.Wait() // none fails
}

// moving reports whether keys may be in memory twice because of a move.
func (j *evictionJob) moving() bool {
	if state := j.state(); state != nil && len(state.Moves) > 0 {
		return true
	}
	return slices.ContainsFunc(j.groups(), func(g *Group) bool {
		_, m, err := g.instance()
		return err == nil && m.Store().HiddenStats().Bytes > 0
	})
}

// evictor deletes keys of one shard, on its leader. Only the eviction job uses it.
type evictor struct {
	proposer      *proposer
	machine       *shardMachine
	quorum        *quorumView
	memory        *memory
	clock         Clock
	entryBytesMax int
	// evicted counts the keys that the node has evicted.
	evicted *atomic.Uint64
	// refusesGrowth reports whether a voter's node is over its limit.
	refusesGrowth func() bool
	// reap removes one batch of expired keys.
	reap func(context.Context) reaped

	// sizes are the shard's recent sizes, oldest first.
	sizes []sizeSample
}

// sizeSample is the memory that a shard's keys took at a time of the host's clock.
type sizeSample struct {
	at   time.Duration
	live int64
}

// reportAge bounds the age of a memory report when it arrives. It describes what its node had applied when it measured.
const reportAge = 3 * memoryBeat

func (e *evictor) reset() { e.sizes = nil }

func (e *evictor) liveBytes() int64 { return e.machine.Store().MemoryStats().Live() }

// surplus is how many bytes the shard should delete: its share of the excess on the fullest of its voters' nodes, plus
// the change of its size since that node measured. Stalled voters are ignored, since no delete reaches them.
//
// All sizes are those of live keys, which a delete lowers at once. The process's memory falls later, while a snapshot
// or the garbage collector holds it, and going by that would evict too much.
func (e *evictor) surplus() int64 {
	if e.memory.pressing.Load() == nil {
		e.reset()
		return 0
	}
	r, found := e.memory.fullest(slices.DeleteFunc(slices.Clone(e.quorum.voters()), e.quorum.stalled), false)
	if !found {
		e.reset()
		return 0
	}
	live := e.liveBytes()
	e.sizes = append(e.sizes, sizeSample{e.clock.Monotonic(), live})
	for len(e.sizes) > 1 && e.sizes[1].at <= r.at-reportAge {
		e.sizes = e.sizes[1:]
	}
	share := float64(live) / float64(max(int64(r.Used), live, 1))
	return max(int64(share*float64(int64(r.Used)-evictFrom(int64(r.Limit))))+live-e.sizes[0].live, 0)
}

// evict deletes a surplus in small entries: expired keys first, then those that the policy chooses. Before movingUntil
// it evicts live keys only if growth is refused.
func (e *evictor) evict(ctx context.Context, policy Eviction, surplus int64, movingUntil time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, evictTimeout)
	defer cancel()
	surplus -= e.reapExpired(ctx, surplus)
	if !e.refusesGrowth() && e.clock.Monotonic() < movingUntil {
		return // the move aborts at this mark, and frees its copy
	}
	for policy != EvictNone && surplus > 0 && ctx.Err() == nil {
		freed, keys := e.evictBatch(ctx, policy, surplus)
		if keys == 0 {
			return // no key is evictable, or the entry failed: the next run, or the next leader, continues
		}
		surplus -= freed
	}
}

// reapExpired removes expired keys for a surplus, and returns by how much the shard has shrunk.
func (e *evictor) reapExpired(ctx context.Context, surplus int64) (freed int64) {
	ctx, cancel := context.WithTimeout(ctx, evictTimeout/2)
	defer cancel()
	before := e.liveBytes()
	for sent := 0; sent < evictReapsMax && freed < surplus; {
		r := e.reap(ctx)
		if sent += r.slices; r.keys == 0 {
			break // none is left, or the entries timed out
		}
		freed = before - e.liveBytes()
	}
	return freed
}

// evictBatch deletes keys of about so many bytes in total, in one entry.
func (e *evictor) evictBatch(ctx context.Context, policy Eviction, bytes int64) (freed int64, keys int) {
	from := e.machine.Store()
	stats := from.Stats()
	each := from.MemoryStats().Live()/max(stats.Keys, 1) + 1
	limit := int(min(bytes/each+1, evictKeysMax))
	var victims []store.Victim
	if policy == EvictTTL {
		victims = from.FirstToExpire(limit)
	} else {
		victims = from.Coldest(max(evictSamples*limit, 64), limit)
	}
	victims = enough(victims, bytes)
	ent := shardstate.Entry{Kind: shardstate.KindOps}
	for size, i := 0, 0; i < len(victims); i++ {
		v := &victims[i]
		op := store.Op{Kind: store.OpDelete, Key: v.Key, Condition: store.CondAlone, IfVersion: v.Version}
		if size += shardstate.EncodedSize(&op); i > 0 && size > e.entryBytesMax {
			break
		}
		ent.Ops = append(ent.Ops, shardstate.SessionOp{Op: op})
	}
	if len(ent.Ops) == 0 {
		return 0, 0
	}
	response, err := e.proposer.entry(ctx, &ent)
	if err != nil {
		return 0, 0
	}
	for i, r := range response.(shardstate.Results).All {
		if r.Status == store.StatusOK {
			freed += int64(victims[i].Bytes)
			keys++
		}
	}
	e.evicted.Add(uint64(keys))
	return freed, keys
}

// enough returns the first victims that free so many bytes. Their number was estimated from the average item, and a
// collection may be a million items.
func enough(victims []store.Victim, bytes int64) []store.Victim {
	for i, v := range victims {
		if bytes -= int64(v.Bytes); bytes <= 0 {
			return victims[:i+1]
		}
	}
	return victims
}
