package balance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// A move takes moveBytesMax of whole slots, which bounds the memory for second copies and the work that an abort
	// wastes. It takes less if that would need more than moveSecondsMax, so that a new bandwidth soon applies.
	moveBytesMax   = 64 << 20
	moveSecondsMax = 10
	// movesMax is how many moves run at a time.
	movesMax = 8
	// Each abort in a row doubles the pause before the next move and halves its size, up to backoffStepsMax times.
	backoffMin      = 50 * time.Millisecond
	backoffStepsMax = 6
)

// planSlots sets mover and pending. It ends the turn of a job whose slots have moved, and plans the next one's.
func (p *planner) planSlots() {
	for p.mover = p.nextMover(); p.mover != nil; p.mover = p.nextMover() {
		job := p.mover
		targetLost := slices.ContainsFunc(job.Transfers, func(t shard.SlotMove) bool { return p.shard(t.To) == nil })
		if job.State == raftfsm.JobRunning && (job.PlannedAt == 0 || targetLost) && len(p.next.Moves) == 0 {
			p.planTransfers(job)
		}
		for _, t := range job.Transfers {
			if p.shard(t.To) != nil {
				p.pending = append(p.pending, displaced(p.from.Map, t.To, t.Ranges)...)
			}
		}
		for i := range p.next.Moves {
			if m := &p.next.Moves[i]; job.State == raftfsm.JobCancelling && !m.Cancelled {
				m.Cancelled, p.changed = true, true
			}
		}
		if len(p.next.Moves) > 0 || len(p.pending) > 0 && job.State == raftfsm.JobRunning {
			return
		}
		job.Transfers, job.Aborts, job.RetryAt, p.pending, p.changed = nil, 0, 0, nil, true
	}
}

// nextMover returns the job that is moving slots, or else the first that waits to; nil if there is none.
func (p *planner) nextMover() *raftfsm.Job {
	jobs := p.next.Jobs
	if at := slices.IndexFunc(jobs, func(j raftfsm.Job) bool { return len(j.Transfers) > 0 }); at >= 0 {
		return &jobs[at]
	}
	for i := range jobs {
		if p.awaitsTurn(&jobs[i]) {
			return &jobs[i]
		}
	}
	return nil
}

// awaitsTurn reports whether a job has slots to move and has not begun with them.
func (p *planner) awaitsTurn(job *raftfsm.Job) bool {
	if job.State != raftfsm.JobRunning || job.PlannedAt != 0 {
		return false
	}
	return movesSlots(job.Change) || job.Change.Kind == raftfsm.JobAddNode && p.needsShards(job.Change)
}

// planTransfers decides which slots a job moves, and creates the shards that they need.
func (p *planner) planTransfers(job *raftfsm.Job) {
	c := &job.Change
	job.PlannedAt, job.Transfers, p.changed = cmp.Or(job.PlannedAt, p.now), nil, true
	if c.Kind == raftfsm.JobMove {
		if p.shard(c.ToShard) == nil {
			job.Reason = fmt.Sprintf("there is no shard %d: `ostraka cluster status` lists the shards, and "+
				"`ostraka cluster reshard` adds some", c.ToShard)
			p.finish(job, raftfsm.JobFailed)
			return
		}
		job.Transfers = displaced(p.from.Map, c.ToShard, []shard.Range{c.Slots})
		return
	}
	if c.Shards == 0 {
		c.Shards = p.shardsFor(c.Node)
	}
	ring, err := p.from.Map.Ring().Resize(p.resize(c.Shards))
	if err != nil {
		job.Reason = err.Error()
		p.finish(job, raftfsm.JobFailed)
		return
	}
	for _, arcs := range ring {
		job.Transfers = append(job.Transfers, displaced(p.from.Map, arcs.Shard, arcs.Ranges)...)
	}
}

// displaced returns the moves that give a shard the slots of sorted ranges, one for each shard that has some now.
func displaced(m *shard.Map, to shard.ID, ranges []shard.Range) (moves []shard.SlotMove) {
	for _, slot := range shard.SlotsIn(ranges) {
		from := m.ShardOf(shard.Slot(slot))
		if from == to {
			continue
		}
		at := slices.IndexFunc(moves, func(m shard.SlotMove) bool { return m.From == from })
		if at < 0 {
			at, moves = len(moves), append(moves, shard.SlotMove{From: from, To: to})
		}
		moves[at].Ranges = withSlot(moves[at].Ranges, slot)
	}
	return moves
}

// withSlot appends a slot that comes after all others.
func withSlot(ranges []shard.Range, slot uint16) []shard.Range {
	if last := len(ranges) - 1; last >= 0 && ranges[last].To == slot {
		ranges[last].To++
		return ranges
	}
	return append(ranges, shard.Range{From: slot, To: slot + 1})
}

