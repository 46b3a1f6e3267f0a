// Package jobs runs the cluster's jobs and its balancer on the meta leader, and serves the calls that start, list and
// cancel jobs on any node.
//
// Package balance makes every decision. This one supplies what that must not touch: the clock, the nodes' answers
// (observe.go) and the meta group. All that must survive a crash is in the cluster's state, so a node that becomes the
// meta leader simply begins to step.
package jobs

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/balance"
	"github.com/ostraka-db/ostraka/server/internal/control"
)

// The loop steps at each change of the state. Between changes it steps every busyInterval while a job is unfinished,
// since the state doesn't tell when a group has followed it, and every idleInterval otherwise.
const (
	busyInterval = 100 * time.Millisecond
	idleInterval = 2 * time.Second
	// stepTimeout bounds a step whose change of the state does not commit.
	stepTimeout = 10 * time.Second
)

// Service is a node's part in jobs. One goroutine calls Run; any may call the other methods.
type Service struct {
	node     *control.Node
	log      *slog.Logger
	warnings rate.Sometimes
	observer *observer
	// last is the result of the latest step; nil unless this node leads the meta group.
	last atomic.Pointer[balance.Result]
}

// New returns the service of a node.
func New(node *control.Node, log *slog.Logger) *Service {
	return &Service{node: node, log: log, warnings: rate.Sometimes{Interval: stepTimeout},
		observer: &observer{node: node}}
}

// Run steps the jobs whenever this node leads the meta group, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	for ctx.Err() == nil {
		var changed <-chan struct{}
		pause := idleInterval
		if host := s.node.Host(); host == nil {
			pause = busyInterval // it may be bootstrapped, and be given a job, at any moment
		} else if meta := host.Meta(); meta != nil {
			changed = meta.Changed()
			if s.stepIfLeader(ctx, meta) {
				pause = busyInterval
			}
		}
		select {
		case <-changed:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// stepIfLeader takes a step if this node leads, and reports whether the cluster has an unfinished job.
func (s *Service) stepIfLeader(ctx context.Context, meta *raftfsm.Meta) (busy bool) {
	state := meta.State()
	if state == nil || state.FormatLevel < raftfsm.ChangeLevel {
		return false
	}
	busy = hasUnfinished(state)
	if !meta.IsLeader() {
		s.last.Store(nil)
		s.observer.reset()
		return busy
	}
	if err := s.step(ctx, meta, state); err != nil && ctx.Err() == nil && meta.IsLeader() {
		s.warnings.Do(func() { s.log.Warn("could not advance the jobs", "error", err) })
	}
	return busy
}

func (s *Service) step(ctx context.Context, meta *raftfsm.Meta, state *raftfsm.ClusterState) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	obs := s.observer.observe(ctx, state.Map, observeOptions{slots: movesSlots(state)})
	var target *balance.Target
	if last := s.last.Load(); last != nil {
		target = last.Target
	}
	var result balance.Result
	_, err := meta.Update(ctx, func(current *raftfsm.ClusterState) (_ *raftfsm.ClusterState, err error) {
		state = current
		result, err = balance.Step(current, obs, target)
		return result.State, err
	})
	if err != nil {
		return err
	}
	s.last.Store(&result)
	s.logJobs(state, result.State)
	return nil
}

func hasUnfinished(state *raftfsm.ClusterState) bool {
	return slices.ContainsFunc(state.Jobs, func(j raftfsm.Job) bool { return !j.Finished() })
}

// movesSlots reports whether a step needs the sizes of slots.
func movesSlots(state *raftfsm.ClusterState) bool {
	return slices.ContainsFunc(state.Jobs, func(j raftfsm.Job) bool { return len(j.Transfers) > 0 })
}

// logJobs logs the jobs that have begun or changed their state.
func (s *Service) logJobs(before, after *raftfsm.ClusterState) {
	for _, job := range after.Jobs {
		if old, err := balance.FindJob(before, job.ID); err == nil && old.State == job.State {
			continue
		}
		attrs := []any{"job", job.ID, "what", describe(job.Change)}
		if job.State == raftfsm.JobFailed {
			attrs = append(attrs, "error", job.Reason)
		}
		s.log.Info("job "+jobStates[job.State].event, attrs...)
	}
}
