package raftfsm

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// A node may have a memory limit. It counts what the keys in the stores of all its replicas take, exactly, and says so to whoever leads one of
// their groups. A leader refuses growth as long as any voter's node, its own included, is over its limit:
//
//	stores ─► beat (own use, over or not) ─┬─► pressing ◄── reports of other nodes, with their answers to heartbeats
//	                                       │     │
//	                  own report to others ◄     └─► Group.Write, Submit: a write that may grow is ErrMemory, before it is logged
//
// Nothing of this is decided when an entry is applied: a replica takes whatever is in the log. What a script writes
// shows only when it runs, so the leader logs it with a store.MemoryState, by which every replica decides alike.
//
// Use is what keys take (store.MemoryStats.Live). What a snapshot or a scan under way keeps of what was written over or deleted goes with it, and no
// delete ends it; so it has copiesShare of the limit above that for itself, and only beyond that growth is refused. Audits and scans are ended first.
//
// A node is over from the moment its use reaches the limit until it has come down to the lower mark, so that a cluster at its limit
// does not go on and off with every key. A report counts for reportTTL: a node that was not heard of for longer, or never, does not
// hold growth up. It isn't taking part then, the majority goes on without it, and if it comes back over its limit its first answer says so.
//
// Under an eviction policy growth waits instead, for as long as room is being made (memoryReport.makesRoom). There is
// no lower mark then, so that the waits are short.
type memory struct {
	limit     int64 // bytes; 0: none
	clock     Clock
	reportTTL time.Duration
	transport *transport.Transport
	self      shard.NodeID

	// scriptMiB is store.Op.ScriptMiB.
	scriptMiB uint8
	// evicts is set while the cluster has an eviction policy.
	evicts  atomic.Bool
	refused atomic.Uint64

	mu sync.Mutex
	// pressing are the reports of nodes that were over their limit when last heard, or so close to it that leaders evict. An immutable map;
	// nil: none was, which costs a write one load.
	pressing atomic.Pointer[map[shard.NodeID]memoryReport]
}

// memoryReport is a report and when it came, by the host's clock.
type memoryReport struct {
	transport.MemoryReport
	node shard.NodeID
	at   time.Duration
	// steadySince is since when the node has been over its limit, with a use close to steadyUsed.
	steadySince time.Duration
	steadyUsed  int64
}

// next returns the report that follows r.
func (r memoryReport) next(node shard.NodeID, report transport.MemoryReport, now time.Duration) memoryReport {
	used, step := int64(report.Used), int64(min(report.Limit/1000, 256<<10))
	if r.Over && max(used-r.steadyUsed, r.steadyUsed-used) <= step {
		return memoryReport{report, node, now, r.steadySince, r.steadyUsed}
	}
	return memoryReport{report, node, now, now, used}
}

// makesRoom reports whether a node that is over its limit can be expected to get below it. No single leader knows
// whether any key can be evicted, so this goes by whether the node's use has changed within timeout. If its keys are
// below the limit, the rest are copies that go with their snapshot.
func (r memoryReport) makesRoom(timeout time.Duration) bool {
	return r.Used < r.Limit || r.at-r.steadySince < timeout
}

// memoryBeat is how often a node with a limit looks at its use. It bounds, with the way of a report, how far growth overshoots.
const memoryBeat = 50 * time.Millisecond

// lowerMark is where a node that was over takes growth again: 19/20 of its limit.
func lowerMark(limit int64) int64 { return limit - limit/20 }

// reportElections times the election timeout is how long a report counts: answers to heartbeats come twice in each.
const reportElections = 3

// ErrMemory: a voter's node is over its memory limit, and the write would take more. *MemoryError says which.
var ErrMemory = errors.New("over the memory limit")

// MemoryError is ErrMemory with who is over.
type MemoryError struct {
	Node        shard.NodeID
	Used, Limit int64 // bytes; Used without what views keep
	// evicting means that growth should wait, and not fail.
	evicting bool
}

func (e *MemoryError) Error() string {
	return fmt.Sprintf("node %s is over its memory limit: it uses %d bytes, max-memory is %d", e.Node, e.Used, e.Limit)
}

// Is makes errors.Is(err, ErrMemory) true.
func (e *MemoryError) Is(target error) bool { return target == ErrMemory }