// stepSlots begins moves between shards that are in none. They share the bandwidth that running moves leave.
func (p *planner) stepSlots() {
	job := p.mover
	if job == nil || job.State != raftfsm.JobRunning || p.obs.SlotBytes == nil || p.backsOff(job) {
		return
	}
	bandwidth, busy := p.from.BytesPerSecond(), make(map[shard.ID]bool)
	for _, m := range p.next.Moves {
		bandwidth -= m.BytesPerSecond
		busy[m.From], busy[m.To] = true, true
	}
	var ready []shard.SlotMove
	for _, t := range p.pending {
		if busy[t.From] || busy[t.To] || len(p.next.Moves)+len(ready) >= movesMax {
			continue
		}
		if why := p.notReady(t, p.firstSlots(t.Ranges, job, p.from.BytesPerSecond())); why != "" {
			p.slotsWait = cmp.Or(p.slotsWait, why)
			continue
		}
		ready, busy[t.From], busy[t.To] = append(ready, t), true, true
	}
	// No move gets less than an equal share of movesMax: it would keep it to its end.
	ready = ready[:min(len(ready), int(max(0, bandwidth)/max(1, p.from.BytesPerSecond()/movesMax)))]
	for _, t := range ready {
		move := raftfsm.Move{From: t.From, To: t.To, BytesPerSecond: bandwidth / int64(len(ready))}
		move.Ranges = p.firstSlots(t.Ranges, job, move.BytesPerSecond)
		if p.notReady(t, move.Ranges) != "" { // an earlier one has taken the memory
			continue
		}
		p.reserve(p.shard(t.To), p.obs.Groups[t.From].memoryFor(p.obs.bytesIn(move.Ranges)))
		p.edits = append(p.edits,
			func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) { return s.WithMove(move) })
	}
	if len(p.next.Moves)+len(ready) > 0 {
		p.slotsWait = ""
	}
}

// backsOff reports whether a job pauses after an abort.
func (p *planner) backsOff(job *raftfsm.Job) bool {
	if job.Aborts == 0 {
		return false
	}
	pause := backoffMin << min(job.Aborts, backoffStepsMax)
	if job.RetryAt == 0 {
		job.RetryAt, p.changed = p.now+pause.Milliseconds(), true
	}
	return p.now < job.RetryAt && p.since(job.RetryAt) <= pause
}

// notReady says why some slots of a transfer can't begin to move; empty: they can.
func (p *planner) notReady(t shard.SlotMove, ranges []shard.Range) string {
	from, to := p.shard(t.From), p.shard(t.To)
	source := p.obs.Groups[t.From]
	if !source.hasOnly(raftfsm.MembersOf(*from)) {
		return cmp.Or(p.obstacle(from, nil), fmt.Sprintf("shard %d is changing its replicas", t.From))
	}
	missing, _ := p.changes(to)
	movesFirst := len(missing) > 0 && to.Slots() == 0 // while there is nothing to copy
	whole := len(to.Replicas) >= p.replicas && allVote(to) && p.obs.Groups[t.To].matches(raftfsm.MembersOf(*to))
	if movesFirst || !whole {
		return cmp.Or(p.obstacle(to, missing), fmt.Sprintf("the replicas of shard %d are joining", t.To))
	}
	memory := source.memoryFor(p.obs.bytesIn(ranges))
	for _, r := range to.Replicas {
		if err := p.checkRoom(r.Node, p.incoming[r.Node].memory+memory); err != nil && memory > 0 {
			return err.Error()
		}
	}
	return ""
}

// moveBytes is the size of a move at a bandwidth.
func moveBytes(bytesPerSecond int64) int64 {
	return min(moveBytesMax, min(bytesPerSecond, moveBytesMax)*moveSecondsMax)
}

// firstSlots returns as many of the first slots of ranges as one move takes. A larger slot goes alone.
func (p *planner) firstSlots(ranges []shard.Range, job *raftfsm.Job, bytesPerSecond int64) (first []shard.Range) {
	budget, taken := moveBytes(bytesPerSecond)>>min(job.Aborts, backoffStepsMax), int64(0)
	for _, slot := range shard.SlotsIn(ranges) {
		bytes := p.obs.SlotBytes[slot]
		if taken > 0 && bytes > 0 && taken+bytes > budget {
			break
		}
		first, taken = withSlot(first, slot), taken+bytes
	}
	return first
}

// slotWork returns the slots that are left to move, and the bytes of them that moves have copied.
func (p *planner) slotWork() (left raftfsm.Work, copied int64) {
	for _, t := range p.pending {
		left = left.Plus(raftfsm.Work{Slots: slotsIn(t.Ranges), Bytes: p.obs.bytesIn(t.Ranges)})
	}
	for _, m := range p.next.Moves {
		if source := p.obs.Groups[m.From]; source.Move == m.ID {
			copied += min(source.MoveBytes, p.obs.bytesIn(m.Ranges))
		}
	}
	return left, copied
}
