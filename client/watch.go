package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// ChangeKind says what a change did to its key.
type ChangeKind uint8

const (
	// ChangeSet is any write that leaves the key in place. The change has its new Value and TTL.
	ChangeSet ChangeKind = 1
	// ChangeDelete means that the key was deleted.
	ChangeDelete ChangeKind = 2
	// ChangeExpire means that an expired key was removed, which may be some time after it expired. If the key is
	// written first, there is only a ChangeSet without Previous.
	ChangeExpire ChangeKind = 3
)

// String returns "set", "delete" or "expire".
func (k ChangeKind) String() string {
	switch k {
	case ChangeSet:
		return "set"
	case ChangeDelete:
		return "delete"
	case ChangeExpire:
		return "expire"
	}
	return fmt.Sprintf("change %d", uint8(k))
}

// Change is one change of one key.
type Change struct {
	Kind  ChangeKind
	Key   []byte
	Value []byte // for ChangeSet
	// Version is the key's version after a set, or the shard's write counter at a delete or expiry. A key's changes
	// arrive in ascending order of it.
	Version uint64
	// Time is when the change was made, by the shard's clock, in whole milliseconds.
	Time time.Time
	// TTL is the key's time to live after a set, counted from Time. It is 0 if the key has none or is attached to a
	// lease.
	TTL time.Duration
	// Previous is the key before the change; nil if it did not exist. Its Value is set only with [WithPrevious], and
	// its TTL never.
	Previous *Value
}

// CompactedError ends a watch that needs changes which the cluster no longer keeps. It matches [ErrCompacted].
type CompactedError struct {
	// Restart is a position after the gap. To recover, start a watch from it and then read the keys' current values.
	// That watch may fail the same way for a shard that this one had not heard from, with a later Restart.
	Restart Token
}

func (e *CompactedError) Error() string {
	return "compacted: the watch needs changes that the cluster no longer keeps"
}

// Is makes errors.Is(err, ErrCompacted) true.
func (e *CompactedError) Is(target error) bool { return target == ErrCompacted }

// WatchOption configures [Client.Watch].
type WatchOption func(*watchOptions)

type watchOptions struct {
	from     *Token
	previous bool
	buffer   int
}

// From resumes after the token of an earlier watch of the same keys. A token from another cluster is refused with
// [ErrWrongCluster]. One that is ahead of a shard ends the watch with [ErrInvalid].
func From(t Token) WatchOption { return func(o *watchOptions) { o.from = &t } }

// WithPrevious includes each key's previous value in its change.
func WithPrevious() WatchOption { return func(o *watchOptions) { o.previous = true } }

// DefaultWatchBuffer is the default of [Buffer], in bytes.
const DefaultWatchBuffer = 256 << 10

// Buffer limits the bytes of changes that wait in this process for [Watch.Next]. It must be positive. It is divided
// among the shards, each of which may exceed its share by one change. Further changes wait in the nodes' histories.
func Buffer(bytes int) WatchOption { return func(o *watchOptions) { o.buffer = bytes } }

// Watch is a stream of changes, created by [Client.Watch]. The caller must close it. Next and Changes are for one
// goroutine at a time; Token and Close may be called from any.
type Watch struct {
	c        *Client
	keys     KeyRange
	previous bool
	window   int64 // bytes, of each part
	parts    []*watchPart
	// arrived holds a token when there is something for Next.
	arrived chan struct{}

	mu sync.Mutex
	// queue holds the changes that Next has not returned, in order of arrival. The windows bound it.
	queue []arrival
	// err is what Next returns when the queue is empty; nil: it waits.
	err error
}

// watchPart is a watch's part in one shard.
type watchPart struct {
	watch  *Watch
	shard  shard.ID
	number uint64 // tells it from all others of the client
	// sink is given what arrives in the place of Next, with the position behind it; nil: there is none. A nil change is none up to there. It is called with
	// watch.mu held, and needs no values.
	sink func(c *ostrakapb.Change, at position)
	// create is the number of the create by which the feed's stream was told of it; 0: it was not. Guarded by the feed's mu.
	create uint64

	// Guarded by watch.mu.
	feed *watchFeed
	// received is behind all that has arrived, delivered behind all that Next has returned, and what needed not be.
	received, delivered position
	waiting             int   // changes in watch.queue
	held                int64 // bytes that the node believes to be here: in the queue, or not given back
	owed                int64 // the latter; < 0: so much has to be read before any is given back
	// restart is where to begin again, if the part turns out to be compacted: zero, unless a replica has said so and none has served
	// it since.
	restart position
}

