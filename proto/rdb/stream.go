package rdb

import (
	"cmp"
	"math"
	"slices"
	"strconv"
)

// StreamID is the id of a stream's entry.
type StreamID struct{ Millis, Sequence uint64 }

func (id StreamID) String() string {
	return strconv.FormatUint(id.Millis, 10) + "-" + strconv.FormatUint(id.Sequence, 10)
}

func (id StreamID) compare(other StreamID) int {
	return cmp.Or(cmp.Compare(id.Millis, other.Millis), cmp.Compare(id.Sequence, other.Sequence))
}

func (d *decoder) id() StreamID { return StreamID{d.length(), d.length()} }

const rawIDBytes = 16

func parseRawID(b []byte) StreamID { return StreamID{big.Uint64(b), big.Uint64(b[8:])} }

// Pending is an entry that a consumer has received and not acknowledged.
type Pending struct {
	ID StreamID
	// Delivered is the time of the last delivery, in Unix milliseconds.
	Delivered, Deliveries int64
}

const (
	entryDeleted    = 1
	entrySameFields = 2

	// A group's pending entries are held in memory, 128 MiB at most, because their owners come later in the file.
	pendingMax = 1 << 22
	// fieldsMax bounds the arguments of one XADD, which can't be split.
	fieldsMax = 1 << 19
)

// streamReader reads a stream. The versions of its layout are: 1, Redis 5. 2 adds the counters for a group's lag,
// 3 a consumer's time of activity, 4 idempotent producers, and 5 entries that XNACK has released.
type streamReader struct {
	*decoder
	version int
	entries uint64
	// first and top are the ids of the first and the last entry, and last is the highest that was ever added.
	first, top, last StreamID
}

func stream(version int) func(*decoder) {
	return func(d *decoder) {
		s := &streamReader{decoder: d, version: version}
		s.repeat(s.node)
		s.counters()
		s.repeat(s.group)
		if version >= 4 {
			s.skipProducers()
		}
	}
}

// node reads a listpack of entries. Their ids are relative to the node's, and they may share its field names.
//
//	node    live, deleted, field count, fields, 0, entries
//	entry   flags, millis, sequence, (values | field count, fields and values), element count
func (s *streamReader) node() {
	var base StreamID
	if key := s.string(); len(key) == rawIDBytes {
		base = parseRawID(key)
	} else {
		s.corrupt("invalid stream node")
	}
	p := listpack(s.decoder)
	p.integer()
	p.integer()
	var shared []element
	for n := s.fieldCount(p); n > 0 && p.more(); n-- {
		shared = append(shared, p.next())
	}
	p.integer()
	for p.more() {
		s.entry(p, base, shared)
	}
}

func (s *streamReader) fieldCount(p *packed) int {
	n := p.integer()
	if n <= 0 {
		p.invalid()
	} else if n > fieldsMax {
		s.refuse("a stream entry with %d fields", n)
	}
	return int(min(n, fieldsMax))
}

func (s *streamReader) entry(p *packed, base StreamID, shared []element) {
	flags := p.integer()
	id := StreamID{base.Millis + uint64(p.integer()), base.Sequence + uint64(p.integer())}
	live, fields := flags&entryDeleted == 0, len(shared)
	if flags&entrySameFields == 0 {
		fields = s.fieldCount(p)
	}
	s.begin("XADD")
	s.addWords(id.String())
	for i := 0; i < fields && s.ok(); i++ {
		var field element
		if flags&entrySameFields == 0 {
			field = p.next()
		} else {
			field = shared[i]
		}
		if value := p.next(); live { // copying shared names for deleted entries would be work that no caller sees
			s.addElement(field)
			s.addElement(value)
		}
	}
	if p.integer(); !live {
		return
	}
	if id.compare(s.top) <= 0 {
		p.invalid()
	}
	if s.top = id; s.entries == 0 {
		s.first = id
	}
	s.entries++
	s.send()
}

func (s *streamReader) counters() {
	length, last := s.length(), s.id()
	s.last = last
	added, deletedMax := length, StreamID{}
	if s.version >= 2 {
		s.id() // of the first entry
		deletedMax, added = s.id(), s.length()
	}
	if s.ok() && (length != s.entries || added < length || added > math.MaxInt64 ||
		last.compare(s.top) < 0 || last.compare(deletedMax) < 0) {
		s.corrupt("a stream's counters contradict its entries")
	}
	if length == 0 { // the only way to create an empty stream without a group
		s.command("XADD", "MAXLEN", "0", "0-1", "x", "y")
	}
	s.command("XSETID", last.String(), "ENTRIESADDED", strconv.FormatUint(added, 10),
		"MAXDELETEDID", deletedMax.String())
}

func (s *streamReader) command(name string, words ...string) {
	s.begin(name)
	s.addWords(words...)
	s.send()
}

func (s *streamReader) groupCommand(subcommand string, words ...string) {
	s.begin("XGROUP", subcommand)
	s.addWords(words...)
	s.send()
}

func (s *streamReader) group() {
	group, last, read := string(s.string()), s.id(), int64(-1)
	switch { // version 1 has no count of the entries read, which is known only at the ends of the stream
	case s.version >= 2:
		read = max(int64(s.length()), -1)
	case last == s.last || s.entries == 0:
		read = int64(s.entries)
	case last.compare(s.first) < 0:
		read = 0
	case last == s.first:
		read = 1
	}
	s.groupCommand("CREATE", group, last.String(), "ENTRIESREAD", strconv.FormatInt(read, 10))
	var pending []Pending
	s.repeat(func() {
		p := Pending{parseRawID(s.fixed(rawIDBytes)), int64(s.uint64()), int64(s.length())}
		if len(pending) < pendingMax {
			pending = append(pending, p)
		} else {
			s.refuse("a consumer group with more than %d pending entries", pendingMax)
		}
	})
	s.repeat(func() {
		consumer := string(s.string())
		if s.skip(8); s.version >= 3 { // no command sets a consumer's times
			s.skip(8)
		}
		s.groupCommand("CREATECONSUMER", group, consumer)
		s.claims(group, consumer, pending)
	})
	if s.version >= 5 {
		s.claims(group, "", pending) // released entries have no owner, and stay claimable under the empty name
	}
}

// claims reads the ids that a consumer owns. pending is sorted.
func (s *streamReader) claims(group, consumer string, pending []Pending) {
	s.repeat(func() {
		id := parseRawID(s.fixed(rawIDBytes))
		i, found := slices.BinarySearchFunc(pending, id, func(p Pending, id StreamID) int { return p.ID.compare(id) })
		switch {
		case !s.ok():
		case !found:
			s.corrupt("a consumer's entry is not pending in its group")
		default:
			s.command("XCLAIM", group, consumer, "0", id.String(), "TIME", strconv.FormatInt(pending[i].Delivered, 10),
				"RETRYCOUNT", strconv.FormatInt(pending[i].Deliveries, 10), "JUSTID", "FORCE")
		}
	})
}

// skipProducers skips the ids by which XADD IDMP recognizes duplicates for a short time.
func (s *streamReader) skipProducers() {
	s.skipLengths(2)
	s.repeat(func() {
		s.skipString()
		s.repeat(func() {
			s.skipString()
			s.id()
		})
	})
	s.skipLengths(2)
}
