package rdb

import (
	"bufio"
	"cmp"
	"math"
	"slices"
)

const (
	// payloadVersion is that of Redis 7.2, the newest that Valkey takes too.
	payloadVersion = 11
	// payloadVersionMax leaves room above Valkey's versions, which begin at 80.
	payloadVersionMax = 99
	trailerBytes      = 2 + 8
)

// IsPayload reports whether b ends in a plausible version and its own checksum.
func IsPayload(b []byte) bool {
	return len(b) >= trailerBytes && little.Uint16(b[len(b)-trailerBytes:]) <= payloadVersionMax &&
		little.Uint64(b[len(b)-8:]) == updateChecksum(0, b[:len(b)-8])
}

// ReadPayload reads a DUMP payload as Reader.Commands reads a value. The checksum is compared last. After an error, an
// unknown part of the payload has been consumed.
func ReadPayload(in *bufio.Reader, limits Limits, name []byte, emit Emit) error {
	d := &decoder{in: in, limits: limits}
	id := d.byte()
	// Only the trailer tells which server wrote the payload. So far, no type that is read here has two meanings.
	if typ := cmp.Or(valueTypes[id], valkeyTypes[id]); typ != nil {
		d.readValue(typ, name, emit)
		d.skip(2)
		d.checksum()
		d.release()
	} else {
		d.refuse("value type %d", id)
	}
	return d.takeError()
}

// DumpString returns the payload of a string.
func DumpString(value []byte) []byte { return encoder{typeString}.string(value).seal() }

// DumpList returns the payload of a list.
func DumpList(elements [][]byte) []byte { return dumpPlain(typeList, 1, elements) }

// DumpSet returns the payload of a set.
func DumpSet(members [][]byte) []byte { return dumpPlain(typeSet, 1, members) }

// DumpHash returns the payload of a hash, given its fields and values in turn.
func DumpHash(pairs [][]byte) []byte { return dumpPlain(typeHash, 2, pairs) }

func dumpPlain(typ byte, width int, strings [][]byte) []byte {
	e := encoder{typ}.count(len(strings) / width)
	for _, s := range strings {
		e = e.string(s)
	}
	return e.seal()
}

// DumpSortedSet returns the payload of a sorted set, given a score for each member.
func DumpSortedSet(members [][]byte, scores []float64) []byte {
	e := encoder{typeSortedSet}.count(len(members))
	for i, member := range members {
		e = e.string(member).uint64(math.Float64bits(scores[i]))
	}
	return e.seal()
}

// Stream is what XINFO STREAM FULL shows.
type Stream struct {
	Entries          []Entry
	Last, DeletedMax StreamID
	Added            int64
	Groups           []Group
}

// Entry is an entry of a stream, with its fields and values in turn.
type Entry struct {
	ID    StreamID
	Pairs [][]byte
}

// Group is a consumer group. Read is -1 if the number of entries that it has read is unknown.
type Group struct {
	Name      []byte
	Last      StreamID
	Read      int64
	Consumers []Consumer
}

// Consumer is a member of a group. Its times are in Unix milliseconds.
type Consumer struct {
	Name         []byte
	Seen, Active int64
	Pending      []Pending
}

// NodeEntriesMax is Redis's default for stream-node-max-entries.
const NodeEntriesMax = 100

// DumpStream returns the payload of a stream.
func DumpStream(s *Stream) []byte {
	var payload []byte
	w := PayloadWriter{Emit: func(part []byte) { payload = append(payload, part...) }}
	w.Stream(s, len(s.Entries), slices.Values(s.Entries))
	w.Close()
	return payload
}

// encoder is a payload that is being written. Its methods append.
type encoder []byte

func (e encoder) length(n uint64) encoder {
	switch {
	case n < 1<<6:
		return append(e, byte(n))
	case n < 1<<14:
		return append(e, length14|byte(n>>8), byte(n))
	case n < 1<<32:
		return big.AppendUint32(append(e, length32), uint32(n))
	}
	return big.AppendUint64(append(e, length64), n)
}

func (e encoder) count(n int) encoder     { return e.length(uint64(n)) }
func (e encoder) string(s []byte) encoder { return append(e.count(len(s)), s...) }
func (e encoder) uint64(n uint64) encoder { return little.AppendUint64(e, n) }
func (e encoder) id(id StreamID) encoder  { return e.length(id.Millis).length(id.Sequence) }

func (e encoder) rawID(id StreamID) encoder {
	return big.AppendUint64(big.AppendUint64(e, id.Millis), id.Sequence)
}

func (e encoder) seal() []byte {
	e = little.AppendUint16(e, payloadVersion)
	return e.uint64(updateChecksum(0, e))
}

func (e encoder) group(g Group) encoder {
	var pending []Pending
	for _, c := range g.Consumers {
		pending = append(pending, c.Pending...)
	}
	slices.SortFunc(pending, func(a, b Pending) int { return a.ID.compare(b.ID) })
	e = e.string(g.Name).id(g.Last).length(uint64(g.Read)).count(len(pending))
	for _, p := range pending {
		e = e.rawID(p.ID).uint64(uint64(p.Delivered)).length(uint64(p.Deliveries))
	}
	e = e.count(len(g.Consumers))
	for _, c := range g.Consumers {
		e = e.string(c.Name).uint64(uint64(c.Seen)).uint64(uint64(c.Active)).count(len(c.Pending))
		for _, p := range c.Pending {
			e = e.rawID(p.ID)
		}
	}
	return e
}

// packNode writes what streamReader.node reads. Every entry has its own field names.
func packNode(entries []Entry) []byte {
	w, base := listpackWriter{b: make([]byte, listpackHeaderBytes)}, entries[0]
	w.integers(int64(len(entries)), 0, int64(len(base.Pairs)/2))
	for pair := range slices.Chunk(base.Pairs, 2) {
		w.string(pair[0])
	}
	w.integers(0)
	for _, entry := range entries {
		strings := int64(len(entry.Pairs))
		w.integers(0, int64(entry.ID.Millis-base.ID.Millis), int64(entry.ID.Sequence-base.ID.Sequence), strings/2)
		for _, s := range entry.Pairs {
			w.string(s)
		}
		w.integers(4 + strings)
	}
	return w.finish()
}

type listpackWriter struct {
	b     []byte
	count int
}

func (w *listpackWriter) integers(values ...int64) {
	for _, n := range values {
		if n >= 0 && n < 0x80 {
			w.end(append(w.b, byte(n)))
		} else {
			w.end(little.AppendUint64(append(w.b, 0xf4), uint64(n)))
		}
	}
}

func (w *listpackWriter) string(s []byte) {
	if len(s) < 0x40 {
		w.end(append(append(w.b, 0x80|byte(len(s))), s...))
	} else {
		w.end(append(little.AppendUint32(append(w.b, 0xf0), uint32(len(s))), s...))
	}
}

// end completes an element, given the listpack with the element appended.
func (w *listpackWriter) end(b []byte) {
	size := len(b) - len(w.b)
	n := sizeBytes(size)
	if n > 1 {
		n = sizeBytes(size + 1) // as Redis 7.2 has it: see listpackElement
	}
	b = append(b, byte(size>>(7*(n-1))))
	for i := n - 2; i >= 0; i-- {
		b = append(b, 0x80|byte(size>>(7*i)))
	}
	w.b = b
	w.count++
}

func (w *listpackWriter) finish() []byte {
	b := append(w.b, packedEnd)
	little.PutUint32(b, uint32(len(b)))
	little.PutUint16(b[4:], uint16(min(w.count, math.MaxUint16)))
	return b
}
