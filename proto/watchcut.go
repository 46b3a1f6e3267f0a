package ostrakapb

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"maps"
	"math"
	"slices"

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

// A watch token is a cut, in unpadded base64 for URLs:
//
//	format 1 │ hash of the cluster ID 8 │ for each shard, ascending: ID, version, index + 1 (varints) │ CRC-32C 4
//
// The index of a complete version is 2^32 - 1, which wraps to 0 and so takes one byte.
const (
	watchTokenFormat   = 1
	watchTokenBytesMax = 64 << 10
)

// ErrTokenCluster means that a watch token was issued by another cluster.
var ErrTokenCluster = errors.New("the token is from another cluster")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func hashClusterID(id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id)) // never fails
	return h.Sum64()
}

// Token encodes the cut as a watch token of a cluster.
func (c WatchCut) Token(clusterID string) string {
	b := binary.LittleEndian.AppendUint64([]byte{watchTokenFormat}, hashClusterID(clusterID))
	for _, id := range slices.Sorted(maps.Keys(c)) {
		b = binary.AppendUvarint(b, uint64(id))
		b = binary.AppendUvarint(b, c[id].Version)
		b = binary.AppendUvarint(b, uint64(c[id].Index+1))
	}
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	return base64.RawURLEncoding.EncodeToString(b)
}

// ParseWatchToken is the inverse of WatchCut.Token. Errors: ErrTokenCluster; any other says how the token is malformed.
func ParseWatchToken(token, clusterID string) (WatchCut, error) {
	if len(token) > watchTokenBytesMax {
		return nil, fmt.Errorf("too long: %d bytes", len(token))
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(token)
	const head, tail = 1 + 8, 4
	sum := len(b) - tail
	switch {
	case err != nil:
		return nil, fmt.Errorf("not a token: %w", err)
	case len(b) > 0 && b[0] != watchTokenFormat:
		return nil, fmt.Errorf("wrong kind: format %d, but a watch token has %d", b[0], watchTokenFormat)
	case sum < head:
		return nil, errors.New("truncated")
	case binary.LittleEndian.Uint32(b[sum:]) != crc32.Checksum(b[:sum], castagnoli):
		return nil, errors.New("checksum mismatch; check that it was copied whole")
	case binary.LittleEndian.Uint64(b[1:]) != hashClusterID(clusterID):
		return nil, ErrTokenCluster
	}
	cut, previous := make(WatchCut), int64(-1)
	for rest := b[head:sum]; len(rest) > 0; {
		var fields [3]uint64
		for i := range fields {
			value, n := binary.Uvarint(rest)
			if n <= 0 {
				return nil, errors.New("truncated within a shard's position")
			}
			fields[i], rest = value, rest[n:]
		}
		id, version, index := fields[0], fields[1], fields[2]
		if id > math.MaxUint32 || int64(id) <= previous {
			return nil, fmt.Errorf("shard %d is out of order after shard %d", id, previous)
		}
		if index > math.MaxUint32 {
			return nil, fmt.Errorf("shard %d: index %d is out of range", id, index)
		}
		cut[shard.ID(id)], previous = WatchPosition{version, uint32(index) - 1}, int64(id)
	}
	return cut, nil
}