type arrival struct {
	part   *watchPart
	change *ostrakapb.Change
	bytes  int64
}

// Watch streams the changes to the keys in a range, such as [Key], [Prefix] or [All]. It delivers every change made
// after it returns and none acknowledged before it was called; with [From], every change after the token. Each change
// is delivered exactly once, in order per key. The watch survives node failures and leader changes, however long they
// take.
//
// Unread changes wait in this process up to [Buffer], and then in the nodes' histories. If those no longer reach back
// far enough, the watch ends with a [*CompactedError]. Watches never block writes.
//
// To mirror a range, start the watch and then [Client.Scan] it. Skip changes whose version is not above the scanned
// one.
//
// ctx, or the client's timeout, limits this call and not the watch. Errors: [ErrInvalid], [ErrWrongCluster],
// [ErrUnavailable], and [ErrUnsupported] if the nodes keep no history.
func (c *Client) Watch(ctx context.Context, keys KeyRange, opts ...WatchOption) (*Watch, error) {
	o := watchOptions{buffer: DefaultWatchBuffer}
	for _, opt := range opts {
		opt(&o)
	}
	w, err := c.newWatch(ctx, keys, &o)
	if err != nil {
		return nil, err
	}
	if err := w.begin(); err != nil {
		return nil, err
	}
	return w, nil
}

// newWatch makes a watch that has its place, and is not fed yet.
func (c *Client) newWatch(ctx context.Context, keys KeyRange, o *watchOptions) (*Watch, error) {
	if err := c.checkWatch(keys, o); err != nil {
		return nil, err
	}
	w := &Watch{c: c, keys: keys.clone(), previous: o.previous, arrived: make(chan struct{}, 1)}
	rt := c.routes.Load()
	for _, id := range shardsOf(rt.m, keys) {
		w.parts = append(w.parts, &watchPart{watch: w, shard: id, number: c.watching.number.Add(1)})
	}
	w.window = max(int64(o.buffer/len(w.parts)), 1)
	if err := w.place(ctx, rt, o.from); err != nil {
		return nil, err
	}
	return w, nil
}

// begin has the parts fed.
func (w *Watch) begin() error {
	for _, p := range w.parts {
		if !w.c.watching.follow(w.c, p) {
			w.Close()
			return ErrClosed
		}
	}
	return nil
}

func (c *Client) checkWatch(keys KeyRange, o *watchOptions) error {
	if o.buffer < 1 {
		return &InvalidError{Field: "buffer", Message: "must be positive"}
	}
	if len(keys.End) > 0 && bytes.Compare(keys.Start, keys.End) >= 0 {
		return &InvalidError{Field: "range", Message: "the end must be after the start"}
	}
	// The end of the range of one key is a byte longer than that.
	if most := c.routes.Load().keyBytesMax; most > 0 {
		if got := int64(max(len(keys.Start), len(keys.End)-1)); got > most {
			return &LimitError{Limit: "key_bytes_max", Max: most, Got: got}
		}
	}
	return nil
}

// place gives every part its position: a token's, or that of now.
func (w *Watch) place(ctx context.Context, rt *routes, from *Token) error {
	if from != nil {
		positions, err := from.read(clusterMark(w.c.ClusterID()))
		if err != nil {
			return err
		}
		for id := range positions {
			if rt.shards[id] == nil {
				return &InvalidError{Field: "token", Message: fmt.Sprintf("it names shard %d, which does not exist", id)}
			}
		}
		for _, p := range w.parts {
			p.received = positions[p.shard] // the very beginning, for one that it does not name: it is held, or not
			p.delivered = p.received
		}
		return nil
	}
	ctx, cancel := w.c.cfg.bounded(ctx)
	defer cancel()
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(pagesAtOnce)
	for _, p := range w.parts {
		asking.Go(func() error {
			o := w.c.newPositionCall("watch", p.shard, nil)
			if err := o.do(ctx, o); err != nil {
				return err
			}
			p.received = positionOf(o.response.GetPosition())
			p.delivered = p.received
			return nil
		})
	}
	return asking.Wait()
}

