package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/shard"
)

// NearCacheAge is the maximum staleness of a value that the near cache returns.
const NearCacheAge = 2 * time.Second

// nearRest is how long a cluster that keeps no history, or has too many watches, is spared the question.
const nearRest = 10 * time.Second

// WithNearCache caches the values of a key range in this process, so that stale reads of them need no round trip. It
// suits keys that are read much more often than written, such as settings. Repeat the option for more ranges.
//
// The cache serves only [Client.Get] and [Client.MultiGet] with [Stale] or [StaleWithin]. A hit has these guarantees:
//
//   - It is no staler than [StaleWithin] or [NearCacheAge] allow; [State.Age] gives the bound. A watch invalidates
//     changed keys, and the shard's leader confirms that the watch is current. Without that proof the read goes to a
//     replica.
//   - It satisfies [AtLeast], and includes this client's acknowledged writes to the key. A miss goes to a replica,
//     which may be behind unless the read uses AtLeast.
//
// The cache starts empty again whenever slots move between the shards that it watches. It holds nothing unless the
// user may read the whole range.
//
// Missing keys are not cached. A key with a TTL or lease is served only as long after it was fetched as the read's
// staleness bound allows. Returned values are copies.
//
// size is the limit in bytes for keys, values and overhead. It is divided among the shards, each with LRU eviction and
// 8 KiB of fixed overhead. The client is notified of every write in the range, without the value, so choose a range
// with few writes rather than [All] of a busy cluster.
//
// With [EvictLRU], the client reports up to 1,024 keys per shard and second that were read from the cache, so that the
// cluster counts them as used.
func WithNearCache(size int, keys KeyRange) Option {
	keys = keys.clone()
	return func(c *config) { c.near = append(c.near, nearConfig{int64(size), keys}) }
}

type nearConfig struct {
	bytes int64
	keys  KeyRange
}

// nearCaches are a client's. Their goroutines end with the client's context.
type nearCaches struct {
	all     []*nearCache
	running sync.WaitGroup
}

// nearCache holds what was read of one range. What it holds lives as long as the watch that keeps it true: when that ends, because changes were lost or slots moved,
// another begins with nothing.
//
//	stale read ─► get ─► there, and proven to be new enough ──────► answer
//	               └──► else a replica's answer ─► put ─► entries
//	watch ─► take: changed keys leave, reached moves on               │
//	prover (a goroutine for each shard, while there are reads) ─► the leader: where do changes stand? ─► proven, once reached is there
type nearCache struct {
	c *Client
	nearConfig
	// shards is nil while there is no watch.
	shards atomic.Pointer[map[shard.ID]*nearShard]
}

// start makes the caches that were asked for. Errors: ErrInvalid, ErrLimit for a range that can't be watched.
func (n *nearCaches) start(c *Client) error {
	for _, cfg := range c.cfg.near {
		if err := c.checkWatch(cfg.keys, &watchOptions{buffer: DefaultWatchBuffer}); err != nil {
			return err
		}
	}
	for _, cfg := range c.cfg.near {
		cache := &nearCache{c: c, nearConfig: cfg}
		n.all = append(n.all, cache)
		n.running.Go(cache.run)
	}
	return nil
}

// nearRead is a stale read that has to be answered by a replica, and whose answer may be kept; the zero value: may not.
type nearRead struct {
	shard *nearShard
	began time.Time
}

// get answers a read, if a cache may and can; else the nearRead is for the answer.
func (n *nearCaches) get(ctx context.Context, o *readOptions, key []byte, d *demand) (read nearRead, v Value, ok bool) {
	if len(n.all) == 0 || !o.stale() {
		return nearRead{}, Value{}, false
	}
	cache := n.of(key)
	if cache == nil {
		return nearRead{}, Value{}, false
	}
	read = nearRead{shard: cache.serving(key), began: time.Now()}
	if read.shard != nil {
		v, ok = read.shard.get(cache.c, key, d, read.began)
	}
	cache.c.telemetry.near(ctx, ok)
	return read, v, ok
}

// put keeps the answer.
func (r *nearRead) put(key []byte, v *Value) {
	if r.shard != nil {
		r.shard.put(key, v, r.began)
	}
}

// wrote is told of every acknowledged write of this client, with the version that operation.version gives.
func (n *nearCaches) wrote(id shard.ID, key []byte, version uint64) {
	if cache := n.of(key); cache != nil {
		if s := cache.shard(id); s != nil {
			s.wrote(key, version)
		}
	}
}

// wroteAny is told of an acknowledged write that may have changed any key of a shard.
func (n *nearCaches) wroteAny(id shard.ID) {
	for _, cache := range n.all {
		if s := cache.shard(id); s != nil {
			s.wrote(nil, 0)
		}
	}
}

// of returns the cache for a key; nil: there is none.
func (n *nearCaches) of(key []byte) *nearCache {
	for _, cache := range n.all {
		if cache.keys.contains(key) {
			return cache
		}
	}
	return nil
}

// shard returns the cache's part of a shard; nil: there is none, or no watch at the moment.
func (n *nearCache) shard(id shard.ID) *nearShard {
	if shards := n.shards.Load(); shards != nil {
		return (*shards)[id]
	}
	return nil
}

// serving returns the part that may answer a read of a key; nil: there is none.
//
// A part ends at its shard's next marker, but the client's map may have that move first. The key may then have been
// written in another shard, even by this client, and be back already.
func (n *nearCache) serving(key []byte) *nearShard {
	m := n.c.routes.Load().m
	if s := n.shard(m.ShardOf(shard.SlotOf(key))); s != nil && s.part.current(m) {
		return s
	}
	return nil
}

// run is the cache's goroutine.
func (n *nearCache) run() {
	for attempts := 1; n.c.ctx.Err() == nil; attempts++ {
		began := time.Now()
		err := n.follow()
		if time.Since(began) > time.Minute || errors.Is(err, errSlotsMoved) {
			attempts = 1
		}
		n.c.cfg.logger.Debug("near cache reset", "error", err)
		pause := backOff(attempts)
		if errors.Is(err, ErrUnsupported) || errors.Is(err, ErrLimit) {
			pause = nearRest
		}
		if isAccessError(err) {
			n.c.cfg.logger.Warn("the near cache is off, because its range cannot be watched", "error", err)
			pause = nearRest
		}
		if !sleep(n.c.ctx, pause) {
			return
		}
	}
}

// follow keeps the cache true by a watch, and returns what ended that.
func (n *nearCache) follow() error {
	w, err := n.c.newWatch(n.c.ctx, n.keys, &watchOptions{buffer: DefaultWatchBuffer, withoutValues: true})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(n.c.ctx)
	var provers sync.WaitGroup
	defer provers.Wait()
	defer cancel()
	w.sinks = true
	m := n.c.routes.Load().m
	parts := slices.DeleteFunc(slices.Collect(maps.Values(w.parts)), func(p *watchPart) bool { return m.SlotsOf(p.shard) == 0 })
	shards := make(map[shard.ID]*nearShard, len(parts))
	for _, p := range parts {
		s := newNearShard(p, n.bytes/int64(len(parts)))
		p.sink = s.take
		shards[p.shard] = s
		provers.Go(func() { s.prove(ctx, n.c) })
	}
	if err := w.begin(); err != nil {
		return err
	}
	defer w.Close()
	n.shards.Store(&shards)
	defer n.shards.Store(nil)
	for _, s := range shards {
		s.wrote(nil, 0) // there may have been writes of which nobody could be told
	}
	_, err = w.Next(ctx) // the sinks take all changes, so it returns when the watch ends
	return err
}
