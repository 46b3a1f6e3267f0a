package store

import (
	"bytes"
	"encoding/binary"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// The pages of a collection are ordinary items of its head's slot, under reserved keys:
//
//	pagePrefix │ ID │ number, 4 bytes big-endian
//
// However a head goes, by a delete, an overwrite, expiry or eviction, that takes O(1). The store leaves a tombstone: a
// typed item under pagePrefix and the ID that has expired at once. Reap then removes the pages, a slice at a time, and
// the tombstone with the last of them.

// The parts of shard.ReservedPrefix's keys that the store knows. It may not import that package.
const (
	reservedPrefix = "\xff\xfe\x9c\x1d\xb4\x07\xe2\x8a\xc1\x13\xf6\x95\x0e\xd8\xa3\xbb"
	reservedEnd    = "\xff\xfe\x9c\x1d\xb4\x07\xe2\x8a\xc1\x13\xf6\x95\x0e\xd8\xa3\xbc"
	databasePrefix = reservedPrefix + "d"
	pagePrefix     = reservedPrefix + "p"
	// databases is the number of those that hold users' keys.
	databases = 16
)

// PageKeyBytes is the length of a page's key.
const PageKeyBytes = len(pagePrefix) + PagesIDBytes + 4

// AppendPageKey appends the key of a collection's page to b.
func AppendPageKey(b, id []byte, number uint32) []byte {
	return binary.BigEndian.AppendUint32(append(append(b, pagePrefix...), id...), number)
}

func hasPrefix(key []byte, prefix string) bool {
	return len(key) >= len(prefix) && key[0] == prefix[0] && string(key[:len(prefix)]) == prefix
}

func isReserved(key []byte) bool { return hasPrefix(key, reservedPrefix) }

// inDatabase reports whether a key is a user's in a Redis database, under a reserved key.
func inDatabase(key []byte) bool {
	return hasPrefix(key, databasePrefix) && len(key) > len(databasePrefix) && key[len(databasePrefix)] < databases
}

// isInternal reports whether an item is no user's key.
func isInternal(key []byte) bool { return isReserved(key) && !inDatabase(key) }

func (r *record) isTombstone() bool { return r.typed && hasPrefix(r.key, pagePrefix) }

// KeyCounts divides the items of a slot. Expired ones count until they are reaped.
type KeyCounts struct {
	Ordinary   int64 // under keys that are not reserved
	InDatabase int64 // keys of the Redis database that lies in the slot, if one does
	Internal   int64 // pages, scripts and the like
}

func (c *KeyCounts) add(key []byte, n int64) {
	switch {
	case !isReserved(key):
		c.Ordinary += n
	case inDatabase(key):
		c.InDatabase += n
	default:
		c.Internal += n
	}
}

func (c KeyCounts) plus(o KeyCounts) KeyCounts {
	return KeyCounts{c.Ordinary + o.Ordinary, c.InDatabase + o.InDatabase, c.Internal + o.Internal}
}

// InternalKeys returns how many of the items in owned slots are no user's keys. It takes O(slots).
func (s *Store) InternalKeys() (n int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if first := s.byKey.First([]byte(reservedPrefix)); first == 0 || !isReserved(s.items.Key(first)) {
		return 0
	}
	for slot := range uint16(SlotCount) {
		if t := s.served(slot); t != nil {
			n += t.counts.Internal
		}
	}
	return n
}

// orphan names pages that may have lost their head.
type orphan struct {
	slot uint16
	id   [PagesIDBytes]byte
}

// noteOrphanLocked is called before a typed item is removed, or replaced by next. Pages of a hidden slot are not
// orphaned: they come and go with their slot.
func (s *Store) noteOrphanLocked(held, next *record) {
	id := held.head().Pages.ID
	if id != nil && s.owned.has(held.slot) && (next == nil || !bytes.Equal(id, next.head().Pages.ID)) {
		s.orphans = append(s.orphans, orphan{held.slot, [PagesIDBytes]byte(id)})
	}
}

// buryOrphans leaves a tombstone, at a version of its own, for each of the orphans that has pages and none yet.
func (s *Store) buryOrphans() {
	for _, o := range s.orphans {
		key := append([]byte(pagePrefix), o.id[:]...)
		first := s.byKey.First(key)
		if first == 0 || !bytes.HasPrefix(s.items.Key(first), key) || len(s.items.Key(first)) == len(key) {
			continue
		}
		s.putExpired(o.slot, key)
	}
	s.orphans = nil
}

// putExpired adds a typed item that has expired already, at a version of its own.
func (s *Store) putExpired(slot uint16, key []byte) {
	r := record{key: key, slot: slot, version: s.version + 1, typed: true, expiry: expiry{expiresAt: max(s.time, 1)}}
	item := s.compose(new(record), &r, nil)
	if s.history != nil {
		s.noteWrite(&r, nil, LastIndex, false)
	}
	s.write(s.tables.of(slot), s.index.Hash(key), new(record), &r, item)
}

// withPages returns the items that are due with each tombstone's pages before it, up to limit. A tombstone is left out
// unless all its pages are in.
func (s *Store) withPages(slot uint16, due []arena.Ref, limit int) []arena.Ref {
	all := make([]arena.Ref, 0, len(due))
	for _, ref := range due {
		r, complete := decodeItem(s.items.cells.Bytes(ref)), true
		if r.isTombstone() {
			s.byKey.Ascend(successor(r.key), func(refs []arena.Ref) bool {
				for _, ref := range refs {
					page := decodeItem(s.items.cells.Bytes(ref))
					if !bytes.HasPrefix(page.key, r.key) || page.slot != slot || page.expiresAt != 0 {
						return false
					}
					if complete = len(all) < limit; !complete {
						return false
					}
					all = append(all, ref)
				}
				return true
			})
		}
		if !complete {
			break
		}
		all = append(all, ref)
	}
	return all
}
