package watch

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Heartbeat is how often a stream reports progress, and a hub checks that its replica has a leader. Clients rely on it.
const Heartbeat = time.Second

const (
	// leaderlessMax is how many heartbeats in a row a replica may have no leader before its streams end. That is
	// longer than an election. A partitioned replica would otherwise look like a shard without writes.
	leaderlessMax = 3
	// queueMax bounds the offsets queued for one watch. A slower watch catches up from the history later.
	queueMax = 256
	// After matching changes, a hub waits so that under load one message carries many. The delay is batchDelayEach for
	// each watch that was woken, within [batchDelayMin, batchDelayMax]. A change after an idle time is not delayed.
	batchDelayMin  = time.Millisecond
	batchDelayEach = 50 * time.Microsecond
	batchDelayMax  = 8 * time.Millisecond
	// sliceBytes is about how much of the history is matched while the hub is locked.
	sliceBytes = 64 << 10
)

// hub matches the changes of one replica against its watches. Its goroutine runs while it has streams. It looks up
// each change once for all current watches. The others catch up together, in passes over the history:
//
//	history ──────────────┬──────────────────────────┬───────────────► end
//	                      │ pass: catching up        │ cursor: current
//
// It queues only the offset of a change. The stream reads the change from the history when the watch has its turn.
type hub struct {
	shard   shard.ID
	changes raftfsm.Changes
	leader  func() shard.NodeID
	// wake holds a token when watches have joined, or a stream awaits a position.
	wake chan struct{}
	quit chan struct{}
	done chan struct{} // closed when run has returned
	// refs counts the streams that use the hub. Guarded by Hubs.mu.
	refs int
	// woken counts the watches that got changes since run last waited. Owned by run.
	woken int

	mu sync.Mutex
	// All changes before offset cursor, which are those up to position at, were matched against the current watches.
	cursor  uint64
	at      store.Position
	current index
	// pass is the cursor of the watches that are catching up; pass <= cursor.
	pass       uint64
	catchingUp index
	joining    []*watch
	streams    map[*Stream]struct{}
	// awaiting holds the streams to notify when at reaches their position.
	awaiting map[*Stream]store.Position
	// err is why the hub has ended; nil while it runs.
	err     error
	matched []*watch // scratch
}

func newHub(id shard.ID, changes raftfsm.Changes, leader func() shard.NodeID) *hub {
	h := &hub{shard: id, changes: changes, leader: leader,
		wake: make(chan struct{}, 1), quit: make(chan struct{}), done: make(chan struct{}),
		streams: make(map[*Stream]struct{}), awaiting: make(map[*Stream]store.Position)}
	h.cursor, h.at = changes.End()
	return h
}

// run is the hub's goroutine.
func (h *hub) run() {
	defer close(h.done)
	ticker := time.NewTicker(Heartbeat)
	defer ticker.Stop()
	leaderless := 0
	for {
		for more := true; more; {
			more = h.step()
			select {
			case <-h.quit:
				return
			default:
			}
		}
		stepped, delay := time.Now(), min(max(batchDelayMin, time.Duration(h.woken)*batchDelayEach), batchDelayMax)
		h.woken = 0
		select {
		case <-h.changes.Changed():
			if wait := delay - time.Since(stepped); wait > 0 {
				select {
				case <-time.After(wait):
				case <-h.wake: // a watch that lags gets only queueMax changes per step, so it must not wait
				case <-h.quit:
					return
				}
			}
		case <-h.wake:
		case <-ticker.C:
			if leaderless++; h.leader() != "" {
				leaderless = 0
			}
			if leaderless >= leaderlessMax {
				h.end(fmt.Errorf("%w: the replica has no leader", raftfsm.ErrNotConfirmed))
				return
			}
		case <-h.changes.Ended:
			for h.step() { // see Stream.finish
			}
			h.end(raftfsm.ErrStopped)
			return
		case <-h.quit:
			return
		}
	}
}

// end stops all streams, so that their clients continue on another replica.
func (h *hub) end(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err = reqerr.AtShard(h.shard, err)
	for s := range h.streams {
		s.finish(h.err)
	}
}

func (h *hub) ended() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err != nil
}

// attach registers a stream to be stopped when the hub ends.
func (h *hub) attach(s *Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.streams[s] = struct{}{}
	if h.err != nil {
		s.Stop(h.err)
	}
}

// detach removes a stream and its watches.
func (h *hub) detach(s *Stream, watches map[uint64]*watch) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range watches {
		h.removeLocked(w)
	}
	delete(h.streams, s)
	delete(h.awaiting, s)
}

// await notifies a stream once the changes up to a position are matched.
func (h *hub) await(s *Stream, at store.Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, attached := h.streams[s]; attached {
		h.awaiting[s] = at
		if h.notifyAwaitingLocked(); at.After(h.at) {
			signal(h.wake) // somebody waits, so the changes are not batched
		}
	}
}

func (h *hub) notifyAwaitingLocked() {
	for s, at := range h.awaiting {
		if !at.After(h.at) {
			delete(h.awaiting, s)
			s.reached()
		}
	}
}

// add starts a watch after its position. Errors: store.ErrCompacted.
func (h *hub) add(w *watch) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	from, err := h.changes.Seek(w.after)
	if err != nil {
		return err
	}
	if from >= h.cursor {
		w.state = current
		h.current.add(w)
		return nil
	}
	h.joinLocked(w, from)
	return nil
}

func (h *hub) joinLocked(w *watch, from uint64) {
	w.state, w.from = joining, from
	h.joining = append(h.joining, w)
	signal(h.wake)
}

