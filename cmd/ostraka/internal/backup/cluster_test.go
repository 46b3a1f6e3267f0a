package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server"
)

const patience = 2 * time.Minute

func startCluster(t *testing.T, nodes, historyBytes int) (*clienttest.Cluster, Cluster) {
	running := clienttest.Start(t, clienttest.WithNodes(nodes), clienttest.WithShards(2),
		clienttest.WithServerConfig(func(cfg *server.Config) {
			cfg.Limits.ScanItemsMax, cfg.WatchHistoryBytes = 5, historyBytes
		}))
	admin := must(client.NewAdmin(running.Endpoints(), client.WithTimeout(patience)))
	t.Cleanup(func() { admin.Close() })
	return running, Cluster{running.Client(t, client.WithTimeout(patience)), admin}
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until ", what)
		}
	}
}

// put repeats a write until its outcome is known.
func put(t *testing.T, c Cluster, key, value string, opts ...client.SetOption) {
	t.Helper()
	eventually(t, key+" is set", func() bool {
		_, err := c.Client.Set(t.Context(), []byte(key), []byte(value), opts...)
		return err == nil
	})
}

// expectCurrent compares a backup's keys, other than those of counters, with the cluster's.
func expectCurrent(t *testing.T, c Cluster, items map[string]Item) {
	t.Helper()
	items = withWholeStrings(items)
	maps.DeleteFunc(items, func(key string, _ Item) bool { return strings.Contains(key, "{counter") })
	began := time.Now()
	for want, err := range c.Client.Scan(t.Context(), client.All()) {
		check(t, err)
		if bytes.Contains(want.Key, []byte("{counter")) {
			continue
		}
		got := items[string(want.Key)]
		delete(items, string(want.Key))
		timely := got.Deadline.IsZero()
		if want.TTL != 0 && len(want.Lease) == 0 {
			timely = got.Deadline.After(began.Add(want.TTL-time.Minute)) &&
				time.Until(got.Deadline) < want.TTL+time.Minute
		}
		if !bytes.Equal(got.Value, want.Value) || got.Version != want.Version || !bytes.Equal(got.Lease, want.Lease) ||
			!timely {
			t.Fatalf("key %q: the backup has %+v, the cluster %+v", want.Key, got, want)
		}
	}
	if len(items) > 0 {
		t.Fatalf("the cluster lacks %v", slices.Collect(maps.Keys(items)))
	}
}

// counter changes keys of one slot that lie far apart in a scan. Each step is atomic, so the state tells the step.
type counter struct {
	tag   string
	steps atomic.Int64 // acknowledged
}

func (k *counter) stateAt(step int64) map[string]string {
	value := strconv.FormatInt(step, 10)
	return map[string]string{"a" + k.tag: value, "m" + k.tag + value: "", "z" + k.tag: value}
}

func (k *counter) run(ctx context.Context, c Cluster) {
	for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		step := k.steps.Load()
		b := client.Batch{If: []client.Comparison{client.ValueIs([]byte("a"+k.tag), fmt.Append(nil, step))},
			Then: []client.Op{client.Delete(fmt.Append(nil, "m", k.tag, step))}}
		for key, value := range k.stateAt(step + 1) {
			b.Then = append(b.Then, client.Set([]byte(key), []byte(value)))
		}
		if _, err := c.Client.Atomic(ctx, b); err == nil || errors.Is(err, client.ErrConditionNotMet) {
			k.steps.Add(1)
		}
	}
}

func TestCreateThroughReshardsAndAFailover(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	running, c := startCluster(t, 3, 0)
	fill(t, c, 600)
	counters := make([]counter, 4)
	writing, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	for i := range counters {
		k := &counters[i]
		k.tag = fmt.Sprintf("{counter%d}", i)
		for key, value := range k.stateAt(0) {
			put(t, c, key, value)
		}
		writers.Go(func() { k.run(writing, c) })
	}

	// Each of these holds the scan up after a page.
	reshard := func(shards int) {
		for t.Context().Err() == nil {
			if _, err := c.Admin.Change(t.Context(), client.Reshard{Shards: shards}); err == nil {
				return
			}
		}
	}
	var acknowledged [4]int64
	events := []func(){
		func() { reshard(3) },
		func() { reshard(1) },
		func() {
			leader := c.Client.Map().Shards()[0].Preferred
			if err := running.Stop(string(leader)); err != nil {
				t.Error(err)
			}
		},
		func() {
			for i := range counters {
				acknowledged[i] = counters[i].steps.Load()
			}
		},
	}
	target, next := directory(t.TempDir()), 0
	summary, err := Create(t.Context(), c, target, Options{Progress: func(keys, _ int64) {
		if next < len(events) && keys > int64(120*(next+1)) {
			events[next]()
			next++
		}
	}})
	check(t, err)
	items := must(restorable(t, target, time.Time{}))
	if next != len(events) || summary.Changes == 0 {
		t.Errorf("%d events and %d changes happened during the backup", next, summary.Changes)
	}
	expectCurrent(t, c, items)
	for i := range counters {
		k, got := &counters[i], valuesOf(items)
		maps.DeleteFunc(got, func(key, _ string) bool { return !strings.Contains(key, k.tag) })
		step := must(strconv.ParseInt(got["a"+k.tag], 10, 64))
		if !maps.Equal(got, k.stateAt(step)) || step < acknowledged[i] {
			t.Errorf("the backup has %v; step %d was acknowledged during the scan", got, acknowledged[i])
		}
	}
}

