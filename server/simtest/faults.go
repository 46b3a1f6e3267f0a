package simtest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/raftfsm/simnet"
)

// fault is a row of the table. strike breaks something at some machines, drawn by picks, and says what it did.
// Networks, disks, clocks and processes are healed at the end of a round.
type fault struct {
	name   string
	picks  picks
	strike func(w *world, hit []*machine) string
	// replaced: a machine loses data by it, so its replicas must be replaced. Until they are no other machine may lose any, but all else may
	// happen.
	replaced bool
}

// picks draws whom a fault strikes.
type picks func(w *world) []*machine

func some(n func(nodes int) int) picks {
	return func(w *world) []*machine {
		picked := slices.Clone(w.machines)
		w.random.Shuffle(len(picked), func(i, j int) { picked[i], picked[j] = picked[j], picked[i] })
		return picked[:n(len(picked))]
	}
}

var (
	one      = some(func(int) int { return 1 })
	two      = some(func(int) int { return 2 })
	majority = some(func(nodes int) int { return nodes/2 + 1 })
	all      = some(func(nodes int) int { return nodes })
)

// leader is the one that leads most shards.
func leader(w *world) []*machine {
	return []*machine{slices.MaxFunc(w.machines, func(a, b *machine) int { return cmp.Compare(a.leads(), b.leads()) })}
}

var faults = []fault{
	{name: "kill-leader", picks: leader, strike: kill},
	{name: "kill-one", picks: one, strike: kill},
	{name: "kill-majority", picks: majority, strike: kill},
	{name: "kill-all", picks: all, strike: kill},
	{name: "terminate", picks: one, strike: terminate},
	{name: "power-cut", picks: one, strike: cutPower},
	{name: "power-cut-leader", picks: leader, strike: cutPower},
	{name: "power-cut-majority", picks: majority, strike: cutPower},
	{name: "power-cut-all", picks: all, strike: cutPower},
	{name: "wipe", picks: one, strike: wipe, replaced: true},
	{name: "rot-log", picks: one, strike: rotLog, replaced: true},
	{name: "rot-snapshots", picks: one, strike: rotSnapshots, replaced: true},
	{name: "replace", picks: one, strike: replace, replaced: true},
	{name: "isolate", picks: one, strike: isolate},
	{name: "isolate-leader", picks: leader, strike: isolate},
	{name: "leader-alone", picks: leader, strike: cutFromNodes},
	{name: "leader-refused", picks: leader, strike: refuse},
	{name: "isolate-all", picks: all, strike: isolate},
	{name: "halves", picks: majority, strike: halve},
	{name: "ring", picks: all, strike: cutToRing},
	{name: "cut-pair", picks: two, strike: cutPair},
	{name: "one-way", picks: two, strike: cutOneWay},
	{name: "deaf", picks: one, strike: deafen},
	{name: "mute-leader", picks: leader, strike: mute},
	{name: "stale-leader", picks: leader, strike: outdate},
	{name: "clients-cut", picks: one, strike: cutClients},
	{name: "loss", picks: all, strike: lose},
	{name: "loss-one", picks: one, strike: lose},
	{name: "slow-links", picks: all, strike: slow},
	{name: "slow-leader", picks: leader, strike: slow},
	{name: "disk-fails", picks: one, strike: failDisk},
	{name: "disk-hangs", picks: one, strike: hangDisk},
	{name: "disk-hangs-leader", picks: leader, strike: hangDisk},
	{name: "disks-slow", picks: majority, strike: slowDisk},
	{name: "disk-full", picks: one, strike: fillDisk},
	{name: "disks-full", picks: all, strike: fillDisk},
	{name: "clock-jumps", picks: one, strike: jump},
}

