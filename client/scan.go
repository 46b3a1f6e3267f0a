package client

import (
	"bytes"
	"container/heap"
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// pageSizeDefault is the number of items of one shard fetched at once.
	pageSizeDefault = 256
	// pagesAtOnce bounds the first pages fetched side by side; the later ones are fetched one by one, as the
	// merge needs them.
	pagesAtOnce = 8
)

// Item is a key returned by [Client.Scan].
type Item struct {
	Key []byte
	// Value is nil with KeysOnly, and for a collection. A string that Redis commands have grown above the value limit
	// appears as a collection of the Type "string", with its Length in bytes.
	Value []byte
	// Type is "list", "set", "zset", "hash" or "stream" for a collection, and Length the number of its members. Both
	// are zero for a key with a value.
	Type    string
	Length  int64
	Version uint64
	// TTL is the time to live that was left when the page was read; 0 means no expiry.
	TTL time.Duration
	// Lease is the key of the lease that the item is attached to; nil if none.
	Lease []byte
	// State identifies the state of the shard that was read.
	State
}

// KeyRange is the keys in [Start, End), in byte order. An empty End means no upper bound.
type KeyRange struct{ Start, End []byte }

// All is the range of all keys.
func All() KeyRange { return KeyRange{} }

// Prefix is the range of the keys that begin with p.
func Prefix(p []byte) KeyRange {
	end := bytes.Clone(p)
	for len(end) > 0 {
		if last := len(end) - 1; end[last] < 0xff {
			end[last]++
			break
		}
		end = end[:len(end)-1] // no key after …ff of the same length: carry
	}
	return KeyRange{Start: p, End: end}
}

// ScanOption configures [Client.Scan]. Every [ReadOption] is one.
type ScanOption interface {
	scan(*scanOptions)
}

type scanOptions struct {
	read     readOptions
	limit    int // 0: none
	pageSize int
	after    []byte // nil: from the range's start
	keysOnly bool
	// consistent: see Consistent.
	consistent bool
	// snapshot: see KeepSnapshot.
	snapshot *Snapshot
}

type scanOption func(*scanOptions)

func (o scanOption) scan(s *scanOptions) { o(s) }

// Limit ends a scan after n items. 0 or less means no limit.
func Limit(n int) ScanOption { return scanOption(func(o *scanOptions) { o.limit = max(n, 0) }) }

// PageSize sets the most items that are fetched from a shard at once. A scan holds one page per shard in memory. It
// must be positive. Default: 256.
func PageSize(n int) ScanOption { return scanOption(func(o *scanOptions) { o.pageSize = n }) }

// KeysOnly omits the values.
func KeysOnly() ScanOption { return scanOption(func(o *scanOptions) { o.keysOnly = true }) }

// After starts the scan after a key. To resume a scan, pass the last key it returned.
func After(key []byte) ScanOption {
	return scanOption(func(o *scanOptions) { o.after = append([]byte{}, key...) })
}

// Scan iterates over the keys of a range in byte order, merged across shards. Each page is read at its own point in
// time, so the scan is not a snapshot unless it is [Consistent]. A key that exists throughout is returned exactly once,
// even if the shard map changes.
//
// The client's timeout limits each page, and ctx the whole scan. An error is yielded with a zero Item and ends the
// iteration. Errors: [ErrUnavailable], [ErrInvalid]; [ErrTooOld] with [OrFail] or [AtLeast]; [ErrScanLost], [ErrLimit]
// and [ErrUnsupported] with Consistent.
func (c *Client) Scan(ctx context.Context, keys KeyRange, opts ...ScanOption) iter.Seq2[Item, error] {
	keys = keys.clone()
	o := scanOptions{pageSize: pageSizeDefault}
	for _, opt := range opts {
		opt.scan(&o)
	}
	return func(yield func(Item, error) bool) {
		if err := checkRange("page size", o.pageSize, 1, math.MaxInt); err != nil {
			yield(Item{}, err)
			return
		}
		demand, err := c.demandOf(&o.read)
		if err != nil {
			yield(Item{}, err)
			return
		}
		s := &scan{c: c, options: o, next: keys.Start, end: keys.End, left: o.limit, demand: demand,
			slot: slotOfAll(keys), byShard: make(map[shard.ID]*head)}
		if o.after != nil {
			if behind := successor(o.after); bytes.Compare(behind, s.next) > 0 {
				s.next = behind
			}
		}
		if err := s.merge(ctx, yield); err != nil {
			yield(Item{}, err)
		}
	}
}

