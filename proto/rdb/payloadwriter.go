package rdb

import (
	"iter"
	"math"
)

// A PayloadWriter writes a payload in parts. Call the method of its type, add what that asks for, and Close it.
type PayloadWriter struct {
	// Emit gets each part, which is valid only during the call.
	Emit func(part []byte)

	pending  encoder
	size     int
	checksum uint64
}

// payloadPartBytes is enough for the checksum's fast algorithm, which builds its tables on each call.
const payloadPartBytes = 64 << 10

// Text begins a string, whose bytes follow by Bytes.
func (w *PayloadWriter) Text(size int) { w.pending = encoder{typeString}.count(size) }

// List begins a list of n Elements.
func (w *PayloadWriter) List(n int) { w.pending = encoder{typeList}.count(n) }

// Set begins a set of n Elements.
func (w *PayloadWriter) Set(n int) { w.pending = encoder{typeSet}.count(n) }

// Hash begins a hash of n fields, each of two Elements.
func (w *PayloadWriter) Hash(n int) { w.pending = encoder{typeHash}.count(n) }

// SortedSet begins a sorted set of n Scored members.
func (w *PayloadWriter) SortedSet(n int) { w.pending = encoder{typeSortedSet}.count(n) }

// Bytes adds a piece of a string.
func (w *PayloadWriter) Bytes(b []byte) { w.keep(append(w.pending, b...)) }

// Element adds a member, a field's name, or its value.
func (w *PayloadWriter) Element(b []byte) { w.keep(w.pending.string(b)) }

// Scored adds a member of a sorted set.
func (w *PayloadWriter) Scored(member []byte, score float64) {
	w.keep(w.pending.string(member).uint64(math.Float64bits(score)))
}

// Stream writes a stream with n entries, in the place of s.Entries. It holds up to NodeEntriesMax of them at a time.
func (w *PayloadWriter) Stream(s *Stream, n int, entries iter.Seq[Entry]) {
	w.pending = encoder{typeStream}.count((n + NodeEntriesMax - 1) / NodeEntriesMax)
	var first StreamID
	var node []Entry
	seen := 0
	for entry := range entries {
		if seen++; seen == 1 {
			first = entry.ID
		}
		if node = append(node, entry); len(node) == NodeEntriesMax || seen == n {
			w.keep(w.pending.count(rawIDBytes).rawID(node[0].ID).string(packNode(node)))
			node = node[:0]
		}
	}
	w.keep(w.pending.count(n).id(s.Last).id(first).id(s.DeletedMax).length(uint64(s.Added)).count(len(s.Groups)))
	for _, g := range s.Groups {
		w.keep(w.pending.group(g))
	}
}

// Close ends the payload, and returns its size.
func (w *PayloadWriter) Close() int {
	last := little.AppendUint16(w.pending, payloadVersion)
	last = little.AppendUint64(last, updateChecksum(w.checksum, last))
	w.Emit(last)
	return w.size + len(last)
}

func (w *PayloadWriter) keep(pending encoder) {
	if w.pending = pending; len(pending) >= payloadPartBytes {
		w.size, w.checksum, w.pending = w.size+len(pending), updateChecksum(w.checksum, pending), pending[:0]
		w.Emit(pending)
	}
}