// script goes through rounds until the simulation's time is over: peace, one to three faults with pauses between them, healing.
func (w *world) script(ctx context.Context) {
	usable := faults
	if len(w.opts.Only) > 0 {
		usable = slices.Clone(faults)
		usable = slices.DeleteFunc(usable, func(f fault) bool { return !slices.Contains(w.opts.Only, f.name) })
	}
	for len(usable) > 0 && time.Since(w.began) < w.opts.Length && ctx.Err() == nil {
		w.pause(ctx, time.Second, 10*time.Second)
		replaced := false
		for more := true; more && ctx.Err() == nil; more = w.random.IntN(3) == 0 || replaced && w.random.IntN(2) == 0 {
			f := usable[w.random.IntN(len(usable))]
			if replaced && f.replaced {
				continue
			}
			w.result.Faults++
			hit := f.picks(w)
			w.did("%s: %s", f.name, strings.TrimSpace(names(hit)+" "+f.strike(w, hit)))
			w.pause(ctx, 100*time.Millisecond, 8*time.Second)
			if replaced = replaced || f.replaced; f.replaced {
				w.start(hit)
				w.pause(ctx, 0, 5*time.Second)
			}
		}
		w.heal(ctx, replaced)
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
func (w *world) heal(ctx context.Context, replaced bool) {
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
	if replaced && ctx.Err() == nil {
		waiting, cancel := context.WithTimeout(ctx, replacedMax)
		defer cancel()
		if _, err := cluster.AwaitStatus(waiting, w.admin, cluster.Healthy); err != nil && ctx.Err() == nil {
			w.violation("replicas are not replaced within %s: %v", replacedMax, err)
		}
	}
	if w.random.IntN(3) == 0 && ctx.Err() == nil { // else faults would never strike a cluster that has not got over the last ones
		w.load.Rest(func() { w.check(ctx, false) })
	}
}

func names(hit []*machine) string {
	var ids []string
	for _, m := range hit {
		ids = append(ids, m.id)
	}
	return strings.Join(ids, " ")
}

func kill(_ *world, hit []*machine) string {
	for _, m := range hit {
		m.kill()
	}
	return ""
}

func terminate(w *world, hit []*machine) string {
	for _, m := range hit {
		if err := m.terminate(); err != nil {
			w.violation("%s ended with %v", m.id, err)
		}
	}
	return ""
}

func cutPower(w *world, hit []*machine) string {
	torn := w.random.IntN(2) == 0
	for _, m := range hit {
		m.cutPower(torn)
	}
	if torn {
		return "torn"
	}
	return ""
}

func wipe(w *world, hit []*machine) string {
	kill(w, hit)
	for _, m := range hit {
		m.wipe()
	}
	return ""
}

// replace asks for fresh replicas of a machine that has lost nothing. That may be refused, while the others can't do without it.
func replace(w *world, hit []*machine) string {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if _, err := w.admin.Replace(ctx, hit[0].id); err != nil {
		return "refused: " + err.Error()
	}
	return ""
}

func rotLog(w *world, hit []*machine) string       { return rot(w, hit, "/data/wal", ".wal", 1) }
func rotSnapshots(w *world, hit []*machine) string { return rot(w, hit, "/data/snap", ".snap", 1<<20) }

func rot(w *world, hit []*machine, dir, suffix string, filesMax int) string {
	kill(w, hit)
	for _, m := range hit {
		if err := m.rot(dir, suffix, filesMax); err != nil {
			return err.Error()
		}
	}
	return ""
}

func silence(l *simnet.Link) { l.Silent = true }

// cutFromNodes cuts nodes off from each other's nodes, both ways.
func cutFromNodes(w *world, hit []*machine) string {
	for _, m := range hit {
		for _, other := range w.machines {
			if other != m {
				w.network.ChangeBoth(m.id, other.id, silence)
			}
		}
	}
	return ""
}

// refuse is cutFromNodes by a firewall that says so: what is sent fails at once, instead of after a timeout.
func refuse(w *world, hit []*machine) string {
	for _, m := range hit {
		for _, other := range w.machines {
			if other != m {
				w.network.ChangeBoth(m.id, other.id, func(l *simnet.Link) { l.Down = true })
			}
		}
	}
	return ""
}

func isolate(w *world, hit []*machine) string {
	cutClients(w, hit)
	return cutFromNodes(w, hit)
}

func cutClients(w *world, hit []*machine) string {
	for _, m := range hit {
		w.network.ChangeBoth(m.id, clientsHost, silence)
	}
	return ""
}

// halve cuts some nodes off from the rest.
func halve(w *world, hit []*machine) string {
	for _, m := range w.machines {
		for _, other := range hit {
			if !slices.Contains(hit, m) {
				w.network.ChangeBoth(m.id, other.id, silence)
			}
		}
	}
	return ""
}

func cutToRing(w *world, hit []*machine) string {
	for i, m := range hit {
		for j, other := range hit {
			if !cluster.OnRing(i, j, len(hit)) {
				w.network.Change(m.id, other.id, silence)
			}
		}
	}
	return ""
}

func cutPair(w *world, hit []*machine) string {
	w.network.ChangeBoth(hit[0].id, hit[1].id, silence)
	return ""
}

func cutOneWay(w *world, hit []*machine) string {
	w.network.Change(hit[0].id, hit[1].id, silence)
	return ""
}

// deafen: nodes hear no other, and are heard.
func deafen(w *world, hit []*machine) string {
	for _, m := range w.machines {
		if m != hit[0] {
			w.network.Change(m.id, hit[0].id, silence)
		}
	}
	return ""
}

// mute: nodes hear the others, and are not heard.
func mute(w *world, hit []*machine) string {
	for _, m := range w.machines {
		if m != hit[0] {
			w.network.Change(hit[0].id, m.id, silence)
		}
	}
	return ""
}

// outdate gives a leader reason to take itself for one for longer than the others do: what it hears comes late, so it goes on counting answers
// to what it sent before nobody heard it any more. The clients can't reach it and write to the next one, but the pinned readers ask it.
func outdate(w *world, hit []*machine) string {
	for _, m := range w.machines {
		if m != hit[0] {
			w.network.Change(m.id, hit[0].id, func(l *simnet.Link) { l.Delay = 650 * time.Millisecond })
		}
	}
	time.Sleep(3 * time.Second) // virtual
	w.network.ChangeBoth(hit[0].id, clientsHost, func(l *simnet.Link) { l.Down = true })
	return mute(w, hit)
}

func lose(w *world, hit []*machine) string {
	loss := 0.01 + 0.3*w.random.Float64()
	w.aroundEach(hit, func(l *simnet.Link) { l.Loss = loss })
	return fmt.Sprintf("%.0f %%", 100*loss)
}

func slow(w *world, hit []*machine) string {
	delay := time.Duration(1+w.random.IntN(300)) * time.Millisecond
	w.aroundEach(hit, func(l *simnet.Link) { l.Delay, l.Jitter = delay/2, delay })
	return delay.String()
}

// aroundEach changes the links between some nodes and everybody.
func (w *world) aroundEach(hit []*machine, change func(*simnet.Link)) {
	for _, m := range hit {
		w.network.ChangeBoth(m.id, clientsHost, change)
		for _, other := range w.machines {
			if other != m {
				w.network.ChangeBoth(m.id, other.id, change)
			}
		}
	}
}

func onDrives(hit []*machine, do func(*drive)) {
	for _, m := range hit {
		if l := m.running(); l != nil {
			do(l.drive)
		}
	}
}

func failDisk(_ *world, hit []*machine) string {
	onDrives(hit, func(d *drive) { d.change(func(d *drive) { d.fails = true }) })
	return ""
}

func hangDisk(_ *world, hit []*machine) string {
	onDrives(hit, (*drive).hang)
	return ""
}

func slowDisk(w *world, hit []*machine) string {
	takes := time.Duration(10+w.random.IntN(500)) * time.Millisecond
	onDrives(hit, func(d *drive) { d.change(func(d *drive) { d.syncs = takes }) })
	return takes.String()
}

func fillDisk(_ *world, hit []*machine) string {
	onDrives(hit, func(d *drive) { d.change(func(d *drive) { d.full = true }) })
	return ""
}

// jump sets a wall clock up to an hour ahead or behind, until the end of the round. Never more than one is wrong at a
// time: TTLs follow the time that a majority of a shard's voters has reached.
func jump(w *world, hit []*machine) string {
	if slices.ContainsFunc(w.machines, func(m *machine) bool { return m.wall.Load() != 0 }) {
		return "skipped: a clock is wrong already"
	}
	offset := time.Duration(w.random.Int64N(2*int64(time.Hour))) - time.Hour
	if offset < 0 {
		w.endClockBehind = w.load.ClockBehind()
	}
	hit[0].wall.Store(offset.Milliseconds())
	return offset.Round(time.Second).String()
}

func (w *world) healClocks() {
	for _, m := range w.machines {
		m.wall.Store(0)
	}
	if w.endClockBehind != nil {
		w.endClockBehind()
		w.endClockBehind = nil
	}
}
