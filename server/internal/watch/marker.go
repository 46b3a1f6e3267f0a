package watch

import (
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// When slots move, both shards put a marker into their histories. A watch with Spec.Markers is sent it, and its client
// follows the slots. Any other watch would silently miss the keys that left, so it ends there as compacted.
//
// Such a client then starts a new watch at End.Restart, on the shards of its map. If that map lacks the shard that the
// slots went to, the new watch has the same silent gap. Only a stale epoch makes these clients fetch the map. So a
// client is first sent that error, and gets a restart position only when it comes back on a new stream:
//
//	marker ──► shard.ErrStaleEpoch ──► client fetches the map, reconnects ──► marker ──► store.ErrCompacted, Restart

// ErrSlotsMoved ends a watch that cannot follow a move.
var ErrSlotsMoved = fmt.Errorf("%w: slots have moved between shards, and this client cannot follow them; "+
	"start a new watch and read the keys again, or upgrade the client", store.ErrCompacted)

// MarkerOf decodes a change of kind store.ChangeMarker.
func MarkerOf(c *store.Change) raftfsm.Marker {
	marker, err := raftfsm.DecodeMarker(c.Value)
	if err != nil {
		panic(err) // this process encoded it
	}
	return marker
}

// matchMarker appends the watches whose keys may be in the slots of a marker.
func (x *index) matchMarker(marker raftfsm.Marker, to []*watch) []*watch {
	if knownbad.NoMarker {
		return to
	}
	x.each(func(w *watch) {
		slot, single := shard.CommonSlot(w.start, w.end)
		if !single || slices.ContainsFunc(marker.Ranges, func(r shard.Range) bool { return r.Contains(slot) }) {
			to = append(to, w)
		}
	})
	return to
}

// misplaced reports whether a watch without markers is of one slot, and may have been started for another shard: its
// client chose the shard by an old map, or resumes from a token that has no position for this one.
func (s *Stream) misplaced(w *watch) bool {
	slot, single := shard.CommonSlot(w.start, w.end)
	if w.markers || !single {
		return false
	}
	m := s.client.Map()
	described, _ := m.Shard(s.hub.shard)
	return described.SlotsEpoch != 0 && (m.ShardOf(slot) != s.hub.shard || w.after == store.Position{})
}

// refreshesMax is how many pairs of client and shard a node remembers. One that is forgotten fetches the map again.
const refreshesMax = 16384

type refreshKey struct {
	client string
	shard  shard.ID
}

// refresh records that a stream has told its client to fetch the map, after the move at an epoch.
type refresh struct {
	stream uint64
	epoch  shard.Epoch
}

// checkRestart replaces the end of a compacted watch without markers by a stale epoch, unless its client has fetched
// the map since the shard's last move.
func (s *Stream) checkRestart(end End) End {
	if !end.needsMap || knownbad.OldWatch {
		return end
	}
	described, _ := s.client.Map().Shard(s.hub.shard)
	if s.source.SlotsState().Version == described.SlotsVersion { // otherwise no map has the move yet
		if described.SlotsEpoch == 0 {
			return end
		}
		key := refreshKey{s.client.Address, s.hub.shard}
		if told, _ := s.hubs.refreshes.Get(key); told.epoch != described.SlotsEpoch {
			s.hubs.refreshes.Add(key, refresh{s.serial, described.SlotsEpoch})
		} else if told.stream != s.serial {
			return end
		}
	}
	return End{Watch: end.Watch, Err: reqerr.AtShard(s.hub.shard, fmt.Errorf(
		"%w: slots have moved, and the watch has no markers; fetch the map and reconnect", shard.ErrStaleEpoch))}
}