func (h *hub) remove(w *watch) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.removeLocked(w)
}

func (h *hub) removeLocked(w *watch) {
	switch w.state {
	case current:
		h.current.remove(w)
	case catchingUp:
		h.catchingUp.remove(w)
	case joining:
		if i := slices.Index(h.joining, w); i >= 0 {
			h.joining = slices.Delete(h.joining, i, i+1)
		}
	}
	w.state, w.queue = gone, nil
}

// compact ends a watch whose next change the history has dropped, or is a marker that it cannot follow.
func (h *hub) compact(w *watch, why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if w.state != gone {
		h.removeLocked(w)
		w.stream.compacted(w, why)
	}
}

// compactLocked ends a watch that is in no index, and whose next change the history has dropped.
func (h *hub) compactLocked(w *watch) {
	w.state, w.queue = gone, nil
	w.stream.compacted(w, store.ErrCompacted)
}

// step matches one slice of new changes and one slice of the catch-up pass. It reports whether work is left.
func (h *hub) step() (more bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.current.count == 0 {
		h.cursor, h.at = h.changes.End()
	} else if next, err := h.matchLocked(&h.current, h.cursor); err != nil {
		h.skipDroppedLocked()
	} else {
		h.cursor = next
	}
	if h.catchingUp.count == 0 {
		h.beginPassLocked()
	}
	if h.catchingUp.count > 0 {
		h.continuePassLocked()
	}
	end, at := h.changes.End()
	if h.cursor == end {
		h.at = at // some versions change no key
	}
	h.notifyAwaitingLocked()
	return h.cursor < end || h.catchingUp.count > 0 || len(h.joining) > 0
}

// matchLocked queues a slice of changes, from an offset on, for the watches of an index. It returns the next offset.
func (h *hub) matchLocked(x *index, from uint64) (uint64, error) {
	inPass := x == &h.catchingUp
	return h.changes.Read(from, sliceBytes, func(offset uint64, c *store.Change) bool {
		if inPass && offset >= h.cursor {
			return false
		}
		if c.Kind == store.ChangeMarker {
			h.matched = x.matchMarker(MarkerOf(c), h.matched[:0])
		} else {
			h.matched = x.matchEvent(c, x.match(c.Key, h.matched[:0]))
		}
		reserved := shard.IsReserved(c.Key)
		for _, w := range h.matched {
			if !c.Position.After(w.after) || inPass && offset < w.from || reserved && !w.reserved {
				continue
			}
			if len(w.queue) == queueMax {
				x.remove(w)
				w.state, w.from = stalled, offset
				continue
			}
			w.queue = append(w.queue, offset)
			if len(w.queue) == 1 {
				h.woken++
				w.stream.schedule(w)
			}
		}
		if !inPass {
			h.at = c.Position
		}
		return true
	})
}

// skipDroppedLocked moves the cursor past changes that were dropped before they were matched, because a snapshot reset
// the history or writes outran the hub. Watches that needed them end.
func (h *hub) skipDroppedLocked() {
	base := h.changes.Base()
	if cursor, err := h.changes.Seek(h.at); err == nil {
		h.cursor = cursor
		return
	}
	h.cursor, h.at = h.changes.End()
	h.current.drain(func(w *watch) {
		if !base.After(w.after) { // it starts after all that was dropped
			if from, err := h.changes.Seek(w.after); err == nil {
				h.joinLocked(w, from)
				return
			}
		}
		h.compactLocked(w)
	})
}

// beginPassLocked starts a pass for the joining watches, at the lowest offset that one of them needs.
func (h *hub) beginPassLocked() {
	if len(h.joining) == 0 {
		return
	}
	joined := h.joining
	h.joining = nil
	h.pass = h.cursor
	for _, w := range joined {
		if _, err := h.changes.Read(w.from, 0, nil); err != nil {
			h.compactLocked(w)
			continue
		}
		h.pass = min(h.pass, w.from)
		w.state = catchingUp
		h.catchingUp.add(w)
	}
}

// continuePassLocked matches one slice. When the pass reaches the cursor, its watches become current.
func (h *hub) continuePassLocked() {
	if h.pass < h.cursor {
		next, err := h.matchLocked(&h.catchingUp, h.pass)
		if err != nil { // dropped meanwhile: the next pass finds out which watches needed it
			h.catchingUp.drain(func(w *watch) { h.joinLocked(w, max(w.from, h.pass)) })
			return
		}
		h.pass = next
	}
	if h.pass >= h.cursor {
		h.catchingUp.drain(func(w *watch) {
			w.state = current
			h.current.add(w)
		})
	}
}

// peek appends the first n offsets of a watch's queue, or all if it has fewer.
func (h *hub) peek(w *watch, n int, to []uint64) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append(to, w.queue[:min(n, len(w.queue))]...)
}

// drop removes the first n offsets from a watch's queue, and reports whether more are queued.
func (h *hub) drop(w *watch, n int) (more bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n < len(w.queue) {
		w.queue = slices.Delete(w.queue, 0, n)
		return true
	}
	w.queue = nil // most watches are idle, and should hold no memory
	if w.state == stalled {
		h.joinLocked(w, w.from)
	}
	return false
}

// progress returns the position up to which watches have no unsent change, and appends those that do to except.
func (h *hub) progress(watches []*watch, except []uint64) (store.Position, []uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range watches {
		if w.state != current || len(w.queue) > 0 {
			except = append(except, w.number)
		}
	}
	return h.at, except
}