// positionCall is the sender that asks a shard's leader for its latest position.
type positionCall struct {
	singleCall
	shard    shard.ID
	used     [][]byte // keys recently read from the near cache
	response *ostrakapb.PositionResponse
}

func (c *Client) newPositionCall(name string, id shard.ID, used [][]byte) *positionCall {
	p := &positionCall{shard: id, used: used}
	p.c, p.name = c, name
	return p
}

func (p *positionCall) locate(rt *routes, _ *request) (*shardRoute, error) {
	if sr := rt.shards[p.shard]; sr != nil {
		return sr, nil
	}
	return nil, fmt.Errorf("%w: shard %d no longer exists", ErrUnavailable, p.shard)
}

func (p *positionCall) send(ctx context.Context, _ []*request) {
	req := &ostrakapb.PositionRequest{Epoch: p.epoch(), Shard: uint32(p.shard), UsedKeys: p.used}
	p.req.attempted(p.rpc(ctx, 0, func(ctx context.Context) (err error) {
		p.response, err = p.req.node.kv.Position(ctx, req)
		return err
	}))
}

// Next waits for the next change. If ctx has ended it returns ctx's error, even if changes are buffered, and the watch
// stays usable. Other errors end the watch: [*CompactedError], [ErrWrongCluster], [ErrInvalid] for a token that is
// ahead of a shard, [ErrLimit] if a node has too many watches, [ErrUnsupported], [ErrClosed].
func (w *Watch) Next(ctx context.Context) (Change, error) {
	if err := ctx.Err(); err != nil {
		return Change{}, err
	}
	for {
		change, found, err := w.pop()
		if found || err != nil {
			return change, err
		}
		select {
		case <-w.arrived:
		case <-ctx.Done():
			return Change{}, ctx.Err()
		case <-w.c.ctx.Done():
			return Change{}, ErrClosed
		}
	}
}

// Changes iterates over the results of [Watch.Next]. An error is yielded with a zero Change and ends the iteration.
func (w *Watch) Changes(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for {
			change, err := w.Next(ctx)
			if !yield(change, err) || err != nil {
				return
			}
		}
	}
}

// pop takes the first change out of the queue.
func (w *Watch) pop() (change Change, found bool, err error) {
	w.mu.Lock()
	if len(w.queue) == 0 {
		defer w.mu.Unlock()
		return Change{}, false, w.err
	}
	first := w.queue[0]
	w.queue[0] = arrival{}
	w.queue = w.queue[1:]
	p := first.part
	p.delivered = positionOf(first.change.GetPosition())
	if p.waiting--; p.waiting == 0 && p.received.after(p.delivered) {
		p.delivered = p.received // what lies between is not this watch's
	}
	p.owed += first.bytes
	roomy, feed := p.roomyLocked(), p.feed
	w.mu.Unlock()
	if roomy && feed != nil {
		feed.lend(p)
	}
	return changeOf(first.change), true, nil
}

// roomyLocked reports whether so much room has become free that the node should hear of it.
func (p *watchPart) roomyLocked() bool { return p.owed > (p.watch.window-1)/2 }

// giveBack returns the room that has become free, of which the node is being told.
func (p *watchPart) giveBack() (bytes int64) {
	p.watch.mu.Lock()
	defer p.watch.mu.Unlock()
	bytes = max(p.owed, 0)
	p.owed -= bytes
	p.held -= bytes
	return bytes
}

func changeOf(m *ostrakapb.Change) Change {
	c := Change{Kind: ChangeKind(m.GetKind()), Key: m.GetKey(), Value: m.GetValue(), Version: m.GetPosition().GetVersion(),
		Time: time.UnixMilli(m.GetTimeMs()), TTL: fromMillis(m.GetTtlMs())}
	if m.GetExisted() {
		c.Previous = &Value{Value: m.GetPrevious(), Version: m.GetPreviousVersion()}
	}
	return c
}

