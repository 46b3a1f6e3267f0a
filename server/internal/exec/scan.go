package exec

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// SnapshotLifetime is how long a Snapshot may be read. A shard has few, and a stuck client must not keep one forever.
const SnapshotLifetime = time.Hour

// ErrSnapshotExpired ends a scan that has outlived its Snapshot.
var ErrSnapshotExpired = fmt.Errorf("the scan's snapshot has expired after %s", SnapshotLifetime)

// bulkFactor spreads the round trips of a page over more keys.
const bulkFactor = 4

// Scan selects keys of one shard.
type Scan struct {
	Shard shard.ID
	// A page covers exactly the slots that the shard has in the caller's map, or fails with shard.ErrStaleEpoch.
	// SlotsVersion is the shard's in that map. If it is nil, the node's map must agree with Route.Epoch on the slots.
	Route        Route
	SlotsVersion *uint64
	// Start and End select the keys in [Start, End). An empty End has no bound.
	Start, End []byte
	KeysOnly   bool
	// Bulk allows a page bulkFactor times as many items, though no more bytes, for a caller that reads them all.
	Bulk bool
	// Stored lists the items as the store holds them, for a backup: with reserved keys, and with the head of a
	// collection as its value. A Snapshot ignores it.
	Stored bool
	// Deferred leaves a Snapshot's moment open until Settle. Queries also makes it keep what Query and Keys read.
	Deferred, Queries bool

	Demand raftfsm.Demand
}

// Item is one key of a scan. Its slices are valid only during the call that it is passed to.
type Item struct {
	Key, Value []byte
	Version    store.Version
	TTL        time.Duration
	// Deadline is the end of TTL by the wall clock, in milliseconds since the Unix epoch; 0 if there is none.
	Deadline   int64
	Lease      string
	Collection Collection
}

// Page describes a page whose items were passed to a callback.
type Page struct {
	More bool
	// Next is the Start of the next page if More is set. A Snapshot keeps its own place instead.
	Next  []byte
	State State
}

// Scan passes one page of keys to yield, in order. The page has at most limit items, and may have fewer even if there
// are more; 0 leaves it to the node. An expired key is listed until the shard's logged time has passed its expiry.
// After an error the items must be discarded.
func (c *Call) Scan(ctx context.Context, q Scan, limit uint32, yield func(Item)) (Page, error) {
	to, view, err := c.openScan(ctx, &q)
	if err != nil {
		return Page{}, err
	}
	limits := c.cfg.Limits
	if q.Bulk {
		limits.ScanItemsMax = min(limits.ScanItemsMax, math.MaxInt/bulkFactor) * bulkFactor
	}
	p := newPager(&view, &q, yield)
	next, more := view.reader.Scan(q.Start, q.End, q.Stored, limits.pageItems(limit), p.visit)
	if p.err != nil {
		return Page{}, readError(to.shard, p.err)
	}
	return Page{More: more, Next: next, State: view.state(0)}, to.checkSlots(view.reader)
}

func (c *Call) openScan(ctx context.Context, q *Scan) (to target, view View, err error) {
	if len(q.End) == 0 {
		q.End = nil // the store's form of no bound
	}
	if q.Demand.Level == raftfsm.Lease { // a leader lease could run out in the middle of a page
		q.Demand.Level = raftfsm.Linearizable
	}
	if q.Demand.Level == raftfsm.Stale && q.SlotsVersion == nil && q.Route.Epoch > c.routes.Epoch() {
		// The caller may know of a move that neither this node nor its replica has heard of. The leader knows.
		q.Demand.MaxAge = time.Nanosecond
	}
	access := Access{Scope: ScopeRange, Key: q.Start, End: q.End}
	if q.Stored {
		access = Access{Scope: ScopeAll}
	}
	if to, err = c.prepare(&request{shard: q.Shard, route: q.Route, access: access}); err != nil {
		return to, view, err
	}
	if q.SlotsVersion != nil {
		to.slotsVersion = *q.SlotsVersion
	}
	if view, err = to.open(ctx, q.Demand); err != nil {
		return to, view, err
	}
	if err := view.reader.Meets(&q.Demand); err != nil {
		return to, view, readError(to.shard, err)
	}
	return to, view, to.checkSlots(view.reader) // so as not to read a page in vain
}

