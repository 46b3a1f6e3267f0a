package workload

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

// watching follows the keys with a prefix all run long. A change comes once; those of a key come in order, each with the change before it as its previous
// state; and every acknowledged unique write is told of. A watch that the nodes could not serve any more, since they were restarted or it was too slow,
// begins anew where it is told to. Nothing else than what lies between there and where it had come, shard by shard, may be missing.
type watching struct {
	prefix string

	mu sync.Mutex
	// versions are the newest seen of each key; seen counts the changes of unique keys.
	versions map[string]uint64
	seen     map[string]int
	// gaps begin with what was there before the watch began.
	gaps    []gap
	anew    int
	changes int64
}

// gap is the versions of a shard in (after, to].
type gap struct {
	shard     uint32
	after, to uint64
}

func (g gap) has(version uint64) bool { return g.after < version && version <= g.to }

const uniquePrefix = "unique-"

// watched are the prefixes that are followed.
var watched = []string{uniquePrefix, "set-"}

func newWatching(prefix string) *watching {
	return &watching{prefix: prefix, versions: make(map[string]uint64), seen: make(map[string]int)}
}

// run follows the prefix until ctx ends.
func (w *watching) run(ctx context.Context, l *Load, c *client.Client) {
	var from []client.WatchOption
	for ctx.Err() == nil {
		begun, cancel := context.WithTimeout(ctx, l.timeout())
		watch, err := c.Watch(begun, client.Prefix([]byte(w.prefix)), from...)
		cancel()
		if err != nil {
			pauseFor(ctx, 50*time.Millisecond)
			continue
		}
		if from == nil {
			w.skip(l, "", watch.Token())
		}
		err = w.follow(ctx, l, watch)
		token := watch.Token()
		watch.Close()
		var compacted *client.CompactedError
		switch {
		case errors.As(err, &compacted) && !l.cfg.Faultless:
			w.skip(l, token, compacted.Restart)
			token = compacted.Restart
		case ctx.Err() == nil:
			l.report("a watch of %q failed: %v", w.prefix, err)
			return
		}
		from = []client.WatchOption{client.From(token)}
	}
}

func (w *watching) follow(ctx context.Context, l *Load, watch *client.Watch) error {
	for {
		change, err := watch.Next(ctx)
		if err != nil {
			return err
		}
		w.note(&change, l.report)
	}
}

func (w *watching) note(change *client.Change, report func(string, ...any)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.changes++
	key := string(change.Key)
	last, known := w.versions[key]
	switch {
	case known && change.Version <= last:
		report("a watch delivered version %d of %s after version %d", change.Version, key, last)
	case known && (change.Previous == nil || change.Previous.Version != last && !w.skipped(change.Previous.Version)):
		report("a watch delivered version %d of %s, whose predecessor is %+v, after version %d", change.Version, key, change.Previous, last)
	}
	w.versions[key] = change.Version
	if strings.HasPrefix(key, uniquePrefix) {
		w.seen[key]++
	}
}

// skip notes what lies between two places, which the watch is not told of.
func (w *watching) skip(l *Load, from, to client.Token) {
	after, err := versionsOf(from)
	until, err2 := versionsOf(to)
	if err = errors.Join(err, err2); err != nil {
		l.report("%v", err)
		return
	}
	w.gapped(after, until)
}

func (w *watching) gapped(after, until map[uint32]uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(after) > 0 {
		w.anew++
	}
	for shard, to := range until {
		if to > after[shard] {
			w.gaps = append(w.gaps, gap{shard, after[shard], to})
		}
	}
}

func (w *watching) excused(shard uint32, version uint64) bool {
	return slices.ContainsFunc(w.gaps, func(g gap) bool { return g.shard == shard && g.has(version) })
}

// skipped is excused for a version whose shard is not known: its key may have moved.
func (w *watching) skipped(version uint64) bool {
	return slices.ContainsFunc(w.gaps, func(g gap) bool { return g.has(version) })
}

// missing counts the acknowledged unique writes that were not told of, and names one.
func (w *watching) missing(u *uniques) (count int, one string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, written := range u.acknowledged {
		if w.seen[key] == 0 && !w.excused(written.shard, written.version) {
			count++
			one = key
		}
	}
	return count, one
}

// check waits until the watch has told of every unique write, if they are what it follows, and says how many changes it has told of, and how often it has
// begun anew.
func (w *watching) check(ctx context.Context, l *Load) (changes int64, anew int) {
	for w.prefix == uniquePrefix {
		count, one := w.missing(&l.uniques)
		if count == 0 {
			break
		}
		if ctx.Err() != nil {
			l.report("a watch missed %d acknowledged writes, %s among them: %+v", count, one, l.uniques.acknowledged[one])
			break
		}
		pauseFor(ctx, 50*time.Millisecond)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, n := range w.seen {
		if n > 1 {
			l.report("a watch delivered %s, which was written once, %d times", key, n)
			break
		}
	}
	return w.changes, w.anew
}
