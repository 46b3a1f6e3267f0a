package rediseval

import (
	"cmp"
	"iter"
	"math"
	"slices"
)

// A scoredSet is a set or a sorted set.
type scoredSet interface {
	size() int
	members() iter.Seq2[[]byte, float64]
	score(member []byte) (float64, bool)
}

type weightedSet struct {
	scoredSet
	weight float64
}

// operands are the inputs of a union, an intersection or a difference.
type operands struct {
	c         *call
	sets      []weightedSet
	aggregate aggregate
}

func (o *operands) add(s scoredSet) { o.sets = append(o.sets, weightedSet{s, 1}) }

// sortBySize puts the smallest set first. Sums of floats depend on the order, and this is the one that Redis uses.
func (o *operands) sortBySize() {
	slices.SortStableFunc(o.sets, func(a, b weightedSet) int { return cmp.Compare(a.size(), b.size()) })
}

func (o *operands) lookUp(s weightedSet, member []byte) (float64, bool) {
	o.c.spend(memberWork + len(member))
	return s.score(member)
}

// An aggregate says how the scores of one member in several sets are combined.
type aggregate int

const (
	aggregateSum aggregate = iota
	aggregateMin
	aggregateMax
)

func (a aggregate) of(sofar, score float64) float64 {
	switch {
	case a == aggregateSum:
		return zeroIfNaN(sofar + score)
	case a == aggregateMin && score < sofar, a == aggregateMax && score > sofar:
		return score
	}
	return sofar
}

// weigh rounds its product, so that no compiler fuses it with the sum that follows.
func (s weightedSet) weigh(score float64) float64 { return float64(score * s.weight) }

func zeroIfNaN(f float64) float64 {
	if math.IsNaN(f) {
		return 0
	}
	return f
}

// A setOperation yields each member of its result once.
type setOperation func(*operands) iter.Seq2[[]byte, float64]

func union(o *operands) iter.Seq2[[]byte, float64] {
	o.sortBySize()
	o.expectHeld(2 * o.sets[len(o.sets)-1].size()) // here, and by the caller
	var result []scoredMember
	positions := map[string]int{}
	for _, s := range o.sets {
		for member, score := range s.members() {
			o.c.spend(memberWork + len(member))
			score = zeroIfNaN(s.weigh(score))
			if i, ok := positions[string(member)]; ok {
				result[i].score = o.aggregate.of(result[i].score, score)
			} else {
				o.c.hold(member)
				positions[string(member)] = len(result)
				result = append(result, scoredMember{member, score})
			}
		}
	}
	return eachScoredMember(result)
}

func intersection(o *operands) iter.Seq2[[]byte, float64] {
	o.sortBySize()
	return func(yield func([]byte, float64) bool) {
	candidates:
		for member, score := range o.sets[0].members() {
			score = zeroIfNaN(o.sets[0].weigh(score))
			for _, s := range o.sets[1:] {
				other, found := o.lookUp(s, member)
				if !found {
					continue candidates
				}
				score = o.aggregate.of(score, s.weigh(other))
			}
			if !yield(member, score) {
				return
			}
		}
	}
}

func difference(o *operands) iter.Seq2[[]byte, float64] {
	left := o.sets[0].size()
	for _, s := range o.sets[1:] {
		left -= s.size()
	}
	o.expectHeld(left)
	gathered, others := o.gatherSmallSets()
	return func(yield func([]byte, float64) bool) {
	candidates:
		for member, score := range o.sets[0].members() {
			if gathered[string(member)] {
				continue
			}
			for _, s := range others {
				if _, found := o.lookUp(s, member); found {
					continue candidates
				}
			}
			if !yield(member, score) {
				return
			}
		}
	}
}

// gatherSmallSets unites the sets that are much smaller than the first, so that subtracting many of them costs their
// sizes, and not a lookup in each for every member. It leaves most of the command's memory to the result.
func (o *operands) gatherSmallSets() (gathered map[string]bool, others []weightedSet) {
	gathered = map[string]bool{}
	for _, s := range o.sets[1:] {
		if o.c.level < bulkLevel || s.size() > o.sets[0].size()/8 || o.c.held > heldBytesMax/8 {
			others = append(others, s)
			continue
		}
		for member := range s.members() {
			o.c.spend(memberWork + len(member))
			o.c.hold(member)
			gathered[string(member)] = true
		}
	}
	return gathered, others
}

// expectHeld aborts the transaction before the work if the command could not hold so many members.
func (o *operands) expectHeld(members int) {
	if o.c.level >= bulkLevel && members*heldMemberBytes > heldBytesMax {
		o.c.abort(errTooMuchWork)
	}
}

// countCommon returns the size of the intersection, or limit if that is lower and not 0.
func (o *operands) countCommon(limit int64) (n int64) {
	for range intersection(o) {
		o.c.spend(passWork)
		if n++; n == limit {
			break
		}
	}
	return n
}

// parseCardinalityLimit parses the options of SINTERCARD and ZINTERCARD.
func parseCardinalityLimit(args [][]byte) (limit int64, err error) {
	for ; len(args) > 0 && err == nil; args = args[2:] {
		if len(args) < 2 || !is(args[0], "limit") {
			return 0, errSyntax
		}
		limit, err = parseAtLeast(args[1], 0, errLimitBelow0)
	}
	return limit, err
}