// MemoryUse is how a node stands with its memory.
type MemoryUse struct {
	Used, Limit int64 // bytes; Limit 0: none
	Over        bool
	// Refused counts the writes that this node, as leader, refused for it: of any node's limit. Evicted counts the keys that it had deleted.
	Refused, Evicted uint64
}

func newMemory(cfg *Config) *memory {
	m := &memory{limit: cfg.MaxMemory, clock: cfg.Clock, reportTTL: reportElections * cfg.Timing.Election, transport: cfg.Transport, self: cfg.Node}
	if mib := cfg.ScriptBytesMax >> 20; mib <= math.MaxUint8 {
		m.scriptMiB = uint8(mib)
	}
	cfg.Transport.OnMemory(m.note)
	return m
}

// Memory returns how this node stands.
func (h *Host) Memory() MemoryUse {
	m := h.memory
	return MemoryUse{Used: h.MemoryStats().Live(), Limit: m.limit, Refused: m.refused.Load(), Evicted: h.evicted.Load(), Over: m.isOver()}
}

// isOver is what this node last reported.
func (m *memory) isOver() bool {
	known := m.pressing.Load()
	return known != nil && (*known)[m.self].Over
}

// MemoryStats sums up the stores of all replicas.
func (h *Host) MemoryStats() (sum store.MemoryStats) {
	for _, g := range h.Groups() {
		if _, m, err := g.instance(); err == nil {
			sum.Add(m.Store().MemoryStats())
		}
	}
	return sum
}

// breakRanges ends the scans of one moment for which a store here keeps anything.
func (h *Host) breakRanges() {
	for _, g := range h.Groups() {
		if _, m, err := g.instance(); err == nil && m.Store().MemoryStats().Scans > 0 {
			m.Store().BreakRanges()
		}
	}
}

// beatMemory is the scheduler's job of a node with a limit.
func (h *Host) beatMemory(state *ClusterState) {
	m := h.memory
	use := h.MemoryStats()
	if use.Copies > m.limit/copiesShare/2 { // an audit of a large slot keeps all that is written over for as long as it takes; it can begin again
		h.forgetCaptures(0)
	}
	if state != nil { // the eviction job may take an election timeout to notice
		m.evicts.Store(state.Eviction != EvictNone)
	}
	over := m.exceeds(use.Live(), use.Copies)
	if over && !m.exceeds(use.Live(), use.Copies-use.Scans) { // scans don't hold up writes
		h.breakRanges()
		over = false
	}
	report := transport.MemoryReport{Used: uint64(use.Live()), Limit: uint64(m.limit), Over: over}
	m.note(m.self, report)
	m.transport.ReportMemory(report)
	for _, g := range h.Groups() {
		if inst, machine, err := g.instance(); err == nil {
			inst.capacity.Store(max(machine.Store().Stats().Bytes+inst.room(use.Live()), 1))
		}
	}
}

// room is how many bytes one command may add to the shard, given this node's use.
func (inst *instance) room(used int64) int64 {
	m := inst.replica.host.memory
	room := m.limit - used
	if m.isClose() {
		if r, found := m.fullest(inst.currentVoters(), false); found {
			room = min(room, int64(r.Limit-r.Used))
		}
	}
	if m.evicts.Load() {
		room = max(room, 0) + m.limit/scriptShare
	}
	return room
}

// stamp gives a program the limits that follow from this node's, so that all replicas apply the same.
func (inst *instance) stamp(op *store.Op) {
	m := inst.replica.host.memory
	if op.Kind != store.OpRun || m.limit == 0 || !inst.scriptsCheckMemory() {
		return
	}
	if op.ScriptMiB = m.scriptMiB; op.Grows {
		op.Capacity = inst.capacity.Load()
	}
}

func (inst *instance) scriptsCheckMemory() bool {
	return rediseval.ScriptsCheckMemory(max(inst.fsm.machine.(*shardMachine).Store().Level(), inst.levelDue()))
}

// copiesShare is the part of the limit that copies for views may take beyond it: an eighth.
const copiesShare = 8

// exceeds reports whether a node is over its limit with what keys and copies take.
func (m *memory) exceeds(live, copies int64) bool {
	limit := m.limit
	if m.isOver() && !m.evicts.Load() {
		limit = lowerMark(limit) + 1
	}
	return live >= limit || live+copies >= limit+limit/copiesShare
}

