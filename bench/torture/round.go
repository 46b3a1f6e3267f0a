package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

const (
	// recoveryMax bounds how long a shard may refuse writes once all faults have ended and all nodes listen.
	recoveryMax = 10 * time.Second
	// replacedMax bounds how long a node's replicas may take to be replaced.
	replacedMax = time.Minute
)

// rounds goes through the script and returns the longest write stall of each round with faults. baseline is what the
// nodes used before the load.
func (t *torture) rounds(ctx context.Context, usable []*fault, baseline map[string]usage) ([]time.Duration, error) {
	var gaps []time.Duration
	writer := newScriptWriter(t.opts.seed, usable, t.members)
	for i := 0; ctx.Err() == nil && !t.over(); i++ {
		var r round
		switch {
		case t.opts.script != nil && i < len(t.opts.script.Rounds):
			r = t.opts.script.Rounds[i]
		case t.opts.script != nil || time.Since(t.began) >= t.opts.length:
			return gaps, nil
		default:
			writer.nodes = t.members
			r = writer.next()
		}
		t.done.Rounds = append(t.done.Rounds, r)
		gap, err := t.round(ctx, r)
		if err == nil && len(r.Actions) > 0 {
			gaps = append(gaps, gap)
		}
		if err == nil && i%checkEvery == checkEvery-1 {
			err = t.checkMeanwhile(ctx, baseline)
		}
		if err != nil && ctx.Err() == nil {
			return gaps, err
		}
	}
	return gaps, nil
}

// round injects a round's faults, waits for the cluster to recover, and returns the longest write stall.
func (t *torture) round(ctx context.Context, r round) (gap time.Duration, err error) {
	pauseFor(ctx, time.Duration(r.PeaceMS)*time.Millisecond)
	t.load.WorstGap()
	actions, err := t.resolveLeader(ctx, r.Actions)
	if err != nil {
		return 0, err
	}
	hold := time.Duration(r.HoldMS) * time.Millisecond
	if err := t.inject(ctx, actions, hold); err != nil {
		return 0, err
	}
	t.checkKilled()
	if err := t.each(t.staying(), func(n *node) error { return n.awaitListening(ctx) }); err != nil {
		return 0, err
	}
	members := slices.ContainsFunc(actions, func(a action) bool { return faultNamed(a.Fault).members })
	if !members && slices.ContainsFunc(actions, func(a action) bool { return faultNamed(a.Fault).losesData }) {
		if err := t.awaitReplaced(ctx, actions); err != nil {
			return 0, err
		}
	}
	recovered, err := t.awaitRecovery(ctx, actions)
	if err != nil {
		return 0, err
	}
	gap = t.load.WorstGap()
	operations, _, _ := t.load.Counts()
	t.say("%-40s held %4.1fs  recovered in %4.1fs  longest stall %4.1fs  %d operations",
		describe(actions), hold.Seconds(), recovered.Seconds(), gap.Seconds(), operations)
	if members {
		return gap, t.atRest(ctx, nil)
	}
	return gap, nil
}

// inject runs faults and returns when all have ended. Each starts once the one before it is in effect, and then has a
// goroutine of its own, so it lasts for hold however long its partner takes to begin or to end:
//
//	disk-hangs  [begin][──── hold ────][end]
//	replace            [begin: refused for 5 s][──── hold ────][end]
//
// A fault is ended even if it failed to begin or the run was interrupted: the final checks need a healed cluster.
func (t *torture) inject(ctx context.Context, actions []action, hold time.Duration) error {
	if len(actions) == 0 {
		pauseFor(ctx, hold)
	}
	t.oneFault = len(actions) == 1
	failed := make([]error, len(actions))
	var running sync.WaitGroup
	for i, a := range actions {
		t.struck[a.Fault]++
		f := faultNamed(a.Fault)
		err := f.begin.run(ctx, t, a)
		running.Go(func() {
			if err == nil {
				err = f.hold(ctx, t, a, hold)
			}
			if err := errors.Join(err, f.end.run(ctx, t, a)); err != nil {
				failed[i] = fmt.Errorf("%s: %w", a, err)
			}
		})
	}
	running.Wait()
	return errors.Join(failed...)
}

// resolveLeader replaces the placeholder "leader" by the node that leads the most shards.
func (t *torture) resolveLeader(ctx context.Context, actions []action) ([]action, error) {
	resolved := slices.Clone(actions)
	for i, a := range resolved {
		if !slices.Contains(a.Nodes, leader) {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, recoveryMax)
		s, err := t.operator.AwaitStatus(ctx, cluster.Led)
		cancel()
		if err != nil {
			return nil, err
		}
		id, _ := cluster.MostLeading(s)
		resolved[i].Nodes = []string{machineOf(id)}
	}
	return resolved, nil
}

// awaitReplaced waits until every replica of every group is a running voter.
func (t *torture) awaitReplaced(ctx context.Context, actions []action) error {
	began := time.Now()
	waiting, cancel := context.WithTimeout(ctx, replacedMax)
	defer cancel()
	if _, err := t.operator.AwaitStatus(waiting, cluster.Healthy); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		t.violation("replicas were not replaced within %s after %s: %v", replacedMax, describe(actions), err)
		return fmt.Errorf("stopping, because the cluster is already one node short: %w", err)
	}
	t.say("%s: all replicas are voters again after %.1fs", describe(actions), time.Since(began).Seconds())
	return nil
}

// awaitRecovery waits until every shard takes writes. After recoveryMax that is a violation, but it waits on, so that
// the rest of the script can still be checked.
func (t *torture) awaitRecovery(ctx context.Context, actions []action) (time.Duration, error) {
	healed, reported := time.Now(), false
	for !t.load.Recovered(healed) {
		switch waited := time.Since(healed); {
		case ctx.Err() != nil:
			return 0, ctx.Err()
		case waited > 6*recoveryMax:
			return 0, fmt.Errorf("the cluster does not recover: %s", t.status(ctx))
		case waited > recoveryMax && !reported:
			reported = true
			t.violation("a shard takes no writes %s after %s ended: %s\n%s",
				recoveryMax, describe(actions), t.load.Standing(healed), t.status(ctx))
		}
		pauseFor(ctx, pollInterval)
	}
	return time.Since(healed), nil
}

func describe(actions []action) string {
	if len(actions) == 0 {
		return "no fault"
	}
	var names []string
	for _, a := range actions {
		names = append(names, a.String())
	}
	return strings.Join(names, " + ")
}
