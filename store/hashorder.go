package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// The hash order has the users' keys by slot, Redis database, a fixed hash of the name, and key. A place in it is a
// number that means the same on every replica and after a move, which is what Redis's SCAN needs for a cursor.
//
// Most slots are small: they are read whole, and cost no memory. A crowded one has its keys in the index byHash.
// The hash index cannot serve instead, since keys could be chosen to collide if its hash were fixed.

const (
	cursorHashBits = 38
	// CursorHashes is the end of a slot in the hash order.
	CursorHashes = 1 << cursorHashBits
	// A slot is crowded from so many ordinary keys, or so many reserved ones. The first is high, so that evenly spread
	// keys need no index below 33 million in a cluster. Both decide counts of work, and are part of the log's format.
	crowdedOrdinary, crowdedReserved = 2048, 256
	// databaseNameStart is where the name begins in a key under databasePrefix: after the database and a hash tag.
	databaseNameStart = len(databasePrefix) + 1 + 4
)

// Cursor is a place in the hash order.
type Cursor struct {
	Slot     uint16
	Database uint8
	Hash     uint64 // below CursorHashes
}

// NameHash is FNV-1a, with a finalizer that mixes its high bits. Clients hold cursors made with a salt of 0.
func NameHash(name []byte, salt uint64) uint64 {
	h := 0xcbf29ce484222325 ^ salt
	for _, b := range name {
		h = (h ^ uint64(b)) * 0x100000001b3
	}
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	return (h ^ h>>33) * 0xc4ceb9fe1a85ec53
}

// cursorOf returns the place of a user's key.
func cursorOf(slot uint16, key []byte) Cursor {
	at := Cursor{Slot: slot}
	if inDatabase(key) {
		at.Database, key = key[len(databasePrefix)], key[min(databaseNameStart, len(key)):]
	}
	at.Hash = NameHash(key, 0) >> (64 - cursorHashBits)
	return at
}

// within reports whether c is in the slot and database of from, with a hash in [from.Hash, end).
func (c Cursor) within(from Cursor, end uint64) bool {
	return c.Slot == from.Slot && c.Database == from.Database && from.Hash <= c.Hash && c.Hash < end
}

// sortKey returns bytes that compare as a key at c does in the hash order.
func (c Cursor) sortKey(key []byte) []byte {
	place := uint64(c.Slot)<<48 | uint64(c.Database)<<40 | c.Hash<<(40-cursorHashBits)
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(key)), place), key...)
}

func (r *record) hashOrderKey() []byte { return cursorOf(r.slot, r.key).sortKey(r.key) }

// hashOrderKeys are the keys of byHash. They are computed, since the tree asks for few.
type hashOrderKeys struct{ *items }

// Key implements order.Keys.
func (m hashOrderKeys) Key(ref arena.Ref) []byte {
	r := decodeItem(m.cells.Bytes(ref))
	return r.hashOrderKey()
}

// Crowded reports whether a slot has too many items to be read whole for a few of them.
func (c KeyCounts) Crowded() bool {
	return c.Ordinary >= crowdedOrdinary || c.InDatabase+c.Internal >= crowdedReserved
}

// indexesByHash reports whether a key of the table belongs in byHash.
func (t *table) indexesByHash(key []byte) bool { return t.inByHash && !isInternal(key) }

// addByHashLocked is called for a new item that its table already has and counts.
func (s *Store) addByHashLocked(t *table, r *record) {
	if t.indexesByHash(r.key) {
		must(s.byHash.Insert(r.hashOrderKey(), r.ref))
	}
	s.indexIfCrowdedLocked(t)
}

func (s *Store) indexIfCrowdedLocked(t *table) {
	if t.inByHash || !t.counts.Crowded() {
		return
	}
	t.inByHash = true
	s.eachUserKey(t, func(ref arena.Ref, _ []byte) { must(s.byHash.Insert(hashOrderKeys{s.items}.Key(ref), ref)) })
}

