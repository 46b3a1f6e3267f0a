package rediseval

import (
	"bytes"
	"cmp"
	"iter"
	"math"
	"slices"
	"sort"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// A sortedSet keeps up to two maps in its tree. Its methods change the tree; the caller saves.
//
//	key                      value
//	| 0 | hashed key |       | score |     the index, which only layoutHashed has
//	| score | member |       empty         the order; a score never begins with 0
//
// The order comes last, so that rising scores, such as times, fill their pages. The index may have stale entries: see
// sortedset_removal.go.
type sortedSet struct{ *key }

type scoredMember struct {
	member []byte
	score  float64
}

var scoreIndexPrefix = []byte{0}

func (c *call) sortedSet(name []byte) (sortedSet, error) {
	k, err := c.typed(name, store.TypeSortedSet)
	return sortedSet{k}, err
}

func (z sortedSet) indexed() bool { return z.layout() == layoutHashed }

// base returns the position in the tree at which the order begins.
func (z sortedSet) base() int {
	if z.indexed() {
		return (z.tree.Len() + z.stale().entries) / 2
	}
	return 0
}

func (z sortedSet) size() int   { return z.tree.Len() - z.base() }
func (z sortedSet) whole() span { return span{0, z.size()} }

func (z sortedSet) at(rank int) (member []byte, score float64) {
	key, _ := z.tree.At(z.base() + rank)
	return cutScore(key)
}

// ranked yields the members that have the ranks of a span.
func (z sortedSet) ranked(s span, reverse bool) iter.Seq2[[]byte, float64] {
	return func(yield func(member []byte, score float64) bool) {
		base := z.base()
		z.entries(span{base + s.from, base + s.to}, reverse)(func(key, _ []byte) bool { return yield(cutScore(key)) })
	}
}

func (z sortedSet) members() iter.Seq2[[]byte, float64] { return z.ranked(z.whole(), false) }

func (z sortedSet) score(member []byte) (score float64, found bool) {
	if z.indexed() {
		var buffer [keyBufferBytes]byte
		value, found := z.tree.Get(appendIndexKey(buffer[:0], member))
		if !found || z.isStale(member, value) {
			return 0, false
		}
		_, score = cutScore(value)
		return score, true
	}
	z.run.spend(passWork * z.size())
	z.run.surcharge(passWork / 2 * z.size())
	for key := range z.tree.Ascend(0) {
		if bytes.HasSuffix(key, member) {
			if other, score := cutScore(key); len(other) == len(member) {
				return score, true
			}
		}
	}
	return 0, false
}

// add adds a member that is not in the set.
func (z sortedSet) add(member []byte, score float64) {
	z.run.checkValue(len(member))
	if !z.indexed() && (z.size() >= listedMembersMax || len(member) > listedBytesMax) {
		z.buildIndex(z.members())
	}
	if z.write(member, score) {
		z.addStale(-1, 0)
	}
}

func (z sortedSet) rescore(member []byte, old, score float64) {
	var buffer [keyBufferBytes]byte
	z.tree.Delete(appendOrderKey(buffer[:0], old, member))
	z.write(member, score)
}

// write reports whether the index had an entry for the member.
func (z sortedSet) write(member []byte, score float64) (replaced bool) {
	var keyBuffer, indexBuffer [keyBufferBytes]byte
	key := appendOrderKey(keyBuffer[:0], score, member)
	z.tree.Put(key, nil)
	if z.indexed() {
		_, replaced = z.tree.Put(appendIndexKey(indexBuffer[:0], member), key[:len(key)-len(member)])
	}
	return replaced
}

func (z sortedSet) remove(member []byte) {
	if score, found := z.score(member); found {
		var buffer [keyBufferBytes]byte
		z.tree.Delete(appendOrderKey(buffer[:0], score, member))
		z.unindex(member)
	}
}

func (z sortedSet) unindex(member []byte) {
	if z.indexed() {
		var buffer [keyBufferBytes]byte
		z.tree.Delete(appendIndexKey(buffer[:0], member))
	}
}

// rank returns how many members sort before this score and member.
func (z sortedSet) rank(score float64, member []byte) int {
	var buffer [keyBufferBytes]byte
	rank, _ := z.tree.Rank(appendOrderKey(buffer[:0], score, member))
	return rank - z.base()
}

// A bound is a place between members: just before or just after those that equal its score, or its member.
type bound struct {
	scoredMember
	after bool
	last  bool // after every member
}

func (z sortedSet) rankOfScore(b bound) int {
	switch {
	case !b.after:
		return z.rank(b.score, nil)
	case math.IsInf(b.score, 1):
		return z.size()
	}
	return z.rank(math.Nextafter(b.score, math.Inf(1)), nil)
}

// rankOfMember is meaningful if the members are in order, as they are if all have the same score.
func (z sortedSet) rankOfMember(b bound) int {
	if b.last || z.size() == 0 {
		return z.size()
	}
	member := b.member
	if b.after {
		member = append(slices.Clip(member), 0)
	}
	_, lowest := z.at(0)
	if _, highest := z.at(z.size() - 1); lowest == highest {
		return z.rank(lowest, member)
	}
	return sort.Search(z.size(), func(rank int) bool {
		other, _ := z.at(rank)
		return bytes.Compare(other, member) >= 0
	})
}

// buildIndex puts the index of these members at the start of the tree.
func (z sortedSet) buildIndex(members iter.Seq2[[]byte, float64]) {
	var index []field
	for member, score := range members {
		key := appendIndexKey(make([]byte, 0, 1+memberHashBytes+len(member)+scoreBytesMax), member)
		index = append(index, field{key, appendScore(key[len(key):], score)})
	}
	sortFields(index)
	z.tree.InsertAll(0, eachField(index))
	z.setLayout(layoutHashed)
}

// storeSortedSet ends a command such as ZUNIONSTORE: it replaces a key by a sorted set of distinct members.
func (c *call) storeSortedSet(name []byte, members []scoredMember, event string) {
	z := sortedSet{c.key(name)}
	c.storeResult(z.key, store.TypeSortedSet, len(members), 'z', event, func() { z.fill(members) })
}

// fill puts distinct members in an empty set.
func (z sortedSet) fill(members []scoredMember) {
	isLong := func(m scoredMember) bool { return len(m.member) > listedBytesMax }
	if len(members) > listedMembersMax || slices.ContainsFunc(members, isLong) {
		z.buildIndex(eachScoredMember(members))
	}
	sortScoredMembers(members)
	z.fillOrder(members)
}

// fillOrder puts sorted members in an empty order.
func (z sortedSet) fillOrder(members []scoredMember) {
	z.tree.InsertAll(z.tree.Len(), func(yield func(key, value []byte) bool) {
		var key []byte
		for _, m := range members {
			if key = appendOrderKey(key[:0], m.score, m.member); !yield(key, nil) {
				return
			}
		}
	})
}

func (z sortedSet) scan(s *memberScan) {
	if !z.indexed() {
		for member, score := range z.members() {
			if s.add(member) {
				s.found = append(s.found, resp.AppendFloat(nil, score))
			}
		}
		return
	}
	s.hashed(z.key, scoreIndexPrefix, func(member, value []byte) {
		if z.isStale(member, value) || !s.add(member) {
			return
		}
		// Here alone, Redis prints 17 digits.
		if _, score := cutScore(value); math.IsInf(score, 0) {
			s.found = append(s.found, resp.AppendFloat(nil, score))
		} else {
			s.found = append(s.found, strconv.AppendFloat(nil, score, 'g', 17, 64))
		}
	})
}

func (c *call) collect(members iter.Seq2[[]byte, float64]) (collected []scoredMember) {
	for member, score := range members {
		c.spend(memberWork + len(member))
		c.hold(member)
		collected = append(collected, scoredMember{member, score})
	}
	return collected
}

func eachScoredMember(members []scoredMember) iter.Seq2[[]byte, float64] {
	return func(yield func(member []byte, score float64) bool) {
		for _, m := range members {
			if !yield(m.member, m.score) {
				return
			}
		}
	}
}

func sortScoredMembers(members []scoredMember) {
	slices.SortFunc(members, func(a, b scoredMember) int {
		if a.score != b.score {
			return cmp.Compare(a.score, b.score)
		}
		return bytes.Compare(a.member, b.member)
	})
}

func appendIndexKey(dst, member []byte) []byte {
	return appendHashedKey(append(dst, scoreIndexPrefix...), member)
}

func appendOrderKey(dst []byte, score float64, member []byte) []byte {
	return append(appendScore(dst, score), member...)
}

const scoreBytesMax = 10

// appendScore appends bytes that sort as the scores do, and that are few for a round number. The score becomes an
// unsigned integer, 2^63 plus or minus the bits of its magnitude, so -0 is 0. That is written from the top in groups
// of 7 bits, each followed by a bit that is set if another group follows. Trailing groups of zeros are left out: 0
// takes one byte, 100 three, and a time in milliseconds eight.
func appendScore(dst []byte, score float64) []byte {
	bits := math.Float64bits(math.Abs(score))
	if score < 0 {
		bits = -bits
	}
	for bits += 1 << 63; bits<<7 != 0; bits <<= 7 {
		dst = append(dst, byte(bits>>56)|1)
	}
	return append(dst, byte(bits>>56))
}

// cutScore decodes the score at the start of b, and returns what follows it.
func cutScore(b []byte) (rest []byte, score float64) {
	var bits uint64
	for i, group := range b {
		bits |= uint64(group&^1) << 56 >> (7 * i)
		if group&1 == 0 {
			rest = b[i+1:]
			break
		}
	}
	if bits < 1<<63 {
		return rest, -math.Float64frombits(1<<63 - bits)
	}
	return rest, math.Float64frombits(bits - 1<<63)
}
