package store

import (
	"errors"
	"math"
	"runtime"
	"sort"
	"sync/atomic"
)

// ErrCompacted: the history does not reach back that far.
var ErrCompacted = errors.New("store: the requested changes have been compacted")

// History is the latest changes of a store, for those who follow it. It has three parts, each within the same limit,
// so that large values never push out keys or smaller values:
//
//	records  all about each change but its values, and those too if they are short
//	values   longer values and previous values, and patches
//	large    the values that the store keeps on the Go heap. They never change, so they are not copied
//
// The store's writer stages a change before the store changes, and publishes it once all of a log entry is applied.
// A change is never left out because it is large: a part exceeds its limit rather than drop its latest change.
//
// Readers and the writer never wait for each other, so a reader can fall behind and get ErrCompacted. The exception is
// the one follower, which is called before anything is dropped; see Follow.
//
// Publish and Reset belong to the writer. All other methods may be called from any goroutine.
type History struct {
	bytesMax        int
	records, values *ring
	large           largeValues
	// changed holds a token while there are changes that nobody was told of.
	changed  chan struct{}
	follower atomic.Pointer[func(until uint64)]
	// store is the one whose changes these are.
	store atomic.Pointer[Store]

	// end is how far the history is published, and front how far it may be read; end <= front.
	end, front atomic.Pointer[Point]

	// The writer's own.
	last  Position // of the latest change staged, or behind a later version without any
	loans []loan
	patch []byte // scratch
}

// Point is a place between two changes of a History.
type Point struct {
	// Offset is that of the next change. Offsets only grow, and mean nothing outside of one History.
	Offset uint64
	// Position is that of the change before, or behind a later version which changed nothing.
	Position Position
}

// loan is room for records beyond the limit. One log entry can change more keys than the history holds. With loans it
// pushes out little, and a reader that starts or reconnects at that moment still finds all of it.
type loan struct {
	bytes int
	until Time
}

const (
	// loanMillis is how long a loan lasts, which is longer than an election.
	loanMillis = 10_000
	// The records of an entry get loans beyond 1/loanFrom of the limit, while they hold less than loanFactor times it.
	loanFrom   = 4
	loanFactor = 32
)

// NewHistory returns an empty history behind position 0. bytesMax, at least 16 KiB, is the limit of each part.
func NewHistory(bytesMax int) *History {
	h := &History{bytesMax: max(bytesMax, ringChunksMin*chunkBytesMin), changed: make(chan struct{}, 1)}
	h.records, h.values = newRing(h.bytesMax, h.dropping), newRing(h.bytesMax, h.dropping)
	h.Reset(Position{})
	return h
}

// Reset drops everything: the history goes on behind at.
func (h *History) Reset(at Position) {
	h.records.reset(at)
	h.values.reset(at)
	h.large.reset(at)
	h.last = at
	h.show()
}

// staged returns the point after the latest change.
func (h *History) staged() Point { return Point{h.records.written, h.last} }

// stage adds a change. A value longer than itemBytesMax is kept as it is, and must never be modified. patchable
// allows a patch of the previous value.
func (h *History) stage(c *Change, patchable bool) {
	if len(c.Value)+len(c.Previous) > inlineBytesMax && c.Kind != ChangeMarker {
		h.stageValues(c, patchable)
	}
	size := c.recordBytes()
	if !h.records.fits(size) {
		h.borrow(max(size, h.records.chunkBytes), c.Time)
	}
	c.encode(h.records.alloc(size, h.staged()))
	h.last = c.Position
}

// pass notes a version that changed nothing.
func (h *History) pass(at Position) { h.last = at }

// borrow takes a loan for another chunk of records, if the entry that is being applied is large.
func (h *History) borrow(bytes int, now Time) {
	entryBytes := h.records.written - h.end.Load().Offset
	if entryBytes > uint64(h.bytesMax/loanFrom) && h.records.bytesMax/loanFactor < h.bytesMax {
		h.loans = append(h.loans, loan{bytes, now + loanMillis})
		h.records.bytesMax += bytes
	}
}

// repay ends the loans that are due.
func (h *History) repay(now Time) {
	if len(h.loans) == 0 || h.loans[0].until > now {
		return
	}
	for ; len(h.loans) > 0 && h.loans[0].until <= now; h.loans = h.loans[1:] {
		h.records.bytesMax -= h.loans[0].bytes
	}
	h.records.shrink(h.staged())
}

// Follow sets the function that the writer calls before it drops anything of the changes before an offset; nil: none.
// Reset does not call it. It should read those that it has not read yet, and must not block. They may be of an entry
// that is still being applied, and the front is moved past them.
func (h *History) Follow(catchUp func(until uint64)) {
	if catchUp == nil {
		h.follower.Store(nil)
		return
	}
	h.follower.Store(&catchUp)
}

