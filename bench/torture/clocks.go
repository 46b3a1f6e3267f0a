package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// driftMax is in thousandths. Two clocks that are this much too fast and too slow differ by less than the tenth that
// leader leases allow for.
const driftMax = 45

// skew is what faults do to a node's clocks.
type skew struct {
	// offset is added to the wall clock.
	offset time.Duration
	// rate is how much faster the monotonic clock runs, timers included, in thousandths.
	rate int
}

// jumpClocks sets the wall clocks of some nodes wrong in turn, alternately ahead and behind. Never more than one is
// wrong at a time: TTLs follow the time that a majority of a shard's voters has reached.
func jumpClocks(ctx context.Context, t *torture, a action, hold time.Duration) error {
	offset := time.Duration(a.Amount) * time.Minute
	for _, name := range a.Nodes {
		if err := t.offsetClock(ctx, t.nodes[name], offset, hold/time.Duration(len(a.Nodes))); err != nil {
			return err
		}
		offset = -offset
	}
	return nil
}

func (t *torture) offsetClock(ctx context.Context, n *node, offset, hold time.Duration) error {
	if offset < 0 && !t.oneFault { // the partner may take a node with the right time away
		defer t.load.ClockBehind()()
	}
	err := n.addSkew(skew{offset: offset})
	pauseFor(ctx, hold)
	return errors.Join(err, n.addSkew(skew{offset: -offset}))
}

// driftClocks makes nodes' monotonic clocks run alternately too fast and too slow. Their wall clocks stay right.
func driftClocks(_ context.Context, t *torture, a action) error { return t.addDrift(a.Nodes, a.Amount) }

func endDrift(_ context.Context, t *torture, a action) error { return t.addDrift(a.Nodes, -a.Amount) }

func (t *torture) addDrift(names []string, rate int) (failed error) {
	for _, name := range names {
		failed = errors.Join(failed, t.nodes[name].addSkew(skew{rate: rate}))
		rate = -rate
	}
	return failed
}

// addSkew changes the node's clocks. Adding the negative undoes it, and leaves another fault's skew in place.
func (n *node) addSkew(s skew) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.skew = skew{n.skew.offset + s.offset, n.skew.rate + s.rate}
	return n.setClockLocked()
}

// setClockLocked applies the skew to the running process. It stops the process briefly, so it must not run beside
// pause or resume.
func (n *node) setClockLocked() (err error) {
	pid := n.process.Pid()
	if pid == 0 || n.clock == nil && n.skew == (skew{}) {
		return nil
	}
	if n.clock == nil {
		// A process that has just been started still passes through wrappers, and each exec replaces its vDSO.
		if exe, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid)); filepath.Base(exe) != filepath.Base(n.process.Binary) {
			return nil
		}
		n.clock, err = clockOf(pid)
	}
	if err == nil {
		err = n.clock.set(n.skew.offset, n.skew.rate)
	}
	if n.process.Pid() != pid { // it has exited meanwhile
		return nil
	}
	return err
}