func (l *Limits) pageItems(asked uint32) int {
	if asked != 0 && int64(asked) < int64(l.ScanItemsMax) {
		return int(asked)
	}
	return l.ScanItemsMax
}

// pager turns what the store's scan finds into the items of one page.
type pager struct {
	view         *View
	scan         *Scan
	yield        func(Item)
	appendString func(dst []byte, p *store.PagedString) ([]byte, error)
	wallOffset   store.Time
	size         int
	err          error
}

func newPager(view *View, q *Scan, yield func(Item)) *pager {
	return &pager{view: view, scan: q, yield: yield, appendString: view.reader.AppendString,
		wallOffset: view.reader.WallOffset()}
}

// visit includes the item that reaches ScanBytesMax, so that a scan can pass a value of any size.
func (p *pager) visit(key, value []byte, m store.Meta) bool {
	if p.scan.Stored {
		m.Paged = nil // a head like any other
	}
	item := Item{Key: key, Value: value, Version: m.Version, Lease: m.Lease, Collection: p.view.limits.collectionOf(&m)}
	switch {
	case p.scan.KeysOnly, item.Collection.Type != "" && !p.scan.Stored:
		item.Value = nil
	case m.Paged != nil:
		if item.Value, p.err = p.appendString(nil, m.Paged); p.err != nil {
			return false
		}
	}
	if m.ExpiresAt != 0 {
		item.TTL, item.Deadline = p.view.reader.TTL(m), int64(m.ExpiresAt+p.wallOffset)
	}
	p.yield(item)
	p.size += len(key) + len(item.Value)
	return p.size < p.view.limits.ScanBytesMax
}

// Snapshot is a scan whose pages all show one point in time. That point was confirmed when the snapshot was opened, so
// later changes of leadership do not matter.
type Snapshot struct {
	call   *Call
	view   View
	frozen *store.RangeView
	scan   Scan
	state  State
	expiry *time.Timer
}

// OpenSnapshot starts a scan at one point in time. The caller must close it.
func (c *Call) OpenSnapshot(ctx context.Context, q Scan) (*Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Limits.RequestTimeout)
	defer cancel()
	if err := c.checkDeferred(&q); err != nil {
		return nil, err
	}
	to, view, err := c.openScan(ctx, &q)
	if err != nil {
		return nil, err
	}
	frozen, err := view.reader.Freeze(q.Start, q.End)
	if errors.Is(err, store.ErrTooManyViews) {
		return nil, &reqerr.LimitError{Limit: LimitScanViews, Max: store.RangeViewsMax}
	}
	if err != nil {
		return nil, err
	}
	if err := to.checkSlots(view.reader); err != nil {
		frozen.Close()
		return nil, err
	}
	s := &Snapshot{call: c, view: view, frozen: frozen, state: view.state(frozen.Version()),
		scan: Scan{KeysOnly: q.KeysOnly, Deferred: q.Deferred, Queries: q.Queries}}
	// The timer frees the snapshot even while the front end is blocked on a client that reads nothing.
	s.expiry = time.AfterFunc(SnapshotLifetime, frozen.Close)
	if q.Deferred {
		frozen.Defer(q.Queries)
		s.view.slotsVersion = to.slotsVersion
	}
	return s, nil
}

// Next passes the next page to yield, as Call.Scan does. Errors: ErrSnapshotExpired, store.ErrViewBroken.
func (s *Snapshot) Next(limit uint32, yield func(Item)) (Page, error) {
	limits := &s.call.cfg.Limits
	p := newPager(&s.view, &s.scan, yield)
	p.appendString = s.frozen.AppendString // it fails only if the scan does
	more, err := s.frozen.Scan(limits.pageItems(limit), p.visit)
	return Page{More: more, State: s.state}, snapshotError(err)
}

func snapshotError(err error) error {
	if errors.Is(err, store.ErrViewClosed) {
		return ErrSnapshotExpired
	}
	return err
}

// Broken is closed when the store has had to drop the snapshot.
func (s *Snapshot) Broken() <-chan struct{} { return s.frozen.Broken() }

// Close frees the snapshot.
func (s *Snapshot) Close() {
	s.expiry.Stop()
	s.frozen.Close()
}