// fill writes plain keys, and one each with a TTL and with a lease.
func fill(t *testing.T, c Cluster, keys int) {
	var items []client.SetItem
	for i := range keys {
		items = append(items, client.SetItem{Key: fmt.Append(nil, "key", i), Value: fmt.Append(nil, "\xff", i)})
	}
	eventually(t, "the keys are set", func() bool {
		return errors.Join(c.Client.MultiSet(t.Context(), items)...) == nil
	})
	put(t, c, "{l}lease", "", client.WithTTL(time.Hour))
	put(t, c, "{l}attached", "x", client.WithLease([]byte("{l}lease")))
}

// faultyTarget fails every change while broken returns true.
type faultyTarget struct {
	Target
	broken func() bool
}

var errBroken = errors.New("the target is broken")

func (f faultyTarget) Put(ctx context.Context, name string, data []byte) error {
	if f.broken() {
		return errBroken
	}
	return f.Target.Put(ctx, name, data)
}

func (f faultyTarget) Delete(ctx context.Context, name string) error {
	if f.broken() {
		return errBroken
	}
	return f.Target.Delete(ctx, name)
}

// following is a Follower that runs.
type following struct {
	*Follower
	stop func() Summary
}

func follow(t *testing.T, c Cluster, target Target, baseEvery, retain time.Duration) following {
	f := NewFollower(c, target, FollowOptions{Interval: 20 * time.Millisecond, BaseEvery: baseEvery, Retain: retain})
	ctx, cancel := context.WithCancel(t.Context())
	var summary Summary
	var err error
	var run sync.WaitGroup
	run.Go(func() { summary, err = f.Run(ctx) })
	t.Cleanup(run.Wait)
	return following{f, func() Summary {
		t.Helper()
		cancel()
		run.Wait()
		check(t, err)
		return summary
	}}
}

// catchUp waits until the backup has all that was written before the call.
func (f following) catchUp(t *testing.T) {
	t.Helper()
	now := time.Now().UnixMilli()
	eventually(t, "the backup has caught up", func() bool { return f.coveredMs.Load() > now })
}

func TestWithOneNode(t *testing.T) {
	_, c := startCluster(t, 1, 64<<10)
	fill(t, c, 50)
	for _, test := range []struct {
		name string
		run  func(*testing.T, Cluster, directory)
	}{
		{"an interrupted backup never passes for whole", testInterrupted},
		{"a half-restored cluster is refused", testHalfRestored},
		{"two backups are created at once", testTwoCreates},
		{"follow stops, resumes, and restores to a time", testFollow},
		{"follow takes a new base when it cannot go on", testNewBase},
		{"an idle follow stores nothing until a restore asks", testIdle},
		{"follow outlasts its target", testTargetOutage},
		{"follow rolls over and prunes", testRollOver},
		{"two followers share a target", testTwoFollowers},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c, directory(t.TempDir())) })
	}
}

func testInterrupted(t *testing.T, c Cluster, target directory) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := Create(ctx, c, target, Options{Progress: func(int64, int64) { cancel() }})
	if left := must(target.List(t.Context(), "")); !errors.Is(err, context.Canceled) || len(left) > 0 {
		t.Errorf("a cancelled backup ends with %v, and leaves %v", err, left)
	}
	for steps := int64(1); ; steps++ { // as if the process were killed after so many
		var taken atomic.Int64
		_, err := Create(t.Context(), c, faultyTarget{target, func() bool { return taken.Add(1) > steps }}, Options{})
		items, restoreErr := restorable(t, target, time.Time{})
		if err == nil {
			expectCurrent(t, c, items)
			return
		}
		if !errors.Is(err, errBroken) || !errors.Is(restoreErr, ErrNoBackup) {
			t.Fatalf("after %d steps: %v; a restore: %v", steps, err, restoreErr)
		}
		for _, b := range verified(t, target) {
			if b.State != Unfinished {
				t.Fatalf("after %d steps a backup is %s", steps, b.State)
			}
		}
	}
}

