package client

import (
	"context"
	"fmt"
	"math"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// ReadOption sets the consistency of Get, TTL, MultiGet or Scan.
type ReadOption interface {
	ScanOption
	read(*readOptions)
}

type readOptions struct {
	level ostrakapb.ReadLevel
	// within: maxAge was given.
	within bool
	maxAge time.Duration
	seen   ReadToken
	strict bool
	// replyBytesMax lowers the limit of a query's replies.
	replyBytesMax uint32
}

func (o *readOptions) stale() bool { return o.level == ostrakapb.ReadLevel_READ_LEVEL_STALE }

// plainRead is never written to.
var plainRead readOptions

func newReadOptions(opts []ReadOption) *readOptions {
	if len(opts) == 0 {
		return &plainRead
	}
	o := new(readOptions)
	for _, opt := range opts {
		opt.read(o)
	}
	return o
}

type readOption func(*readOptions)

func (f readOption) read(o *readOptions) { f(o) }
func (f readOption) scan(o *scanOptions) { f(&o.read) }

// ByLease lets a leader that holds a leader lease answer without contacting its followers. The read is linearizable as
// long as the nodes' clocks run at nearly the same rate. It needs nodes started with --lease-reads; otherwise, and for
// scans, the read is an ordinary linearizable one.
func ByLease() ReadOption {
	return readOption(func(o *readOptions) { o.level = ostrakapb.ReadLevel_READ_LEVEL_LEASE })
}

// Stale reads from any replica. That is cheaper, spreads the load and works without a leader, but the read may miss
// acknowledged writes.
func Stale() ReadOption {
	return readOption(func(o *readOptions) { o.level = ostrakapb.ReadLevel_READ_LEVEL_STALE })
}

// StaleWithin is [Stale] with a bound of at least 1 µs: the read sees every write acknowledged more than maxAge before
// it began. If the replica cannot prove that from what its leader told it, the client asks the leader.
func StaleWithin(maxAge time.Duration) ReadOption {
	return readOption(func(o *readOptions) {
		o.level, o.within, o.maxAge = ostrakapb.ReadLevel_READ_LEVEL_STALE, true, maxAge
	})
}

// AtLeast makes a read see at least the state that a token names, such as one's own writes. With [Stale] or
// [StaleWithin], a replica that is behind waits briefly, and then the client asks the leader. A token that is ahead of
// the leader is refused with [ErrTooOld], and one from another cluster with [ErrWrongCluster]. A token stays valid when
// its keys move to other shards.
func AtLeast(seen ReadToken) ReadOption { return readOption(func(o *readOptions) { o.seen = seen }) }

// OrFail makes a stale read fail with [ErrTooOld] if no replica is fresh enough, instead of falling back to a
// linearizable read at the leader.
func OrFail() ReadOption { return readOption(func(o *readOptions) { o.strict = true }) }

// State identifies the state of a shard that a result reflects.
type State struct {
	// Index is the shard's log index, for a stale read or one that found nothing; 0 if not reported.
	Index uint64
	// Age bounds a stale read: it saw every write acknowledged more than Age before it began. It is 0 if unknown or if
	// the read was not stale.
	Age time.Duration

	cluster *string // nil: the answer does not say how far the shard had come
	shard   shard.ID
	version uint64
	// slotsEpoch is that of the client's map at the time.
	slotsEpoch shard.Epoch
}

// Token returns a token with which [AtLeast] makes a later read see this state. It is empty if the node reported no
// state, or after a write that changed nothing.
func (s State) Token() ReadToken {
	if s.cluster == nil {
		return ""
	}
	all := map[shard.ID]seen{s.shard: {s.version, s.Index}}
	if s.slotsEpoch != 0 {
		all[tokenEpoch] = seen{version: uint64(s.slotsEpoch)}
	}
	return newReadToken(ostrakapb.ClusterMark(*s.cluster), all)
}

func (c *Client) stateOf(id shard.ID, version, index uint64, ageMicros int64) State {
	if version == 0 && index == 0 {
		return State{}
	}
	return State{Index: index, Age: time.Duration(ageMicros) * time.Microsecond,
		cluster: c.cluster.id.Load(), shard: id, version: version, slotsEpoch: c.routes.Load().slotsEpoch}
}

// TokenOf returns the token for a write of this client that reports only the key's new version, such as
// [Client.Increment].
func (c *Client) TokenOf(key []byte, version uint64) ReadToken {
	return c.stateOf(c.ShardOf(key), version, 0, 0).Token()
}

// demand is what a read asks of the state that it sees, beyond its level.
type demand struct {
	maxAgeMicros int64 // 0: any age
	// seen is nil without a token. epoch is the token's: an older map may not know where its keys are.
	seen  map[shard.ID]seen
	epoch shard.Epoch
}

// demandOf reads the options; nil: there is no demand.
func (c *Client) demandOf(o *readOptions) (*demand, error) {
	if !o.within && o.seen == "" {
		return nil, nil
	}
	d := new(demand)
	if o.within {
		if o.maxAge < time.Microsecond {
			return nil, &InvalidError{Field: "max age", Message: "must be at least 1µs"}
		}
		d.maxAgeMicros = o.maxAge.Microseconds()
	}
	if o.seen != "" {
		var err error
		if d.seen, err = o.seen.read(ostrakapb.ClusterMark(c.ClusterID())); err != nil {
			return nil, err
		}
		d.epoch = shard.Epoch(d.seen[tokenEpoch].version)
	}
	return d, nil
}

// newerThan reports whether the token was made after a move that the routes do not have.
func (d *demand) newerThan(rt *routes) bool { return d != nil && d.epoch > rt.m.Epoch() }

var errTokenAhead = fmt.Errorf("%w: the token needs a newer shard map than any node has", ErrTooOld)

// fetchMapOfToken tries to get a map that is as new as the call's token. Without one, reads go to the leader.
func (k *call) fetchMapOfToken(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, k.timeout()/2)
	defer cancel()
	// A fetch that is already under way may have asked too early.
	for tries := 0; tries < 2 && k.demand.newerThan(k.c.routes.Load()); tries++ {
		k.c.refresh(ctx)
	}
}

