package ostrakapb

import (
	"errors"
	"fmt"
	"maps"
	"math"

	"github.com/ostraka-db/ostraka/shard"
)

// WatchPosition is a Position as a comparable value.
type WatchPosition struct {
	Version uint64
	Index   uint32
}

// AfterVersion returns the position after all changes of a version.
func AfterVersion(version uint64) WatchPosition {
	if version == 0 {
		return WatchPosition{}
	}
	return WatchPosition{version, math.MaxUint32}
}

// Value returns the position as a value; zero if p is nil.
func (p *Position) Value() WatchPosition { return WatchPosition{p.GetVersion(), p.GetIndex()} }

// Message returns the position as a message.
func (p WatchPosition) Message() *Position { return &Position{Version: p.Version, Index: p.Index} }

// After reports whether p is later than q.
func (p WatchPosition) After(q WatchPosition) bool {
	return p.Version > q.Version || p.Version == q.Version && p.Index > q.Index
}

// WatchCut is how far a watch has come in each shard. A shard that it does not name is at position zero.
//
// A cut must be consistent: if it is past the marker at which slots arrived in one shard, it is past the marker at
// which they departed from the other. Otherwise a key's older changes could follow its newer ones.
type WatchCut map[shard.ID]WatchPosition

// Missing returns the shards whose position must be asked for, with KV.Position and a map at most as new as m, before
// a watch of the keys in [start, end) can start now. A caller repeats that with its newest map until none is missing.
// Then all positions lie between the same moves, so the cut is consistent. Missing also fills in the shards without
// slots, and removes those that the watch does not need.
func (c WatchCut) Missing(m *shard.Map, start, end []byte) (missing []shard.ID) {
	slot, single := shard.CommonSlot(start, end)
	maps.DeleteFunc(c, func(id shard.ID, _ WatchPosition) bool {
		_, exists := m.Shard(id)
		return !exists || single && id != m.ShardOf(slot)
	})
	for _, s := range m.Shards() {
		at, asked := c[s.ID]
		switch {
		case single && s.ID != m.ShardOf(slot), asked && at.Version >= s.SlotsVersion:
		case len(s.Ranges) == 0:
			c[s.ID] = AfterVersion(s.SlotsVersion)
		default:
			missing = append(missing, s.ID)
		}
	}
	return missing
}

// ErrTokenCluster means that a watch token was issued by another cluster.
var ErrTokenCluster = errors.New("the token is from another cluster")

// Token encodes the cut as a watch token of a cluster.
func (c WatchCut) Token(clusterID string) string {
	numbers := make(map[shard.ID][2]uint64, len(c))
	for id, at := range c {
		numbers[id] = [2]uint64{at.Version, uint64(at.Index + 1)} // the usual index, 2^32 - 1, takes one byte
	}
	return WatchTokenFormat.Encode(ClusterMark(clusterID), numbers)
}

// ParseWatchToken is the inverse of WatchCut.Token. Errors: ErrTokenCluster; any other says how the token is malformed.
func ParseWatchToken(token, clusterID string) (WatchCut, error) {
	mark, numbers, err := WatchTokenFormat.Decode(token)
	if err != nil {
		return nil, err
	}
	if mark != ClusterMark(clusterID) {
		return nil, ErrTokenCluster
	}
	cut := make(WatchCut, len(numbers))
	for id, n := range numbers {
		if n[1] > math.MaxUint32 {
			return nil, fmt.Errorf("shard %d: index %d is out of range", id, n[1])
		}
		cut[id] = WatchPosition{n[0], uint32(n[1]) - 1}
	}
	return cut, nil
}
