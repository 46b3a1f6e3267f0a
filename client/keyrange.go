package client

import (
	"bytes"

	"github.com/ostraka-db/ostraka/shard"
)

// Key is the range of one key.
func Key(key []byte) KeyRange { return KeyRange{Start: key, End: successor(key)} }

// shardsOf returns the shards that may hold keys of a range: one, if they are known to share a slot.
func shardsOf(m *shard.Map, keys KeyRange) []shard.ID {
	if slot, ok := shard.CommonSlot(keys.Start, keys.End); ok {
		return []shard.ID{m.ShardOf(slot)}
	}
	var all []shard.ID
	for _, s := range m.Shards() {
		all = append(all, s.ID)
	}
	return all
}

// clone is for what outlives the call that it was given to: the bytes are the caller's.
func (r KeyRange) clone() KeyRange {
	return KeyRange{Start: bytes.Clone(r.Start), End: bytes.Clone(r.End)}
}

func (r KeyRange) contains(key []byte) bool {
	return bytes.Compare(key, r.Start) >= 0 && (len(r.End) == 0 || bytes.Compare(key, r.End) < 0)
}
