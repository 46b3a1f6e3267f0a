package watch

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A backlog may be large for a moment: one transaction can write hundreds of megabytes. A watch is too slow if
//
//   - its backlog has been above 1/lagShare of the node's limit for lagBeats heartbeats, and has not shrunk; or
//   - all backlogs together exceed the limit, and it is among those that have held the most for the longest; or
//   - it would slow down writes: the history's writer is matching a change for more than crowdWatches watches, and this
//     one has more than crowdChanges unsent.
const (
	lagShare     = 16
	lagBeats     = 10
	crowdWatches = 256
	crowdChanges = 256

	// queuedOverhead is about the memory of a queuedChange without its bytes, and pointerBytes that of its place in one
	// backlog.
	queuedOverhead = 224
	pointerBytes   = 12
)

// ErrTooSlow ends a watch whose client does not keep up with the changes that it has asked for.
var ErrTooSlow error = tooSlowError{}

// tooSlowError is a store.ErrCompacted, which is how clients know to start over.
type tooSlowError struct{}

func (tooSlowError) Error() string { return "the watcher was too slow" }
func (tooSlowError) Unwrap() error { return store.ErrCompacted }

// backlog is the changes that wait to be sent to one watch.
type backlog struct {
	changes []*queuedChange
	// bytes is their size, also of those that other watches share.
	bytes int64
	// beats counts the heartbeats since the backlog was empty.
	beats int64
	// lagging counts the heartbeats since it was found too large, at which time it had laggedBytes.
	lagging     int
	laggedBytes int64
}

// queuedChange is a change as some watches have asked for it. Change is immutable.
type queuedChange struct {
	store.Change
	// backlogs counts those that hold it. Guarded by hub.mu.
	backlogs int
}

// size is about what the change adds to a message.
func (q *queuedChange) size() int {
	return len(q.Key) + len(q.Value) + len(q.Previous) + len(q.Lease) + changeOverhead
}

// cost is the credit that the change takes.
func (q *queuedChange) cost() int64 {
	if q.Kind == store.ChangeMarker {
		return changeOverhead
	}
	return int64(q.size() - len(q.Lease))
}

func (q *queuedChange) memory() int64 { return int64(q.size() - changeOverhead + queuedOverhead) }

// form is how a watch is sent a change: as some store.Parts of it, and perhaps as its keyspace event.
type form uint8

const (
	formEvent = form(store.PartPatch) << 1
	forms     = formEvent << 1
)

func (w *watch) formOf(c *store.Change) form {
	switch {
	case c.Kind == store.ChangeMarker:
		return form(store.PartValue)
	case w.events && shard.KindOf(c.Key) != shard.KindEvent:
		return formEvent | form(w.parts&store.PartValue)
	case c.Typed && c.Type != store.TypeString && !w.stored:
		return form(w.parts &^ store.PartValue)
	}
	return form(w.parts)
}

// needsWhole reports whether a change has heads of paged strings that the watch must get as values. Those are put
// together only when they are sent, so they cost neither the writer nor the backlog.
func (w *watch) needsWhole(q *queuedChange) bool { return !w.stored && q.HasPagedString() }

// copyOf takes a change out of the history. Errors: store.ErrCompacted.
func (h *hub) copyOf(c *store.Change, f form) (_ *queuedChange, err error) {
	q := new(queuedChange)
	if f&formEvent == 0 {
		q.Change, err = h.changes.Clone(c, store.Parts(f))
	} else if q.Change = *impliedEvent(c); store.Parts(f)&store.PartValue == 0 {
		q.Value = nil
	}
	return q, err
}

// queueLocked adds a change to the backlogs of watches. Those that want the same form of it share one copy.
func (h *hub) queueLocked(c *store.Change, watches []*watch, byWriter bool) {
	var copies [forms]*queuedChange
	var memory int64
	for _, w := range watches {
		b, f := &w.backlog, w.formOf(c)
		if byWriter && len(watches) > crowdWatches && len(b.changes) > crowdChanges {
			h.tooSlowLocked(w, "so many watches of these keys were behind that they delayed writes")
			continue
		}
		q := copies[f]
		if q == nil {
			var err error
			if q, err = h.copyOf(c, f); err != nil { // only in a catch-up pass
				h.compactLocked(w, err)
				continue
			}
			copies[f], memory = q, memory+q.memory()
		}
		q.backlogs++
		memory += pointerBytes
		b.changes, b.bytes = append(b.changes, q), b.bytes+int64(q.size())
		if len(b.changes) == 1 {
			h.woken.Add(1)
			w.stream.schedule(w)
		}
	}
	h.hubs.backlogBytes.Add(memory)
}

