package exec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// UsedKeysMax bounds the keys that one call of Position may report. The Go client reports at most 1,024.
const UsedKeysMax = 4096

// Position returns a position in a shard's changes that is after every write acknowledged before the call. used are
// keys that the caller has read from its own cache; they count as read for LRU eviction, and lru says if that is on.
func (c *Call) Position(ctx context.Context, route Route, used [][]byte) (at store.Position, lru bool, err error) {
	if err := reqerr.CheckLimit(LimitUsedKeys, len(used), UsedKeysMax); err != nil {
		return at, false, err
	}
	for _, key := range used {
		if err := c.authorize(&request{access: Access{Key: key}}); err != nil {
			return at, false, err
		}
	}
	to, err := c.prepare(&request{shard: route.Shard, route: route, access: Access{Scope: ScopeShard}})
	if err != nil {
		return at, false, err
	}
	if at, err = to.replica.Position(ctx); err != nil {
		return at, false, readError(to.shard, err)
	}
	// The leader had at least the map's slots before. If it has no later ones now, the position is among those.
	view, err := to.open(ctx, raftfsm.Demand{Level: raftfsm.Stale}) // never waits
	if err == nil {
		err = to.checkSlots(view.reader)
	}
	if err != nil {
		return at, false, err
	}
	to.replica.NoteUse(used)
	return at, c.cfg.Node.Eviction() == raftfsm.EvictLRU, nil
}

// PositionErrorWithoutMarkers turns an error of Position into the one for a caller whose watch cannot follow moves.
//
// Such a caller has chosen the shards to watch by the map of its epoch. After a retryable error it would fetch a newer
// map and retry for the same shards, and so silently miss the keys of one that it did not know. If there is such a
// shard, the error must be final.
func (c *Call) PositionErrorWithoutMarkers(route Route, err error) error {
	if route.Epoch != 0 && c.newestMap().HasShardsSince(route.Epoch) && !knownbad.OldWatch {
		return reqerr.AtShard(route.Shard, watch.ErrSlotsMoved)
	}
	return err
}

func (c *Call) newestMap() *shard.Map { return cmp.Or(c.cfg.Node.Map(), c.routes) }

// WatchStream is a watch.Stream whose watches pass the request path.
type WatchStream struct {
	*watch.Stream
	call  Call
	shard shard.ID
}

// OpenWatch returns a stream for watches of a shard, which any replica can serve. address tells the client's connection
// from others. The caller must close the stream.
func (c *Call) OpenWatch(id shard.ID, address string) (*WatchStream, error) {
	to, err := c.prepare(&request{shard: id, access: Access{Scope: ScopeShard}})
	if err != nil {
		return nil, err
	}
	stream, err := c.cfg.Watches.Open(id, to.replica,
		watch.Client{Address: address, Map: c.newestMap, ValueBytesMax: c.cfg.Limits.Sizes.ValueBytesMax})
	if err != nil {
		return nil, err
	}
	return &WatchStream{Stream: stream, call: *c, shard: id}, nil
}

// Create starts a watch, or sends the client the reason why not. An error means that the whole stream must end, so
// that the client continues on another replica.
func (s *WatchStream) Create(ctx context.Context, spec watch.Spec) error {
	to, err := s.call.prepare(&request{shard: s.shard, access: watchAccess(&spec), watch: &spec})
	if err == nil && spec.After.Version > s.Applied().Version {
		err = catchUp(ctx, to.replica, spec.After.Version)
	}
	switch {
	case errors.Is(err, raftfsm.ErrNotConfirmed):
		return reqerr.AtShard(s.shard, err)
	case err != nil:
		s.Reject(spec.Number, err)
		return nil
	}
	return s.Stream.Create(spec)
}

// watchAccess returns what a watch reads. Reserved keys that stand for a range of names need the right to read those
// names. Any other reserved keys need the right to read all keys.
func watchAccess(spec *watch.Spec) Access {
	if !spec.SeesReserved() {
		return Access{Scope: ScopeRange, Key: spec.Start, End: spec.End}
	}
	if name, ok := nameIn(spec.Start); ok && len(name) > 0 && !spec.Stored {
		if end, ok := bytes.CutPrefix(spec.End, spec.Start[:len(spec.Start)-len(name)]); ok && len(end) > 0 {
			return Access{Scope: ScopeRange, Key: name, End: end}
		}
	}
	return Access{Scope: ScopeRange} // unlike ScopeAll, it ends the stream if the right is revoked
}

// nameIn returns the key name or channel with which a reserved key ends, if roles' prefixes apply to it.
func nameIn(key []byte) (name []byte, ok bool) {
	if channel, ok := shard.SplitMessageKey(key); ok {
		return channel, true
	}
	db, name, ok := shard.SplitEventKey(key)
	if !ok {
		db, name, ok = shard.SplitStoredKey(key)
	}
	return name, ok && db < shard.Databases
}

// catchUp waits until a replica has reached a version. If the shard itself has not, the version comes from another
// history, and a watch from there would silently skip every change up to it. But a replica may just lag, so it may call
// the version invalid only after confirming with its leader that it is current. Otherwise the error is ErrNotConfirmed.
func catchUp(ctx context.Context, replica Replica, version store.Version) error {
	current := raftfsm.Demand{Level: raftfsm.Stale, MaxAge: time.Nanosecond} // every write acknowledged before now
	reader, err := replica.Open(ctx, current)
	if err == nil {
		if reader.Meets(&raftfsm.Demand{Seen: raftfsm.Seen{Version: version}}) == nil {
			return nil
		}
		err = reader.Meets(&current)
	}
	if err != nil {
		return fmt.Errorf("%w: this replica has not reached version %d: %v", raftfsm.ErrNotConfirmed, version, err)
	}
	return reqerr.Field("behind", fmt.Sprintf("version %d is ahead of the shard, which is at version %d: "+
		"the position comes from another cluster, or from writes that were lost", version, reader.Seen(0).Version))
}
