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
	// unfinishedMax bounds the jobs that users have started and that have not finished.
	unfinishedMax = 128
	// The state keeps the last finishedKept finished jobs. It keeps up to unfinishedMax while they are younger than
	// finishedGrace, so that whoever waits for one sees how it ended.
	finishedKept  = 16
	finishedGrace = time.Minute
	// abortsReported is how many aborts in a row are more than a change of leaders explains.
	abortsReported = 3
	// leadersWaitMax is how long a job waits for preferred leaders to take over. One may never, if its disk is full.
	leadersWaitMax = 30 * time.Second
)

// Progress is how far an unfinished job is.
type Progress struct {
	// Queued: it waits for its turn to move slots.
	Queued bool
	// Done and Left include what the job shares with others that run beside it.
	Done, Left raftfsm.Work
	// Waiting says what the job waits for; empty while it is copying.
	Waiting string
}

// withJob returns jobs with a new one at the end, and without old finished ones.
func withJob(jobs []raftfsm.Job, c raftfsm.Change, now int64) []raftfsm.Job {
	job := raftfsm.Job{ID: 1, Change: c, StartedAt: now}
	finished := 0
	var kept []raftfsm.Job
	for _, old := range slices.Backward(jobs) {
		job.ID = max(job.ID, old.ID+1)
		if old.Finished() {
			finished++
			recent := now-old.FinishedAt <= finishedGrace.Milliseconds()
			if finished > unfinishedMax || finished > finishedKept && !recent {
				continue
			}
		}
		kept = append(kept, old)
	}
	slices.Reverse(kept)
	return append(kept, job)
}

// runningJob returns the running job of a kind that names a node, which is empty for some kinds; nil if there is none.
func runningJob(s *raftfsm.ClusterState, kind raftfsm.JobKind, node shard.NodeID) *raftfsm.Job {
	for i := range s.Jobs {
		if job := &s.Jobs[i]; job.State == raftfsm.JobRunning && job.Change.Kind == kind && job.Change.Node == node {
			return job
		}
	}
	return nil
}

func (p *planner) hasUnfinishedJob() bool {
	return slices.ContainsFunc(p.next.Jobs, func(j raftfsm.Job) bool { return !j.Finished() })
}

// placesReplicas reports whether a job is waiting for replicas to reach their target.
func (p *planner) placesReplicas(job *raftfsm.Job) bool {
	kind := job.Change.Kind
	return job.State == raftfsm.JobRunning && kind != raftfsm.JobMove &&
		(kind != raftfsm.JobReshard || job.PlannedAt != 0)
}

func (p *planner) finish(job *raftfsm.Job, state raftfsm.JobState) {
	job.State, job.FinishedAt, p.changed = state, p.now, true
	if state != raftfsm.JobFailed {
		job.Reason = ""
	}
}

// stepJobs finishes the jobs that are complete, and records the progress of the others.
func (p *planner) stepJobs() {
	if !p.hasUnfinishedJob() {
		return
	}
	slotsLeft, slotsCopied := p.slotWork()
	replicasLeft, copying, copied := p.replicaWork()
	for i := range p.next.Jobs {
		job := &p.next.Jobs[i]
		if job.Finished() {
			continue
		}
		progress := Progress{Done: job.Work, Queued: job != p.mover && p.awaitsTurn(job)}
		var complete bool
		switch complete, progress.Waiting = p.isComplete(job); {
		case complete && job.State == raftfsm.JobCancelling:
			p.finish(job, raftfsm.JobCancelled)
			continue
		case complete:
			p.finish(job, raftfsm.JobDone)
			continue
		}
		if p.placesReplicas(job) {
			progress.Left = replicasLeft
			progress.shift(raftfsm.Work{Replicas: copying.Replicas, Bytes: copying.Bytes - copied})
		}
		if job == p.mover && job.State == raftfsm.JobRunning {
			progress.Left = progress.Left.Plus(slotsLeft)
			progress.shift(raftfsm.Work{Bytes: -slotsCopied})
		}
		p.progress[job.ID] = progress
	}
}

// shift counts work as left that was counted as done.
func (p *Progress) shift(w raftfsm.Work) {
	p.Done.Replicas, p.Done.Bytes = max(0, p.Done.Replicas-w.Replicas), max(0, p.Done.Bytes-w.Bytes)
	p.Left = p.Left.Plus(w)
}

// isComplete reports whether a job has nothing left to do or to wait for, and else what it waits for.
func (p *planner) isComplete(job *raftfsm.Job) (complete bool, waiting string) {
	kind := job.Change.Kind
	switch {
	case job == p.mover && job.State == raftfsm.JobRunning && job.Aborts >= abortsReported:
		return false, cmp.Or(p.slotsWait,
			fmt.Sprintf("%d moves in a row were aborted, the last because: %s", job.Aborts, job.Reason))
	case job == p.mover:
		return false, p.slotsWait
	case job.State == raftfsm.JobCancelling && p.goals.any: // the other jobs see to the replicas
		return true, ""
	case job.State == raftfsm.JobCancelling:
		return p.placed(false)
	case p.mover != nil && (p.awaitsTurn(job) || kind == raftfsm.JobAddNode && p.awaitsSlots(job.Change.Node)):
		return false, fmt.Sprintf("job %d is moving slots", p.mover.ID)
	case p.awaitsTurn(job):
		return false, ""
	case kind == raftfsm.JobMove:
		return true, ""
	}
	var nodeWait string
	switch kind {
	case raftfsm.JobAddNode:
		nodeWait = p.awaitJoining(job.Change.Node)
	case raftfsm.JobRemoveNode:
		nodeWait = p.stepRemoval(job.Change.Node)
	case raftfsm.JobRepair:
		nodeWait = p.repairMeta()
	}
	if placed, why := p.placed(kind == raftfsm.JobRemoveNode || kind == raftfsm.JobSetReplicas); !placed {
		return false, why
	}
	if nodeWait != "" {
		return false, nodeWait
	}
	return p.awaitLeaders(job)
}

// awaitLeaders reports whether the preferred leaders lead, or a job has waited long enough for them.
func (p *planner) awaitLeaders(job *raftfsm.Job) (complete bool, waiting string) {
	if p.mover != nil { // that job spreads them when its slots have moved
		return true, ""
	}
	if waiting = p.misledShard(); waiting == "" {
		return true, ""
	}
	if job.PlacedAt == 0 {
		job.PlacedAt, p.changed = p.now, true
	}
	return p.since(job.PlacedAt) >= leadersWaitMax, waiting
}