func (h *History) dropping(until Point) {
	if until.Offset > h.front.Load().Offset {
		h.front.Store(new(until))
	}
	if catchUp := h.follower.Load(); catchUp != nil {
		(*catchUp)(until.Offset)
	}
}

// Publish shows what was staged.
func (h *History) Publish() {
	if *h.end.Load() != h.staged() {
		h.show()
	}
}

func (h *History) show() {
	end := h.staged()
	h.front.Store(&end)
	h.end.Store(&end)
	select {
	case h.changed <- struct{}{}:
	default: // whoever takes the token that is there sees this too
	}
}

// Changed has a token whenever something was published, or the history was reset, since the last one was taken. There
// can be one taker only.
func (h *History) Changed() <-chan struct{} { return h.changed }

// End returns the point up to which changes are published.
func (h *History) End() (uint64, Position) {
	end := h.end.Load()
	return end.Offset, end.Position
}

// Front returns the point up to which ReadKeys reads. It is the end, unless one entry has overflowed the history.
func (h *History) Front() Point { return *h.front.Load() }

// Base returns the position behind which the history has all changes with their values.
func (h *History) Base() Position {
	base := h.large.base()
	for _, r := range [...]*ring{h.records, h.values} {
		if at := r.shown.Load().base; at.After(base) {
			base = at
		}
	}
	return base
}

// Limit returns the limit of each part, in bytes.
func (h *History) Limit() int { return h.bytesMax }

// Bytes returns the memory that the history takes.
func (h *History) Bytes() int { return h.records.bytes() + h.values.bytes() + h.large.size() }

// Seek returns the offset of the first change behind a position; if there is none yet, that of the next.
// Errors: ErrCompacted, if the position is before Base.
func (h *History) Seek(behind Position) (uint64, error) {
	if h.Base().After(behind) {
		return 0, ErrCompacted
	}
	return h.SeekKeys(behind)
}

// SeekKeys is Seek for ReadKeys, which needs only the records.
func (h *History) SeekKeys(behind Position) (uint64, error) {
	front := h.Front() // before the chunks, which may hold more
	shown := h.records.shown.Load()
	switch {
	case shown.base.After(behind):
		return 0, ErrCompacted
	case !front.Position.After(behind) || len(shown.chunks) == 0:
		return max(front.Offset, shown.from), nil
	}
	// The last chunk that begins with a change up to the position, or with the one right behind it.
	i := sort.Search(len(shown.chunks), func(i int) bool { return shown.chunks[i].before.Position.After(behind) }) - 1
	return h.ReadKeys(shown.chunks[max(i, 0)].start, math.MaxInt, func(_ uint64, c *Change) bool {
		return !c.Position.After(behind)
	})
}

// Read calls fn for the published changes from an offset on, up to the end of a chunk, as long as fn returns true and
// their records come to less than bytesMax. It returns the offset of the first one that fn was not called for or did
// not want. The change and its slices are valid during the call only.
// Errors: ErrCompacted, before fn was called at all.
func (h *History) Read(from uint64, bytesMax int, fn func(offset uint64, c *Change) bool) (next uint64, err error) {
	var dropped error
	next, err = h.read(from, h.end.Load().Offset, bytesMax, func(offset uint64, c *Change) bool {
		if c.values.place != valuesInline {
			if *c, dropped = h.Clone(c, PartValue|PartPrevious); dropped != nil {
				return false
			}
		}
		return fn(offset, c)
	})
	if dropped != nil && next == from {
		return 0, dropped
	}
	return next, err
}

// ReadKeys is Read up to the front, for a reader that needs the values of few changes, and gets those from Clone. Only
// a marker always has its Value.
func (h *History) ReadKeys(from uint64, bytesMax int, fn func(offset uint64, c *Change) bool) (uint64, error) {
	return h.read(from, h.Front().Offset, bytesMax, fn)
}

func (h *History) read(from, until uint64, bytesMax int, fn func(offset uint64, c *Change) bool) (uint64, error) {
	shown := h.records.shown.Load()
	i := shown.find(from)
	switch {
	case from < shown.from:
		return 0, ErrCompacted
	case from >= until || i < 0:
		return from, nil
	}
	c := &shown.chunks[i]
	if i+1 < len(shown.chunks) {
		until = min(until, shown.chunks[i+1].start)
	}
	if !c.pin() {
		return 0, ErrCompacted
	}
	defer runtime.KeepAlive(h)
	defer c.unpin()
	var change Change
	for from < until && bytesMax > 0 {
		size := change.decode(c.bytes[from-c.start:])
		if !fn(from, &change) {
			break
		}
		from += uint64(size)
		bytesMax -= size
	}
	return from, nil
}