// of is what is demanded of one shard. stale: the read may go to any replica.
//
// The token may name the shards that had a key earlier. A replica that has reached its shard's SlotsVersion has all
// that those ever showed of the key, so a stale read demands that too.
func (d *demand) of(rt *routes, id shard.ID, stale bool) (s seen, maxAgeMicros int64) {
	if d == nil {
		return seen{}, 0
	}
	if stale {
		maxAgeMicros = d.maxAgeMicros
	}
	if d.seen == nil {
		return seen{}, maxAgeMicros
	}
	s = d.seen[id]
	switch sr := rt.shards[id]; {
	case stale && (sr == nil || d.newerThan(rt)): // no copy is known to be new enough
		s.version = math.MaxUint64
	case stale:
		s.version = max(s.version, sr.slotsVersion)
	case sr != nil && sr.slotsEpoch > d.epoch, s.version == math.MaxUint64:
		// TokenOf with an old map may have put another shard's version here, and the retry of a Txn may not have learned
		// of one. The leader has everything anyway.
		s = seen{}
	}
	return s, maxAgeMicros
}

// readFields point to the fields of a read's request that say how fresh its answer must be.
type readFields struct {
	level                        *ostrakapb.ReadLevel
	atLeastVersion, atLeastIndex *uint64
	maxAgeMicros                 *int64
}

// fillRead sets them for r's next attempt.
func (k *call) fillRead(f readFields, r *request) {
	if k.stale && !r.anyReplica {
		*f.level = ostrakapb.ReadLevel_READ_LEVEL_LINEARIZABLE
	}
	s, maxAge := k.demand.of(k.routes, r.route.id, r.anyReplica)
	*f.atLeastVersion, *f.atLeastIndex, *f.maxAgeMicros = s.version, s.index, maxAge
}

// shownState is the part of a read's response that says how fresh it is.
type shownState interface {
	GetSeenVersion() uint64
	GetSeenIndex() uint64
	GetAgeUs() int64
}

// check returns nil if a stale answer meets the demand. A node of an older build ignores demands.
func (d *demand) check(shown shownState, rt *routes, id shard.ID) *failure {
	s, maxAge := d.of(rt, id, true)
	if shown.GetSeenVersion() >= s.version && shown.GetSeenIndex() >= s.index && (maxAge == 0 || shown.GetAgeUs() > 0) {
		return nil
	}
	return &failure{err: fmt.Errorf("%w: the node does not report how stale it is", ErrTooOld), remedy: askLeader}
}

// fallBackToLeader handles a replica that is too far behind for r: the leader is asked next, or with OrFail the other
// replicas.
func (k *call) fallBackToLeader(r *request) {
	switch {
	case !r.anyReplica: // the leader itself lacks what the token names
		r.failure.remedy = giveUp
	case !k.strict:
		r.anyReplica = false
	case r.shard.history.tries() >= len(r.route.replicas):
		r.failure.remedy = giveUp
	}
}