// take appends a watch's next changes: at most turnChanges, and one more than fit into bytes. It reports whether more
// are waiting.
func (h *hub) take(w *watch, bytes int64, to []*queuedChange) (_ []*queuedChange, more bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b, n := &w.backlog, 0
	for ; n < min(len(b.changes), turnChanges) && (n == 0 || bytes > 0); n++ {
		if bytes -= b.changes[n].cost(); w.needsWhole(b.changes[n]) {
			bytes = 0 // its size is not known yet
		}
		b.bytes -= int64(b.changes[n].size())
	}
	to = append(to, b.changes[:n]...)
	h.releaseLocked(b.changes[:n])
	if b.changes = b.changes[n:]; len(b.changes) == 0 {
		*b = backlog{} // most watches are idle, and should hold no memory
	}
	return to, len(b.changes) > 0
}

// releaseLocked clears a part of a backlog.
func (h *hub) releaseLocked(changes []*queuedChange) {
	memory := int64(len(changes) * pointerBytes)
	for _, q := range changes {
		if q.backlogs--; q.backlogs == 0 {
			memory += q.memory()
		}
	}
	clear(changes)
	h.hubs.backlogBytes.Add(-memory)
}

// behindLocked returns the watches that have a backlog.
func (h *hub) behindLocked() (behind []*watch) {
	add := func(w *watch) {
		if len(w.backlog.changes) > 0 {
			behind = append(behind, w)
		}
	}
	h.current.each(add)
	h.catchingUp.each(add)
	for _, w := range h.joining {
		add(w)
	}
	return behind
}

// checkBacklogs ends the watches that stay far behind. It is called at each heartbeat.
func (h *hub) checkBacklogs() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range h.behindLocked() {
		b := &w.backlog
		b.beats++
		switch {
		case b.bytes <= int64(h.hubs.limits.BacklogBytes/lagShare):
			b.lagging = 0
		case b.lagging == 0, b.lagging == lagBeats && b.bytes < b.laggedBytes:
			b.lagging, b.laggedBytes = 1, b.bytes
		case b.lagging < lagBeats:
			b.lagging++
		default:
			h.tooSlowLocked(w, fmt.Sprint("it has not caught up in ", lagBeats*Heartbeat))
		}
	}
}

func (h *hub) tooSlowLocked(w *watch, why string) {
	if w.state != gone {
		h.hubs.tooSlow.Add(1)
		h.compactLocked(w, fmt.Errorf("%w: %d bytes of changes were waiting for it, and %s; "+
			"read faster, watch fewer keys or no values, or raise the node's --watch-backlog-bytes",
			ErrTooSlow, w.backlog.bytes, why))
	}
}

func (hs *Hubs) started(h *hub) {
	hs.runningMu.Lock()
	defer hs.runningMu.Unlock()
	hs.running[h] = struct{}{}
}

func (hs *Hubs) stopped(h *hub) {
	hs.runningMu.Lock()
	defer hs.runningMu.Unlock()
	delete(hs.running, h)
}

// shed ends the slowest watches if the backlogs exceed the node's limit. The caller holds no hub's lock.
func (hs *Hubs) shed() {
	limit := int64(hs.limits.BacklogBytes)
	if hs.backlogBytes.Load() <= limit {
		return
	}
	hs.runningMu.Lock()
	defer hs.runningMu.Unlock()
	type candidate struct {
		*watch
		// weight spares both a burst that has just come, and a few changes that have waited for long.
		weight int64
	}
	var all []candidate
	for h := range hs.running {
		h.mu.Lock()
		for _, w := range h.behindLocked() {
			all = append(all, candidate{w, w.backlog.bytes * (w.backlog.beats + 1)})
		}
		h.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(b.weight, a.weight), cmp.Compare(a.serial, b.serial))
	})
	for _, c := range all {
		if hs.backlogBytes.Load() <= limit-limit/lagShare { // so that the next change does not start this again
			return
		}
		h := c.stream.hub
		h.mu.Lock()
		h.tooSlowLocked(c.watch, "the node had no memory left for backlogs")
		h.mu.Unlock()
	}
}
