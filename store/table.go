package store

import "github.com/ostraka-db/ostraka/store/internal/hashindex"

// table holds one slot's items. It is small, and those of 128 slots lie side by side, since every operation begins with one: with tables
// of 136 bytes each for itself, most operations on many slots waited for memory once more.
type table struct {
	keys hashindex.Table
	*tableState
}

// tableState is what only some operations on a table look at.
type tableState struct {
	stats      Stats // of keys
	nextExpiry Time  // the earliest, 0: none
	lockedAt   Time  // valid while the slot is locked
	attached   int   // keys that have a lease
	counts     KeyCounts
	// inByHash is set from when the slot is crowded until it is empty. Only Crowded is alike on all replicas.
	inByHash bool
	// removed is the highest version of an item that this replica has removed. See Stamp.
	removed Version
	use     slotUse
}

// tableSet holds the tables of slots, in pages that stay where they are: every operation finds its table by two steps through arrays, and
// a store of few slots takes little room. With a map instead, BenchmarkGet takes 80 ns and not 40, BenchmarkOverwrite 200 and not 140.
type tableSet [SlotCount / slotsPerPage]*[slotsPerPage]table

const slotsPerPage = 128

// of returns a slot's table; nil: there is none.
func (s *tableSet) of(slot uint16) *table {
	if t := s.place(slot); t != nil && t.tableState != nil {
		return t
	}
	return nil
}

// place returns where a slot's table would lie, without a look at it; nil: nowhere.
func (s *tableSet) place(slot uint16) *table {
	if slot >= SlotCount || s[slot/slotsPerPage] == nil {
		return nil
	}
	return &s[slot/slotsPerPage][slot%slotsPerPage]
}

// add gives a slot an empty table.
func (s *tableSet) add(slot uint16) {
	page := &s[slot/slotsPerPage]
	if *page == nil {
		*page = new([slotsPerPage]table)
	}
	(*page)[slot%slotsPerPage] = table{tableState: new(tableState)}
}

// remove takes a slot's table away.
func (s *tableSet) remove(slot uint16) { s[slot/slotsPerPage][slot%slotsPerPage] = table{} }

// Stats are exact figures over a slot or a store. Expired keys count until they are reaped.
type Stats struct {
	Keys     int64
	Bytes    int64 // of keys and values, and leases' names at keys attached to them, without what the store needs to hold them
	Expiring int64 // keys that have an expiry time or a lease

	// Checksum covers every key with its value, version and expiry time, in no order: equal contents
	// have equal checksums. It is kept up with every write and costs nothing to read.
	Checksum uint64
}

func (s Stats) plus(o Stats) Stats {
	return Stats{s.Keys + o.Keys, s.Bytes + o.Bytes, s.Expiring + o.Expiring, s.Checksum + o.Checksum}
}

func (s Stats) minus(o Stats) Stats {
	return Stats{s.Keys - o.Keys, s.Bytes - o.Bytes, s.Expiring - o.Expiring, s.Checksum - o.Checksum}
}

func (s *Stats) add(r *record, checksum uint64) {
	s.Keys++
	s.Bytes += int64(r.bytes())
	if r.expiresAt != 0 {
		s.Expiring++
	}
	s.Checksum += checksum
}

func (s *Stats) subtract(r *record, checksum uint64) {
	s.Keys--
	s.Bytes -= int64(r.bytes())
	if r.expiresAt != 0 {
		s.Expiring--
	}
	s.Checksum -= checksum
}