// note keeps a node's newest report.
func (m *memory) note(node shard.NodeID, r transport.MemoryReport) {
	presses := r.Over || int64(r.Used) > evictFrom(int64(r.Limit))
	if known := m.pressing.Load(); !presses && (known == nil || !has(*known, node)) {
		return // nearly always
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	next := make(map[shard.NodeID]memoryReport)
	now := m.clock.Monotonic()
	if known := m.pressing.Load(); known != nil {
		maps.Copy(next, *known)
		maps.DeleteFunc(next, func(_ shard.NodeID, old memoryReport) bool { return now-old.at > m.reportTTL })
	}
	if next[node] = next[node].next(node, r, now); !presses {
		delete(next, node)
	}
	if len(next) == 0 {
		m.pressing.Store(nil)
		return
	}
	m.pressing.Store(&next)
}

func has(reports map[shard.NodeID]memoryReport, node shard.NodeID) bool {
	_, ok := reports[node]
	return ok
}

// isClose tells whether any node that was heard of lately is over its limit, or so close to it that leaders evict.
func (m *memory) isClose() bool {
	known := m.pressing.Load()
	if known == nil {
		return false
	}
	now := m.clock.Monotonic()
	for _, r := range *known {
		if now-r.at <= m.reportTTL {
			return true
		}
	}
	return false
}

// pressed names the voter's node that is most over its limit; nil: none is.
func (m *memory) pressed(voters []voter) *MemoryError {
	if r, any := m.fullest(voters, true); any {
		return &MemoryError{Node: r.node, Used: int64(r.Used), Limit: int64(r.Limit),
			evicting: m.evicts.Load() && r.makesRoom(m.reportTTL)}
	}
	return nil
}

// fullest returns what the voters' node that has most over its limit, or least left, said last; any is false where none is pressed. Of those that
// refuse growth only, if so wanted: one may do so for what views keep, and another have the larger keys.
func (m *memory) fullest(voters []voter, refusing bool) (fullest memoryReport, any bool) {
	known := m.pressing.Load()
	if known == nil {
		return memoryReport{}, false
	}
	now := m.clock.Monotonic()
	for _, v := range voters {
		r, ok := (*known)[v.node]
		if ok && now-r.at <= m.reportTTL && (r.Over || !refusing) && (!any || int64(r.Used-r.Limit) > int64(fullest.Used-fullest.Limit)) {
			fullest, any = r, true
		}
	}
	return fullest, any
}

// pressed is why writes that grow are refused by this leader; nil: they aren't.
func (inst *instance) pressed() *MemoryError {
	m := inst.replica.host.memory
	if m.pressing.Load() == nil {
		return nil
	}
	return m.pressed(inst.currentVoters())
}

// evicting reports whether this replica leads, and growth has to wait for eviction.
func (inst *instance) evicting() bool {
	why := inst.pressed()
	return why != nil && why.evicting && inst.isLeader()
}

func (inst *instance) mayGrow(op *store.Op) bool {
	return inst.fsm.machine.(*shardMachine).Store().Grows(uint16(shard.SlotOf(op.Key)), op)
}

// scriptShare is the part of the limit by which scripts may exceed it: an eighth. As in Redis, one that has begun to
// write, or has the flag allow-oom, may go on at the limit.
const scriptShare = 8

// state is what scripts are told.
func (e *MemoryError) state() store.MemoryState {
	if e.Used-e.Limit >= e.Limit/scriptShare {
		return store.MemoryExhausted
	}
	return store.MemoryFull
}

// admitPressed decides whether a write may be logged while its group is pressed, and counts a refusal.
//
// A retry in a session is always logged: only the log can tell whether an earlier attempt was applied, and a refusal
// would hide that. A client sends a write that was refused before as a first attempt again, or the retries after an
// overload or an election would fill the node further.
func (inst *instance) admitPressed(w *Write, why *MemoryError) bool {
	var grows bool
	if op := &w.Op; op.Kind == store.OpRun && inst.scriptsCheckMemory() {
		grows, op.Memory = rediseval.GrowsOutsideScripts(op.Value), why.state()
	} else {
		grows = inst.mayGrow(op)
	}
	if !grows || w.Session.Attempt > 1 && !w.Session.None() {
		return true
	}
	inst.replica.host.memory.refused.Add(1)
	return false
}