// slotOfAll is the slot of a range in which all keys begin with the same {tag}, so that one shard has them; -1: there may be others.
func slotOfAll(keys KeyRange) int {
	open := bytes.IndexByte(keys.Start, '{')
	if open < 0 || bytes.IndexByte(keys.Start[open:], '}') < 2 || !bytes.Equal(keys.End, Prefix(keys.Start).End) {
		return -1
	}
	return int(shard.SlotOf(keys.Start))
}

// successor is the lowest key above key.
func successor(key []byte) []byte { return append(bytes.Clone(key), 0) }

// errSlotsChanged says that a head's shard has other slots in the newest map.
var errSlotsChanged = errors.New("the shard's slots changed during the scan")

// scan is one running Scan.
type scan struct {
	c       *Client
	options scanOptions
	// All keys below next have been yielded; those in [next, end) are left.
	next, end []byte
	// left counts down from the limit, where there is one.
	left int
	// byShard has a head for each shard that has slots of the scan, all by one map: each slot is in exactly one.
	byShard map[shard.ID]*head
	demand  *demand
	// slot is that of all keys; -1: they are of many.
	slot int
	// deferred means that the views are opened first, and then settled on a moment; see openDeferred.
	deferred bool
}

// merge yields the items in order. It is a k-way merge: the heap holds the shards that have more, the one with the
// lowest key on top.
func (s *scan) merge(ctx context.Context, yield func(Item, error) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	if snapshot := s.options.snapshot; snapshot != nil {
		snapshot.Close()
		*snapshot = Snapshot{scan: s, cancel: cancel}
	} else {
		defer cancel() // which ends the views, if there are any
	}
	heads, err := s.openHeads(ctx)
	for err == nil && heads.Len() > 0 {
		top := heads[0]
		item := top.pop()
		s.next = successor(item.Key)
		if !yield(item, nil) {
			return nil
		}
		if s.options.limit > 0 {
			if s.left--; s.left == 0 {
				return nil
			}
		}
		switch err = s.fill(ctx, top); {
		case errors.Is(err, errSlotsChanged):
			heads, err = s.openHeads(ctx)
		case len(top.page) == 0:
			heap.Pop(&heads)
		default:
			heap.Fix(&heads, 0)
		}
	}
	return err
}

// openHeads makes sure that every shard of the newest map has a head with items or at its end, and returns the heap of
// those with items.
//
// A page covers exactly the slots of its head, so it stays valid whatever moves later. Only the heads of shards whose
// slots have changed begin again, after the last key that was yielded. So a move costs a scan two pages.
func (s *scan) openHeads(lasting context.Context) (heads, error) {
	err := errSlotsChanged
	for errors.Is(err, errSlotsChanged) {
		s.assignHeads(lasting, s.c.routes.Load())
		if s.deferred = s.needsDeferring(lasting); s.deferred {
			err = s.openDeferred(lasting)
		} else {
			err = s.eachHead(lasting, s.fill)
		}
	}
	if err != nil {
		return nil, err
	}
	var open heads
	for _, h := range s.byShard {
		if len(h.page) > 0 {
			open = append(open, h)
		}
	}
	heap.Init(&open)
	return open, nil
}

// eachHead calls do for a few heads at a time. Only errSlotsChanged lets the others go on.
func (s *scan) eachHead(ctx context.Context, do func(context.Context, *head) error) error {
	var changed atomic.Bool
	doing, ctx := errgroup.WithContext(ctx)
	doing.SetLimit(pagesAtOnce)
	for _, h := range s.byShard {
		doing.Go(func() error {
			err := do(ctx, h)
			if errors.Is(err, errSlotsChanged) { // the other pages are still worth having
				changed.Store(true)
				return nil
			}
			return err
		})
	}
	if err := doing.Wait(); err != nil || !changed.Load() {
		return err
	}
	return errSlotsChanged
}

// assignHeads divides the scan's slots among heads as a map does. It keeps the heads whose slots are unchanged.
func (s *scan) assignHeads(lasting context.Context, rt *routes) {
	for id, h := range s.byShard {
		if h.route(rt) == nil {
			h.view.close()
			delete(s.byShard, id)
		}
	}
	for id, sr := range rt.shards {
		if s.byShard[id] != nil || len(sr.ranges) == 0 || s.slot >= 0 && sr != rt.of(shard.Slot(s.slot)) {
			continue
		}
		h := &head{shard: id, ranges: sr.ranges, more: true}
		if s.options.consistent {
			h.view = &scanView{lasting: lasting}
		}
		s.byShard[id] = h
	}
}