// Token returns the position after the last change that Next returned. It also advances while the watched keys are
// idle, so save it periodically and not only after changes.
func (w *Watch) Token() Token {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.tokenLocked()
}

func (w *Watch) tokenLocked() Token {
	positions := make(map[shard.ID]position, len(w.parts))
	for _, p := range w.parts {
		positions[p.shard] = p.delivered
	}
	return newToken(clusterMark(w.c.ClusterID()), positions)
}

// Close ends the watch and drops buffered changes. Next then returns [ErrClosed]. Close is idempotent.
func (w *Watch) Close() error {
	w.mu.Lock()
	w.queue, w.err = nil, ErrClosed // at once, or what arrives between would be yielded without what came before it
	w.mu.Unlock()
	w.fail(ErrClosed)
	return nil
}

// fail ends the watch with an error, once what has arrived is read.
func (w *Watch) fail(err error) {
	w.mu.Lock()
	if w.err == nil || errors.Is(err, ErrClosed) {
		w.err = err
	}
	w.mu.Unlock()
	for _, p := range w.parts {
		w.c.watching.unfollow(p)
	}
	signal(w.arrived)
}

// ended reports whether the watch yields nothing more than what has arrived.
func (w *Watch) ended() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err != nil
}

// compacted ends the watch for a part that no replica has the changes for.
func (w *Watch) compacted(p *watchPart) {
	w.mu.Lock()
	positions := make(map[shard.ID]position, len(w.parts))
	for _, other := range w.parts {
		// All that has arrived is read before the error is. Others that a replica has refused will hardly do better.
		positions[other.shard] = other.received
		if other == p || other.restart.after(other.received) {
			positions[other.shard] = other.restart
		}
	}
	if w.err == nil {
		w.err = &CompactedError{Restart: newToken(clusterMark(w.c.ClusterID()), positions)}
	}
	err := w.err
	w.mu.Unlock()
	w.fail(err)
}

// changeOverhead is what a change takes of a window beside its key and values. It is part of the protocol.
const changeOverhead = 64

// arrive takes changes in. Those that have come before, from another node, are left out. roomy: as in roomyLocked.
func (p *watchPart) arrive(changes []*ostrakapb.Change) (roomy bool) {
	w := p.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range changes {
		size := int64(len(c.GetKey()) + len(c.GetValue()) + len(c.GetPrevious()) + changeOverhead)
		p.held += size
		at := positionOf(c.GetPosition())
		if w.err != nil || !at.after(p.received) {
			p.owed += size
			continue
		}
		p.received, p.restart = at, position{}
		if p.sink != nil {
			p.sink(c, at)
			p.delivered = at
			p.owed += size
			continue
		}
		p.waiting++
		w.queue = append(w.queue, arrival{p, c, size})
	}
	signal(w.arrived)
	return p.roomyLocked()
}

// pass notes that there is nothing for the part up to a position.
func (p *watchPart) pass(at position) {
	w := p.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil || !at.after(p.received) {
		return
	}
	p.received, p.restart = at, position{}
	if p.waiting == 0 {
		p.delivered = at
	}
	if p.sink != nil {
		p.sink(nil, at)
	}
}

// hasten asks the node to say when it has told of everything up to a position, and not only with the next beat.
func (p *watchPart) hasten(at position) {
	p.watch.mu.Lock()
	feed := p.feed
	p.watch.mu.Unlock()
	if feed != nil {
		feed.hasten(at)
	}
}

// request is the part as a node is asked for it.
func (p *watchPart) request() *ostrakapb.WatchCreate {
	w := p.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	p.held -= p.owed // the node begins to count anew
	p.owed = 0
	if over := p.held - w.window; over > 0 { // a change larger than the window waits, and no credit can say so
		p.held, p.owed = w.window, -over
	}
	return &ostrakapb.WatchCreate{Watch: p.number, Start: w.keys.Start, End: w.keys.End, Behind: p.received.message(), Previous: w.previous,
		Credit: w.window - p.held, WithoutValues: p.sink != nil}
}