func testHalfRestored(t *testing.T, c Cluster, target directory) {
	must(c.Admin.SwapRestore(t.Context(), 0, client.UnfinishedRestore{Floor: 1, Backup: "b", Point: "p"}))
	if _, err := Create(t.Context(), c, target, Options{}); !errors.Is(err, ErrHalfRestored) {
		t.Errorf("got %v", err)
	}
	must(c.Admin.SwapRestore(t.Context(), 1, client.UnfinishedRestore{}))
}

func testTwoCreates(t *testing.T, c Cluster, target directory) {
	var both sync.WaitGroup
	for range 2 {
		both.Go(func() {
			if _, err := Create(t.Context(), c, target, Options{}); err != nil {
				t.Error(err)
			}
		})
	}
	both.Wait()
	expectWhole(t, c, target, 2)
}

// expectWhole checks that a target has so many backups, all complete, and that the newest is current.
func expectWhole(t *testing.T, c Cluster, target Target, count int) {
	t.Helper()
	backups := verified(t, target)
	for _, b := range backups {
		if b.State != Complete {
			t.Errorf("backup %s is %s: %v", b.ID, b.State, b.Err)
		}
	}
	if len(backups) != count {
		t.Errorf("%d backups, want %d", len(backups), count)
	}
	expectCurrent(t, c, must(restorable(t, target, time.Time{})))
}

func testFollow(t *testing.T, c Cluster, target directory) {
	ctx := t.Context()
	f := follow(t, c, target, time.Hour, time.Hour)
	f.catchUp(t)
	put(t, c, "{l}late", "attached", client.WithLease([]byte("{l}lease")))
	must(c.Client.Expire(ctx, []byte("key1"), 5*time.Hour))
	put(t, c, "key2", "before")
	f.catchUp(t)
	earlier := must(Select(ctx, target, "", time.Time{}))
	before := must(itemsOf(t, earlier))
	expectCurrent(t, c, before)

	watch := must(c.Client.Watch(ctx, client.All()))
	defer watch.Close()
	f.catchUp(t) // so that the mistake has a time of its own
	must(c.Client.Delete(ctx, []byte("{l}lease")))
	must(c.Admin.SetBandwidth(ctx, 1<<20))
	f.catchUp(t)
	must(c.Admin.AddRole(ctx, client.Role{Name: "late"}))
	first := f.stop()
	expectWhole(t, c, target, 1)

	put(t, c, "key2", "while stopped")
	f = follow(t, c, target, time.Hour, time.Hour)
	f.catchUp(t)
	metrics := httptest.NewRecorder()
	f.ServeMetrics(metrics, nil)
	for _, line := range []string{"changes_total 1\n", "bases_total 0\n", "lag_seconds "} {
		if !strings.Contains(metrics.Body.String(), "\nostraka_backup_"+line) {
			t.Errorf("the metrics lack %q:\n%s", line, metrics.Body)
		}
	}
	if second := f.stop(); second.ID != first.ID {
		t.Errorf("backup %s was not resumed", first.ID)
	}
	expectWhole(t, c, target, 1)

	latest := must(Select(ctx, target, "", time.Time{}))
	var mistake time.Time
	isChanges := func(f file) bool { return f.Kind == kindChanges }
	check(t, latest.eachRecord(ctx, isChanges, func(_ place, r *pb.BackupRecord) bool {
		mistake = atMs(r.TimeMs)
		return !r.Deleted
	}))
	if seen := must(watch.Next(ctx)).Time; mistake.Sub(seen).Abs() > time.Minute {
		t.Errorf("the backup dates the mistake %v, a watch %v", mistake, seen)
	}
	for _, p := range []*Point{must(Select(ctx, target, "", mistake)), must(Reopen(ctx, target, earlier.Name()))} {
		if got := valuesOf(must(itemsOf(t, p))); !maps.Equal(got, valuesOf(before)) {
			t.Errorf("before the mistake: got %v, want %v", got, valuesOf(before))
		}
	}
	if auth := must(c.Admin.ExportAuth(ctx)); !bytes.Equal(latest.Auth, auth) || bytes.Equal(earlier.Auth, auth) {
		t.Errorf("the users were %q and are %q in the backup, and %q in the cluster", earlier.Auth, latest.Auth, auth)
	}
	if earlier.Settings.Balancing.BytesPerSecond == 1<<20 || latest.Settings.Balancing.BytesPerSecond != 1<<20 {
		t.Errorf("the settings were %+v and are %+v", earlier.Settings.Balancing, latest.Settings.Balancing)
	}
}

