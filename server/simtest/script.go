package simtest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

// script goes through rounds until the simulation's time is over: peace, one to three faults with pauses between them, healing.
func (w *world) script(ctx context.Context) {
	usable := faults
	if len(w.opts.Only) > 0 {
		usable = slices.Clone(faults)
		usable = slices.DeleteFunc(usable, func(f fault) bool { return !slices.Contains(w.opts.Only, f.name) })
	}
	for len(usable) > 0 && time.Since(w.began) < w.opts.Length && ctx.Err() == nil {
		w.pause(ctx, time.Second, 10*time.Second)
		replaced, members := false, false
		for more := true; more && ctx.Err() == nil; more = w.random.IntN(3) == 0 || (replaced || members) && w.random.IntN(2) == 0 {
			f := usable[w.random.IntN(len(usable))]
			if replaced && f.replaced {
				continue
			}
			w.result.Faults++
			members = members || f.members
			w.aim()
			hit := f.picks(w)
			w.did("%s: %s", f.name, strings.TrimSpace(names(hit)+" "+f.strike(w, hit)))
			if f.members { // jobs are quick, and the next fault should meet this one
				w.pause(ctx, 0, 2*time.Second)
			} else {
				w.pause(ctx, 100*time.Millisecond, 8*time.Second)
			}
			if replaced = replaced || f.replaced; f.replaced {
				w.start(hit)
				w.pause(ctx, 0, 5*time.Second)
			}
		}
		w.heal(ctx, replaced, members)
		w.rest(ctx)
	}
}

func (w *world) start(down []*machine) {
	for _, m := range down {
		if err := m.start(); err != nil {
			w.violation("%s does not start: %v", m.id, err)
		}
	}
}

// rest has the clients do nothing for hours, if the simulation has quiet times: what grows by itself grows. Now and then a machine is away meanwhile.
func (w *world) rest(ctx context.Context) {
	if w.opts.Quiet == 0 || ctx.Err() != nil {
		return
	}
	var away []*machine
	if w.random.IntN(4) == 0 {
		away = one(w)
		kill(w, away)
	}
	w.did("the clients rest, without %d nodes", len(away))
	w.load.Rest(func() { w.pause(ctx, 0, 2*w.opts.Quiet) })
	w.start(away)
	w.did("they go on")
}

func (w *world) pause(ctx context.Context, from, to time.Duration) {
	timer := time.NewTimer(from + time.Duration(w.random.Int64N(int64(to-from))))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// heal mends everything, starts what is down, and waits until every shard takes writes.
func (w *world) heal(ctx context.Context, replaced, members bool) {
	w.network.Heal()
	w.healClocks()
	for _, m := range w.machines {
		if l := m.running(); l != nil {
			l.drive.heal()
		}
	}
	w.start(w.machines)
	healed := time.Now()
	w.did("healed")
	for !w.load.Recovered(healed) && ctx.Err() == nil {
		if time.Since(healed) > recoveryMax {
			w.violation("a shard stands still %s after healing: %s", recoveryMax, w.load.Standing(healed))
			return
		}
		time.Sleep(50 * time.Millisecond) // virtual
	}
	w.result.Slowest = max(w.result.Slowest, time.Since(healed))
	if members && ctx.Err() == nil {
		w.atRest(ctx, nil)
	} else if replaced && ctx.Err() == nil {
		waiting, cancel := context.WithTimeout(ctx, replacedMax)
		defer cancel()
		if _, err := w.operator.AwaitStatus(waiting, cluster.Healthy); err != nil && ctx.Err() == nil {
			w.violation("replicas are not replaced within %s: %v", replacedMax, err)
		}
	}
	if w.random.IntN(3) == 0 && ctx.Err() == nil { // else faults would never strike a cluster that has not got over the last ones
		w.atRest(ctx, func() { w.load.Rest(func() { w.check(ctx, false) }) })
	}
}