// removeByHashLocked is called for an item that has left its table.
func (s *Store) removeByHashLocked(t *table, r *record) {
	if t.indexesByHash(r.key) {
		s.byHash.Remove(r.hashOrderKey(), r.ref)
	}
	t.inByHash = t.inByHash && t.keys.Count() > 0
}

// eachUserKey calls fn for the users' keys of a table, in an order that differs between replicas.
func (s *Store) eachUserKey(t *table, fn func(ref arena.Ref, key []byte)) {
	refs := make([]arena.Ref, 0, t.keys.Count())
	s.eachRef(t, func(ref arena.Ref) { refs = append(refs, ref) })
	for i, ref := range refs {
		s.items.Prefetch(ahead(refs, i))
		if key := s.items.Key(ref); !isInternal(key) {
			fn(ref, key)
		}
	}
}

// hashWindow holds all keys of one slot and database with a hash in [from.Hash, end), in order.
type hashWindow struct {
	from Cursor
	end  uint64
	keys []hashedKey
	// passed is the work of finding them, in the unit of Tx.Passed.
	passed int
}

type hashedKey struct {
	hash uint64
	key  []byte
	ref  arena.Ref // 0 if only a transaction has the key
}

// hashedBytesPerPass is how many bytes can be hashed in the time that it takes to pass over an item.
const hashedBytesPerPass = 32

// windowLocked returns the next keys of a held slot, expired ones too: at most count, and those that share the last
// one's hash. It may end before it has count, but always after from. Equal stores return equal windows.
func (s *Store) windowLocked(from Cursor, count int) hashWindow {
	t, w := s.tables.of(from.Slot), hashWindow{from: from, end: CursorHashes}
	w.keys = make([]hashedKey, 0, min(count, t.keys.Count()))
	if t.counts.Crowded() {
		s.byHash.Ascend(from.sortKey(nil), func(refs []arena.Ref) bool {
			for i, ref := range refs {
				s.items.Prefetch(ahead(refs, i))
				if r := decodeItem(s.items.cells.Bytes(ref)); !w.take(r.slot, r.key, ref, count) {
					return false
				}
			}
			return true
		})
		return w
	}
	if expected, size := 2*int64(count)+8, t.counts.Ordinary+t.counts.InDatabase; expected < size { // to sort only a few
		w.end = min(w.end, from.Hash+uint64(CursorHashes/size*expected))
	}
	w.passed = t.keys.Count()
	s.eachUserKey(t, func(ref arena.Ref, key []byte) {
		w.passed += len(key) / hashedBytesPerPass
		if at := cursorOf(from.Slot, key); at.within(from, w.end) {
			w.keys = append(w.keys, hashedKey{at.Hash, key, ref})
		}
	})
	w.sortAndCut(count)
	return w
}

// take appends the next key in the hash order, or reports false if the window ends before it.
func (w *hashWindow) take(slot uint16, key []byte, ref arena.Ref, count int) bool {
	at := cursorOf(slot, key)
	if !at.within(w.from, w.end) {
		return false
	}
	w.passed += 1 + len(key)/hashedBytesPerPass
	if n := len(w.keys); n >= count && at.Hash != w.keys[n-1].hash {
		w.end = at.Hash
		return false
	}
	w.keys = append(w.keys, hashedKey{at.Hash, key, ref})
	return true
}

// sortAndCut makes a window of keys that are in any order, and may lie beyond its end or be more than count.
func (w *hashWindow) sortAndCut(count int) {
	slices.SortFunc(w.keys, func(a, b hashedKey) int {
		if a.hash != b.hash {
			return cmp.Compare(a.hash, b.hash)
		}
		return bytes.Compare(a.key, b.key)
	})
	for i, k := range w.keys {
		if k.hash >= w.end || i >= count && k.hash != w.keys[i-1].hash {
			w.keys, w.end = w.keys[:i], min(w.end, k.hash)
			return
		}
	}
}