func testIdle(t *testing.T, c Cluster, target directory) {
	ctx := t.Context()
	var writes atomic.Int64
	f := follow(t, c, faultyTarget{target, func() bool { writes.Add(1); return false }}, time.Hour, time.Hour)
	f.catchUp(t)
	put(t, c, "key5", "the last change")
	f.catchUp(t)
	f.catchUp(t)
	before := writes.Load()
	for range 20 { // each takes a round, in which the lag falls
		f.catchUp(t)
	}
	if n := writes.Load() - before; n > 0 {
		t.Errorf("%d files were written while nothing changed", n)
	}

	until := time.Now().Truncate(time.Millisecond)
	p := must(Select(ctx, target, "", until))
	if !p.Time.Before(until) || !p.IsFollowed() {
		t.Fatalf("the backup reaches %v, and is followed: %t", p.Time, p.IsFollowed())
	}
	eventually(t, "the request is answered", func() bool {
		check(t, p.RequestTime(ctx, until))
		return must(Select(ctx, target, "", until)).Time.Equal(until)
	})
	expectCurrent(t, c, must(restorable(t, target, until)))

	f.catchUp(t)
	until = time.Now().Truncate(time.Millisecond)
	f.stop()
	if p := must(Select(ctx, target, "", time.Time{})); p.Time.Before(until) || p.IsFollowed() {
		t.Errorf("after a stop at %v the backup reaches %v, and is followed: %t", until, p.Time, p.IsFollowed())
	}
}

// What an idle Follower stores without being asked.
func TestCommitIsDue(t *testing.T) {
	stored := manifest{Summary: spanning(atMs(0), atMs(10)), IntervalMs: 2000}
	for _, c := range []struct {
		idle           time.Duration
		answered, want bool
	}{
		{idleCommitInterval - time.Second, true, false},
		{idleCommitInterval, true, true},
		{time.Second, false, true},
		{0, false, false},
	} {
		f := &Follower{target: directory(t.TempDir()), stored: stored}
		r := &recording{writer: &writer{ctx: t.Context()}, manifest: stored}
		r.manifest.Time = stored.Time.Add(c.idle)
		if got := must(f.commitIsDue(r, c.answered)); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func testNewBase(t *testing.T, c Cluster, target directory) {
	once := func() Summary {
		f := follow(t, c, target, time.Hour, time.Hour)
		f.catchUp(t)
		return f.stop()
	}
	once()
	for range 5 { // more than the history holds
		put(t, c, "large", strings.Repeat("x", 40<<10))
	}
	put(t, c, "large", "")
	second := once()
	expectWhole(t, c, target, 2)

	b := must(choose(t.Context(), target, second.ID, time.Time{}))
	check(t, target.Delete(t.Context(), path.Join(b.ID, b.manifest.Files[0].Name)))
	if third := once(); third.ID == second.ID {
		t.Error("a backup that has lost a file was extended")
	}
	expectCurrent(t, c, must(restorable(t, target, time.Time{})))
}

func testTargetOutage(t *testing.T, c Cluster, target directory) {
	var broken atomic.Bool
	f := follow(t, c, faultyTarget{target, broken.Load}, time.Hour, time.Hour)
	f.catchUp(t)
	broken.Store(true)
	began := time.Now()
	put(t, c, "key3", "during the outage")
	eventually(t, "the failure is counted", func() bool { return f.failures.Load() > 0 })
	eventually(t, "the lag shows the outage", func() bool { return time.Since(began) <= f.Lag() })
	broken.Store(false)
	f.catchUp(t)
	f.stop()
	expectWhole(t, c, target, 1)
}

func testRollOver(t *testing.T, c Cluster, target directory) {
	manual := must(Create(t.Context(), c, target, Options{}))
	f := follow(t, c, target, time.Millisecond, time.Hour)
	eventually(t, "there are three bases", func() bool { return f.bases.Load() >= 3 })
	f.stop()
	backups := slices.DeleteFunc(verified(t, target), func(b *Backup) bool { return !b.Follow })
	for i := range 2 {
		if backups[i].Time.Before(backups[i+1].From) {
			t.Errorf("nothing covers the time from %v to %v", backups[i].Time, backups[i+1].From)
		}
	}

	f = follow(t, c, target, time.Hour, time.Millisecond)
	eventually(t, "the old bases are pruned", func() bool { return len(must(target.List(t.Context(), ""))) == 2 })
	f.stop()
	expectWhole(t, c, target, 2)
	must(choose(t.Context(), target, manual.ID, time.Time{}))
}

func testTwoFollowers(t *testing.T, c Cluster, target directory) {
	first := follow(t, c, target, time.Hour, time.Hour)
	first.catchUp(t)
	second := follow(t, c, target, time.Hour, time.Hour)
	eventually(t, "one has given way", func() bool {
		put(t, c, "key4", time.Now().String())
		return first.bases.Load()+second.bases.Load() >= 2
	})
	first.catchUp(t)
	second.catchUp(t)
	for _, s := range []Summary{first.stop(), second.stop()} {
		expectCurrent(t, c, must(itemsOf(t, must(Select(t.Context(), target, s.ID, time.Time{})))))
	}
}
