package rediseval

import (
	"encoding/binary"
	"slices"

	"github.com/ostraka-db/ostraka/store"
)

// A range of ranks is contiguous in a sorted set's order, but scattered over its index. So there are three ways to
// remove one, each of a bounded cost:
//
//	few members go      they are deleted from the index one by one
//	few members stay    the set is built anew from those, and the store frees the old one
//	otherwise           their index entries stay, and are stale. Each later write purges a leaf of the index
//
// While there are stale entries, an entry of the index counts only if the order has its score and member.
const (
	unindexedMembersMax = 1 << 13
	rebuiltMembersMax   = 1 << 18
	// gatheredBytesMax bounds the members of both.
	gatheredBytesMax = 16 << 20
	// membersPerPurge is for how many added members a write purges another leaf, so that purging keeps up with them.
	membersPerPurge = 16
)

// staleIndex follows the layout in a sorted set's meta, as two uvarints, unless entries is 0.
type staleIndex struct {
	entries int
	cursor  int // the position at which purging goes on
}

func (z sortedSet) stale() staleIndex {
	if len(z.meta) <= 1 {
		return staleIndex{}
	}
	entries, n := binary.Uvarint(z.meta[1:])
	cursor, _ := binary.Uvarint(z.meta[1+max(n, 0):])
	return staleIndex{int(entries), int(cursor)}
}

// addStale changes the number of stale entries, and moves the cursor.
func (z sortedSet) addStale(entries, passed int) {
	s := z.stale()
	if z.setLayout(layoutHashed); s.entries+entries > 0 {
		z.meta = binary.AppendUvarint(binary.AppendUvarint(z.meta, uint64(s.entries+entries)), uint64(s.cursor+passed))
	}
}

// isStale reports whether the index entry with this member and encoded score is stale.
func (z sortedSet) isStale(member, score []byte) bool {
	if z.stale().entries == 0 {
		return false
	}
	var buffer [keyBufferBytes]byte
	_, found := z.tree.Get(append(append(buffer[:0], score...), member...))
	return !found
}

// purgeLeaf removes the stale entries of the leaf at the cursor.
func (z sortedSet) purgeLeaf() {
	cursor := z.stale().cursor
	if cursor >= z.base() {
		z.addStale(0, -cursor)
		cursor = 0
	}
	deleted, kept := z.tree.DeleteInLeaf(cursor, z.base(), func(key, score []byte) bool {
		return z.isStale(key[len(scoreIndexPrefix)+memberHashBytes:], score)
	})
	z.addStale(-deleted, kept)
}

// saveChange saves a set that a command has changed, in which it has added so many members.
func (z sortedSet) saveChange(c *call, added int, event string) {
	for leaves := 1 + added/membersPerPurge; leaves > 0 && z.stale().entries > 0; leaves-- {
		z.purgeLeaf()
	}
	c.saveChange(z.key, z.size(), 'z', event)
}

// removeRanks removes the members of a span, and saves the set if that changes it.
func (z sortedSet) removeRanks(c *call, s span, event string) {
	switch {
	case s.size() == 0:
		return
	case s.size() == z.size(): // its pages are freed in the background
		c.saveChange(z.key, 0, 'z', event)
		return
	case c.level < bulkLevel || !z.indexed():
		z.removeMembers(s, c.collect(z.ranked(s, false)))
	default:
		z.removeIndexed(c, s)
	}
	z.saveChange(c, 0, event)
}

func (z sortedSet) removeIndexed(c *call, s span) {
	if kept, few := z.gather(c, min(s.size()/4, rebuiltMembersMax), span{0, s.from}, span{s.to, z.size()}); few {
		z.become(store.TypeSortedSet)
		z.buildIndex(eachScoredMember(kept))
		z.fillOrder(kept)
	} else if removed, few := z.gather(c, unindexedMembersMax, s); few {
		z.removeMembers(s, removed)
	} else {
		z.removeMembers(s, nil)
		z.addStale(s.size(), 0)
	}
}

// removeMembers removes a span from the order, and some members from the index.
func (z sortedSet) removeMembers(s span, unindexed []scoredMember) {
	z.removeRange(z.base()+s.from, z.base()+s.to)
	for _, m := range unindexed {
		z.unindex(m.member)
	}
}

// gather returns the members of some spans, unless they are more than most, or than gatheredBytesMax.
func (z sortedSet) gather(c *call, most int, spans ...span) (members []scoredMember, few bool) {
	count, bytes := 0, 0
	for _, s := range spans {
		count += s.size()
	}
	if count > most {
		return nil, false
	}
	members = slices.Grow(members, count)
	for _, s := range spans {
		for member, score := range z.ranked(s, false) {
			c.spend(memberWork + len(member))
			c.hold(member)
			if bytes += len(member); bytes > gatheredBytesMax {
				return nil, false
			}
			members = append(members, scoredMember{member, score})
		}
	}
	return members, true
}