// fill fetches pages of one shard until it holds an item or the shard has no more.
func (s *scan) fill(ctx context.Context, h *head) error {
	for len(h.page) == 0 && h.more {
		resp, err := s.page(ctx, h)
		if err != nil {
			return err
		}
		h.page, h.cursor = resp.GetItems(), resp.GetCursor()
		h.state = s.c.stateOf(h.shard, resp.GetSeenVersion(), resp.GetSeenIndex(), resp.GetAgeUs())
		h.more = len(h.cursor) > 0 || resp.GetMore()
	}
	return nil
}

func (s *scan) page(ctx context.Context, h *head) (*ostrakapb.ScanResponse, error) {
	size := min(s.options.pageSize, math.MaxInt32) // an upper bound, which nodes lower further
	if s.options.limit > 0 {
		size = min(size, s.left)
	}
	if h.view.begun() {
		return h.view.next(ctx, s.c.cfg.timeout, &ostrakapb.ScanRequest{Limit: uint32(size), CutVersion: h.view.cut})
	}
	p := &pageCall{head: h, request: &ostrakapb.ScanRequest{
		Header:   new(ostrakapb.Header),
		Shard:    uint32(h.shard),
		Start:    s.next,
		End:      s.end,
		Limit:    uint32(size),
		Level:    s.options.read.level,
		Cursor:   h.cursor,
		KeysOnly: s.options.keysOnly,
		Deferred: s.deferred,
		Queries:  s.deferred && s.options.snapshot != nil,
	}}
	p.c, p.demand = s.c, s.demand
	p.kind = kind{name: "scan", stale: s.options.read.stale(), strict: s.options.read.strict}
	if err := p.do(ctx, p); err != nil {
		h.view.close() // its first page may have been rejected
		return nil, err
	}
	return p.response, nil
}

// pageCall is the sender that fetches one page of one shard.
type pageCall struct {
	singleCall
	head     *head
	request  *ostrakapb.ScanRequest
	response *ostrakapb.ScanResponse
}

func (p *pageCall) locate(rt *routes, _ *request) (*shardRoute, error) {
	if sr := p.head.route(rt); sr != nil {
		return sr, nil
	}
	return nil, errSlotsChanged
}

func (p *pageCall) send(ctx context.Context, _ []*request) {
	r, req := &p.req, p.request
	p.identify(req.Header)
	req.SlotsVersion = new(r.route.slotsVersion)
	p.fillRead(readFields{&req.Level, &req.AtLeastVersion, &req.AtLeastIndex, &req.MaxAgeUs}, r)
	f := p.rpc(ctx, 0, func(ctx context.Context) (err error) {
		if view := p.head.view; view != nil {
			p.response, err = view.begin(ctx, r.node, req)
			return err
		}
		p.response, err = r.node.kv.Scan(ctx, req)
		return err
	})
	if f == nil && r.anyReplica {
		f = p.demand.check(p.response, p.routes, r.route.id)
	}
	r.attempted(f)
}

// head is one shard's part of a merge: what it holds of its current page.
type head struct {
	shard shard.ID
	// ranges are the slots that its pages cover.
	ranges []shard.Range
	page   []*ostrakapb.Item
	state  State // that the page shows
	cursor []byte
	// more: the shard has items behind the page.
	more bool
	view *scanView // of a consistent scan
}

// route returns nil if the head's shard has other slots by these routes.
func (h *head) route(rt *routes) *shardRoute {
	if sr := rt.shards[h.shard]; sr != nil && slices.Equal(sr.ranges, h.ranges) {
		return sr
	}
	return nil
}

func (h *head) pop() Item {
	first := h.page[0]
	h.page[0] = nil // let the value go, the page may live long
	h.page = h.page[1:]
	return Item{Key: first.GetKey(), Value: first.GetValue(), Type: first.GetType(), Length: first.GetLength(),
		Version: first.GetVersion(), TTL: fromMillis(first.GetTtlMs()), Lease: first.GetLease(), State: h.state}
}

// heads is a heap.Interface, the lowest key first. None of them is empty.
type heads []*head

func (h heads) Len() int { return len(h) }
func (h heads) Less(i, j int) bool {
	return bytes.Compare(h[i].page[0].GetKey(), h[j].page[0].GetKey()) < 0
}
func (h heads) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *heads) Push(x any)   { *h = append(*h, x.(*head)) }
func (h *heads) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	*h = (*h)[:last]
	return x
}
