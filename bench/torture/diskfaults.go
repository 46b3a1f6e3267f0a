package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

// cutPower drops what the disks had not synced, and kills the processes.
func cutPower(_ context.Context, t *torture, a action) error {
	err := t.each(a.Nodes, func(n *node) error { return n.breakDisk((*cluster.Disk).CutPower) })
	return errors.Join(err, t.each(a.Nodes, (*node).kill))
}

func restorePower(_ context.Context, t *torture, a action) error {
	return t.each(a.Nodes, (*node).repairDisk)
}

// cutPowerBesidePaused pauses the remaining node, and some milliseconds later cuts the others' power. What was
// acknowledged meanwhile is only on their disks: the one node that keeps its memory has not seen it.
func cutPowerBesidePaused(ctx context.Context, t *torture, a action) error {
	err := t.remaining(a).pause()
	pauseFor(ctx, a.milliseconds())
	return errors.Join(err, cutPower(ctx, t, a))
}

// cutPowerWhileHung lets some nodes' disks hang before they lose power, and pauses the remaining node. The others then
// elect a leader among themselves, which must have every write that was acknowledged while their disks hung.
func cutPowerWhileHung(ctx context.Context, t *torture, a action) error {
	err := hangDisk(ctx, t, a)
	pauseFor(ctx, a.milliseconds())
	return errors.Join(err, t.remaining(a).pause(), cutPower(ctx, t, a))
}

func restorePowerAndResume(ctx context.Context, t *torture, a action) error {
	return errors.Join(restorePower(ctx, t, a), t.remaining(a).resume())
}

// restorePowerAndElect resumes the paused node only once the others have elected leaders.
func restorePowerAndElect(ctx context.Context, t *torture, a action) error {
	err := restorePower(ctx, t, a)
	if err == nil && t.oneFault {
		err = t.each(a.Nodes, func(n *node) error { return n.awaitListening(ctx) })
	}
	if err == nil {
		waiting, cancel := context.WithTimeout(ctx, recoveryMax)
		defer cancel()
		if _, err := t.operator.AwaitStatus(waiting, cluster.Led); err != nil && ctx.Err() == nil && t.oneFault {
			t.violation("a majority has power again after %s, but no leaders within %s: %v", a, recoveryMax, err)
		}
	}
	return errors.Join(err, t.remaining(a).resume())
}

// remaining is the node that a fault on all nodes but one leaves out.
func (t *torture) remaining(a action) *node {
	return t.nodes[t.members[slices.IndexFunc(t.members, func(name string) bool { return !slices.Contains(a.Nodes, name) })]]
}

// diskFailureMax bounds how long a process may run after its disk has failed.
const diskFailureMax = 2 * time.Second

// failDisk makes every write to a disk fail. The process must exit, since it can no longer tell what is durable.
func failDisk(ctx context.Context, t *torture, a action) error {
	n := t.nodes[a.Nodes[0]]
	if err := n.breakDisk((*cluster.Disk).Fail); err != nil || !t.oneFault { // with a partner it may write nothing
		return err
	}
	deadline := time.Now().Add(diskFailureMax)
	for n.process.Running() && time.Now().Before(deadline) && ctx.Err() == nil {
		pauseFor(ctx, pollInterval)
	}
	if n.process.Running() && ctx.Err() == nil && t.takesWrites(ctx, a.Nodes[0]) {
		t.violation("%s is still running %s after its disk failed", n.process.ID, diskFailureMax)
	}
	return nil
}

// hangDisk makes writes and syncs hang. The node gives up its leaderships, and exits if the hang lasts.
func hangDisk(_ context.Context, t *torture, a action) error { return t.each(a.Nodes, (*node).freeze) }

func thawDisk(_ context.Context, t *torture, a action) error { return t.each(a.Nodes, (*node).thaw) }

// stutterDisks makes disks hang half of the time, for some milliseconds each.
func stutterDisks(ctx context.Context, t *torture, a action, hold time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, hold)
	defer cancel()
	return t.each(a.Nodes, func(n *node) (err error) {
		for ctx.Err() == nil && err == nil {
			err = n.freeze()
			pauseFor(ctx, a.milliseconds())
			err = errors.Join(err, n.thaw())
			pauseFor(ctx, a.milliseconds())
		}
		return err
	})
}

// fillDisk leaves no free space. The node must keep running.
func fillDisk(_ context.Context, t *torture, a action) error {
	return t.each(a.Nodes, func(n *node) error { return n.disk.Fill() })
}

func freeDisk(_ context.Context, t *torture, a action) error {
	return t.each(a.Nodes, func(n *node) error { return n.disk.Free() })
}
