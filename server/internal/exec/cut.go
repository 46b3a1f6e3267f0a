package exec

import (
	"context"
	"fmt"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// CutsLevel is the format level from which a cluster takes cuts.
const CutsLevel = redis.ModesLevel

// Cut returns the versions that all shards had at one moment during the call. route must name the shard of slot 0.
func (c *Call) Cut(ctx context.Context, route Route) (raftfsm.Cut, error) {
	to, err := c.prepare(&request{shard: route.Shard, route: route, access: Access{Scope: ScopeShard}})
	if err == nil {
		err = c.requireLevel(CutsLevel)
	}
	if err != nil {
		return nil, err
	}
	cut, err := to.replica.Cut(ctx)
	if err != nil {
		return nil, readError(to.shard, err)
	}
	return cut, nil
}

func (c *Call) checkDeferred(q *Scan) error {
	switch {
	case q.Queries && !q.Deferred:
		return reqerr.Field("queries", "needs deferred")
	case !q.Deferred:
		return nil
	case q.Demand.Level == raftfsm.Stale:
		return reqerr.Field("deferred", "cannot be combined with a stale read")
	}
	return c.requireLevel(CutsLevel)
}

// Deferred reports whether the snapshot needs Settle before it can be read.
func (s *Snapshot) Deferred() bool { return s.scan.Deferred }

// Settle gives a deferred snapshot its moment: the shard's version at a cut that was taken after it was opened, or the
// present if that is nil. Errors: as Next.
func (s *Snapshot) Settle(cut *store.Version) error {
	if err := s.frozen.Settle(cut); err != nil {
		return snapshotError(err)
	}
	if err := s.view.reader.CheckSlots(s.view.slotsVersion); err != nil {
		return fmt.Errorf("%w: slots have moved since it was opened", store.ErrViewBroken)
	}
	s.scan.Deferred, s.state = false, s.view.state(s.frozen.Version())
	return nil
}

var errNoQueries = reqerr.Field("query", "the snapshot was not opened for queries, or has not been settled")

// Query runs a redis.Program that reads given keys, and returns its replies. key is any key of its first slot.
func (s *Snapshot) Query(key, program []byte) ([]byte, error) {
	if !s.scan.Queries || s.scan.Deferred {
		return nil, errNoQueries
	}
	r := request{access: Access{Key: key}, query: true, program: program}
	if err := s.call.check(&r); err != nil {
		return nil, err
	}
	if r.coversShard {
		return nil, reqerr.Field("program", "a snapshot does not run commands about all keys")
	}
	limits := &s.call.cfg.Limits
	o := rediseval.Query(s.frozen.Store(), &rediseval.Request{View: s.frozen, Slot: shard.SlotOf(key), Program: program,
		Rights: r.rights, ValueBytesMax: limits.Sizes.ValueBytesMax,
		ReplyBytesMax: min(limits.BatchBytesMax, replyBytesMax),
		Offset:        s.view.reader.WallOffset(), Locks: rediseval.IgnoreLocks}, 0, nil)
	if o.Status != store.StatusOK {
		return nil, store.ErrOpInvalid
	}
	return o.Replies, snapshotError(s.frozen.Err())
}

// Keys passes a page of the keys of a Redis database above 0 to yield, from a key on. Page.Next is the next page's.
func (s *Snapshot) Keys(database uint32, from []byte, yield func(Item)) (Page, error) {
	switch {
	case !s.scan.Queries || s.scan.Deferred:
		return Page{}, errNoQueries
	case database == 0 || database >= shard.Databases:
		return Page{}, reqerr.Field("database", fmt.Sprintf("must be from 1 to %d", shard.Databases-1))
	}
	if err := s.call.authorize(&request{access: Access{Scope: ScopeAll}}); err != nil {
		return Page{}, err
	}
	limits, db := &s.call.cfg.Limits, int(database)
	prefix := len(shard.StoredKey(db, nil))
	visit := newPager(&s.view, &Scan{KeysOnly: true}, yield).visit
	next, more, err := s.frozen.ScanReserved(shard.StoredKey(db, from),
		append(shard.Reserved(shard.KindDatabase), byte(db+1)), limits.ScanItemsMax,
		func(key, _ []byte, m store.Meta) bool { return visit(key[prefix:], nil, m) })
	if more {
		next = next[prefix:]
	}
	return Page{More: more, Next: next}, snapshotError(err)
}
