package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/balance"
)

// jobStates has the message of each state, and the word with which the log says that a job has entered it.
var jobStates = [...]struct {
	message ostrakapb.JobState
	event   string
}{
	raftfsm.JobRunning:    {ostrakapb.JobState_JOB_STATE_RUNNING, "started"},
	raftfsm.JobCancelling: {ostrakapb.JobState_JOB_STATE_CANCELLING, "cancelling"},
	raftfsm.JobDone:       {ostrakapb.JobState_JOB_STATE_DONE, "done"},
	raftfsm.JobCancelled:  {ostrakapb.JobState_JOB_STATE_CANCELLED, "cancelled"},
	raftfsm.JobFailed:     {ostrakapb.JobState_JOB_STATE_FAILED, "failed"},
}

// progressTimeout bounds how long a status waits for the meta leader.
const progressTimeout = 500 * time.Millisecond

// AddToStatus fills in the settings and the unfinished jobs of a state.
func (s *Service) AddToStatus(ctx context.Context, state *raftfsm.ClusterState, status *ostrakapb.StatusResponse) {
	status.Replicas, status.Balancing = uint32(state.Replicas()), encodeBalancing(state)
	status.Restore = encodeRestore(state.Restoring)
	if !hasUnfinished(state) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	if answer, err := s.Jobs(ctx, &ostrakapb.JobsRequest{}); err == nil {
		status.Jobs = slices.DeleteFunc(answer.Jobs, func(j *ostrakapb.Job) bool { return j.GetFinishedMs() != 0 })
		return
	}
	status.Jobs = s.encodeJobs(state, func(j *raftfsm.Job) bool { return !j.Finished() })
	for _, job := range status.Jobs {
		job.Waiting = "the meta group has no leader that this node reaches"
	}
}

func (s *Service) encodeJobs(state *raftfsm.ClusterState, wanted func(*raftfsm.Job) bool) (jobs []*ostrakapb.Job) {
	for i := range state.Jobs {
		if job := &state.Jobs[i]; wanted(job) {
			jobs = append(jobs, s.encodeJob(state, job))
		}
	}
	return jobs
}

// encodeJob describes a job, with its progress as of the last step.
func (s *Service) encodeJob(state *raftfsm.ClusterState, job *raftfsm.Job) *ostrakapb.Job {
	progress, until := balance.Progress{Done: job.Work}, job.FinishedAt
	if !job.Finished() {
		until = time.Now().UnixMilli()
		if last := s.last.Load(); last != nil {
			if known, ok := last.Progress[job.ID]; ok {
				progress = known
			}
		}
	}
	done, total := progress.Done, progress.Done.Plus(progress.Left)
	message := &ostrakapb.Job{Id: job.ID, Kind: string(job.Change.Kind), Description: describe(job.Change),
		State: jobStates[job.State].message, StartedMs: job.StartedAt, FinishedMs: job.FinishedAt,
		SlotsDone: uint32(done.Slots), SlotsTotal: uint32(total.Slots),
		ReplicasDone: uint32(done.Replicas), ReplicasTotal: uint32(total.Replicas),
		BytesDone: uint64(done.Bytes), BytesTotal: uint64(total.Bytes), Waiting: progress.Waiting}
	switch {
	case job.State == raftfsm.JobFailed:
		message.Error = job.Reason
	case job.State == raftfsm.JobRunning && progress.Queued:
		message.State = ostrakapb.JobState_JOB_STATE_QUEUED
		return message
	}
	// The mean from the job's turn until all is copied. Before the first bytes, the bandwidth is the best guess.
	rate := float64(state.BytesPerSecond())
	if elapsed := cmp.Or(job.PlacedAt, until) - max(job.StartedAt, job.PlannedAt); elapsed > 0 && done.Bytes > 0 {
		rate = float64(done.Bytes) * 1000 / float64(elapsed)
		message.BytesPerSecond = uint64(rate)
	}
	if progress.Left.Bytes > 0 && (done.Bytes > 0 || progress.Waiting == "") {
		message.LeftMs = new(int64(float64(progress.Left.Bytes) * 1000 / rate))
	}
	return message
}

func describe(c raftfsm.Change) string {
	switch c.Kind {
	case raftfsm.JobAddNode:
		return fmt.Sprintf("add node %s", c.Node)
	case raftfsm.JobRemoveNode:
		if c.Force {
			return fmt.Sprintf("remove node %s by force", c.Node)
		}
		return fmt.Sprintf("remove node %s", c.Node)
	case raftfsm.JobReshard:
		if c.Shards == 1 {
			return "reshard to 1 shard"
		}
		return fmt.Sprintf("reshard to %d shards", c.Shards)
	case raftfsm.JobMove:
		return fmt.Sprintf("move slots %v to shard %d", c.Slots, c.ToShard)
	case raftfsm.JobSetReplicas:
		return fmt.Sprintf("set replicas to %d", c.Replicas)
	case raftfsm.JobRebalance:
		return "even out the replicas"
	case raftfsm.JobRepair:
		return "re-create the replicas of absent nodes"
	}
	return string(c.Kind)
}

func encodePlan(plan balance.Plan) *ostrakapb.Plan {
	return &ostrakapb.Plan{Steps: plan.Steps, Slots: uint32(plan.Work.Slots), Replicas: uint32(plan.Work.Replicas),
		Bytes: uint64(plan.Work.Bytes), Shards: uint32(plan.Shards)}
}

func encodeBalancing(state *raftfsm.ClusterState) *ostrakapb.Balancing {
	return &ostrakapb.Balancing{Balancer: !state.Settings.BalancerOff,
		RepairAfterMs: state.RepairAfter().Milliseconds(), BytesPerSecond: uint64(state.BytesPerSecond())}
}
