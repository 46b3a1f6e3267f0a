package rediseval

import (
	"bytes"
	"encoding/binary"
	"iter"

	"github.com/ostraka-db/ostraka/store"
)

// A stream keeps all its parts in the key's tree, told apart by the first byte. <x> is x preceded by its length, an id
// in a key is 16 big-endian bytes, and numbers elsewhere are varints.
//
//	key                        value
//	'c' <group> consumer       seen, active                           a consumer
//	'g' group                  last delivered id, entries read        a consumer group
//	'o' <group> <consumer> id                                         the pending entries, by owner
//	'p' <group> id             delivery time, deliveries, consumer    a pending entry
//	'x' id                     <field> <value> ...                    an entry
//
// Entries sort last, because appending at the end of the tree leaves full pages. A count is a difference of ranks.
const (
	streamConsumerPrefix = 'c'
	streamGroupPrefix    = 'g'
	streamOwnedPrefix    = 'o'
	streamPendingPrefix  = 'p'
	streamEntryPrefix    = 'x'
)

// A stream is a key of that type, opened for one command. A missing key opens as an empty stream.
type stream struct {
	c *call
	k *key

	length int
	// The rest is stored in the key's meta bytes.
	lastID       streamID // at least every entry's id; only XSETID lowers it
	maxDeletedID streamID // the highest id that XDEL has removed
	entriesAdded int64
}

func (c *call) stream(name []byte) (*stream, error) {
	k, err := c.typed(name, store.TypeStream)
	if err != nil {
		return nil, err
	}
	meta := streamRecord(k.meta)
	s := &stream{c: c, k: k, length: int(k.length)}
	s.lastID, s.maxDeletedID, s.entriesAdded = meta.id(), meta.id(), meta.int()
	return s, nil
}

func (s *stream) save() {
	s.k.meta = streamRecord(nil).withID(s.lastID).withID(s.maxDeletedID).withInt(s.entriesAdded)
	s.k.save(int64(s.length))
}

func (s *stream) notify(event string) { s.c.notify('t', event, s.k) }

func streamEntryKey(id streamID) []byte { return id.appendKey([]byte{streamEntryPrefix}) }

// entry returns the encoded fields of an entry.
func (s *stream) entry(id streamID) (fields []byte, ok bool) { return s.k.tree.Get(streamEntryKey(id)) }

// idAt returns the id that ends the key at a rank.
func (s *stream) idAt(rank int) streamID {
	k, _ := s.k.tree.At(rank)
	return streamIDOfKey(k)
}

// firstID returns the id of the oldest entry, or 0-0.
func (s *stream) firstID() streamID {
	if s.length == 0 {
		return streamID{}
	}
	return s.idAt(s.entries().from)
}

// A streamSpan is the ranks [from, to) of a stream's tree. Any insertion or deletion before them invalidates it.
type streamSpan struct{ from, to int }

func (p streamSpan) len() int { return p.to - p.from }

// first returns the first count ranks of p, or all of them if count is 0.
func (p streamSpan) first(count int64) streamSpan {
	if count > 0 && count < int64(p.len()) {
		p.to = p.from + int(count)
	}
	return p
}

func (s *stream) entries() streamSpan { return streamSpan{s.k.tree.Len() - s.length, s.k.tree.Len()} }

// between returns the keys that consist of prefix and an id in [low, high].
func (s *stream) between(prefix []byte, low, high streamID) streamSpan {
	from, _ := s.k.tree.Rank(low.appendKey(prefix))
	to, found := s.k.tree.Rank(high.appendKey(prefix))
	if found {
		to++
	}
	return streamSpan{from, max(from, to)}
}

// after returns the keys that consist of prefix and an id above id.
func (s *stream) after(prefix []byte, id streamID) streamSpan {
	low, ok := id.next()
	if !ok {
		return streamSpan{}
	}
	return s.between(prefix, low, maxStreamID)
}

// under returns the keys that begin with prefix.
func (s *stream) under(prefix []byte) streamSpan {
	end := bytes.Clone(prefix)
	for end[len(end)-1] == 0xff { // ends at the first byte, at the latest
		end = end[:len(end)-1]
	}
	end[len(end)-1]++
	from, _ := s.k.tree.Rank(prefix)
	to, _ := s.k.tree.Rank(end)
	return streamSpan{from, to}
}

// all yields the keys and values of p. The tree must not change meanwhile.
func (s *stream) all(p streamSpan) iter.Seq2[[]byte, []byte] {
	return s.take(p.len(), s.k.tree.Ascend(p.from))
}

func (s *stream) take(n int, items iter.Seq2[[]byte, []byte]) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		if n == 0 {
			return
		}
		for k, v := range items {
			s.c.checkReply()
			s.c.surcharge(visitSurcharge)
			if n--; !yield(k, v) || n == 0 {
				return
			}
		}
	}
}

// ids returns the ids that end the keys of p, for a caller that changes the tree as it goes through them.
func (s *stream) ids(p streamSpan) []streamID {
	s.c.spend(p.len() * streamIDBytes)
	ids := make([]streamID, 0, p.len())
	for k := range s.all(p) {
		ids = append(ids, streamIDOfKey(k))
	}
	return ids
}

func (s *stream) remove(p streamSpan) {
	if p.len() > 0 {
		s.k.removeRange(p.from, p.to)
	}
}

func (s *stream) replyEntries(p streamSpan) {
	s.c.out.Array(p.len())
	for k, fields := range s.all(p) {
		s.replyEntry(streamIDOfKey(k), fields)
	}
}

func (s *stream) replyEntry(id streamID, fields streamRecord) {
	out := s.c.out
	out.Array(2)
	id.reply(out)
	n := 0
	for rest := fields; len(rest) > 0; n++ {
		rest.bytes()
	}
	out.Array(n)
	for range n {
		out.Bulk(fields.bytes())
	}
	s.c.checkReply()
}

// A streamRecord is a sequence of varints and of strings preceded by their lengths. The with methods append to it, and
// the others consume it from the front. What is missing reads as zero.
type streamRecord []byte

func (r streamRecord) withInt(n int64) streamRecord { return binary.AppendUvarint(r, uint64(n)) }

func (r streamRecord) withID(id streamID) streamRecord {
	return r.withInt(int64(id.ms)).withInt(int64(id.seq))
}

func (r streamRecord) withBytes(b []byte) streamRecord { return append(r.withInt(int64(len(b))), b...) }

func (r *streamRecord) int() int64 {
	n, size := binary.Uvarint(*r)
	if size <= 0 {
		size = len(*r)
	}
	*r = (*r)[size:]
	return int64(n)
}

func (r *streamRecord) id() streamID { return streamID{uint64(r.int()), uint64(r.int())} }

func (r *streamRecord) bytes() []byte {
	size := uint64(r.int())
	b := (*r)[:min(size, uint64(len(*r)))]
	*r = (*r)[len(b):]
	return b
}
