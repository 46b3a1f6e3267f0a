package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/shard"
)

// NearCacheAge is how old a state the near cache may answer to a stale read that sets no bound.
const NearCacheAge = 2 * time.Second

// nearRest is how long a cluster that keeps no history, or has too many watches, is spared the question.
const nearRest = 10 * time.Second

// WithNearCache keeps values that were read in this process, so that stale reads of them cost no round trip: about a microsecond
// instead of a hundred or more. It is for keys that are read much more often than written, such as settings, and holds those of one range: give
// the option again for another.
//
// It answers [Client.Get] and [Client.MultiGet] with [Stale] or [StaleWithin], and no other read: linearizable ones and those [ByLease] always
// ask the cluster. An answer from here keeps every promise that one of a replica does:
//
//   - It is no older than [StaleWithin] allows, or than [NearCacheAge]; [State.Age] says how old. That is shown, never guessed: a watch takes out
//     what was changed, and the shard's leader has said since when there was nothing more. Where that can't be shown, because the watch was
//     cut off, or the shard has no leader, a replica is asked as without the option.
//   - It sees all that [AtLeast] names, and is no older than what this client has itself written to the key and had acknowledged. That is true
//     of answers from here only: a replica that is asked instead may be behind, unless the read says AtLeast.
//
// Keys that were not found are not kept. One with a TTL or a lease is kept for as long as the read's bound allows since it was fetched. Values are
// copied: they are the caller's.
//
// size bounds the bytes of keys and values, with about what it takes to hold them; each shard has its part of it, and what was not read for the
// longest time makes room. There are 8 KiB more for each shard. The client hears of every write to the range, with the key but without the value: each
// costs the cluster and this process some microseconds, so choose a range that is written to seldom, not [All] of a busy cluster.
//
// Keys that are read here alone count as used nevertheless, where the cluster evicts what is not ([EvictLRU]): the client tells each shard's leader once in a
// second which they were, 1,024 at most. Of more than that, some may be evicted like keys that nobody reads.
//
// [WithMetrics] counts the reads that were answered from here, and those that were not.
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

// nearCache holds what was read of one range. What it holds lives as long as the watch that keeps it true: when that ends, because changes were lost,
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
	read = nearRead{shard: cache.shard(cache.c.ShardOf(key)), began: time.Now()}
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

// run is the cache's goroutine.
func (n *nearCache) run() {
	for attempts := 1; n.c.ctx.Err() == nil; attempts++ {
		began := time.Now()
		err := n.follow()
		if time.Since(began) > time.Minute {
			attempts = 1
		}
		n.c.cfg.logger.Debug("the near cache begins anew", "error", err)
		pause := backOff(attempts)
		if errors.Is(err, ErrUnsupported) || errors.Is(err, ErrLimit) {
			pause = nearRest
		}
		if !sleep(n.c.ctx, pause) {
			return
		}
	}
}

// follow keeps the cache true by a watch, and returns what ended that.
func (n *nearCache) follow() error {
	w, err := n.c.newWatch(n.c.ctx, n.keys, &watchOptions{buffer: DefaultWatchBuffer})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(n.c.ctx)
	var provers sync.WaitGroup
	defer provers.Wait()
	defer cancel()
	shards := make(map[shard.ID]*nearShard, len(w.parts))
	for _, p := range w.parts {
		s := newNearShard(p, n.bytes/int64(len(w.parts)))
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
