package rediseval

// The sorted set commands that add, find and pop members.

import (
	"iter"
	"math"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() {
	register(handlers{
		"bzmpop":      func(c *call) error { return zmpop(c, true) },
		"bzpopmax":    highestScores.blockingPop,
		"bzpopmin":    lowestScores.blockingPop,
		"zadd":        func(c *call) error { return zadd(c, zaddOptions{}) },
		"zcard":       replyLength(store.TypeSortedSet),
		"zincrby":     func(c *call) error { return zadd(c, zaddOptions{incr: true}) },
		"zmpop":       func(c *call) error { return zmpop(c, false) },
		"zmscore":     func(c *call) error { return zscore(c, true) },
		"zpopmax":     highestScores.pop,
		"zpopmin":     lowestScores.pop,
		"zrandmember": zrandmember,
		"zrank":       func(c *call) error { return zrank(c, false) },
		"zrem":        zrem,
		"zrevrank":    func(c *call) error { return zrank(c, true) },
		"zscan":       zscan,
		"zscore":      func(c *call) error { return zscore(c, false) },
	})
}

type zaddOptions struct{ nx, xx, gt, lt, ch, incr bool }

// parse takes the options from the start of args, and returns the pairs of score and member that follow.
func (o *zaddOptions) parse(args [][]byte) (pairs [][]byte, err error) {
options:
	for ; len(args) > 0; args = args[1:] {
		switch arg := args[0]; {
		case is(arg, "nx"):
			o.nx = true
		case is(arg, "xx"):
			o.xx = true
		case is(arg, "gt"):
			o.gt = true
		case is(arg, "lt"):
			o.lt = true
		case is(arg, "ch"):
			o.ch = true
		case is(arg, "incr"):
			o.incr = true
		default:
			break options
		}
	}
	switch {
	case len(args) == 0 || len(args)%2 != 0:
		return nil, errSyntax
	case o.nx && o.xx:
		return nil, resp.Error("ERR XX and NX options at the same time are not compatible")
	case o.nx && (o.gt || o.lt) || o.gt && o.lt:
		return nil, resp.Error("ERR GT, LT, and/or NX options at the same time are not compatible")
	case o.incr && len(args) > 2:
		return nil, resp.Error("ERR INCR option supports a single increment-element pair")
	}
	return args, nil
}

func zadd(c *call, o zaddOptions) error {
	pairs, err := o.parse(c.args[2:])
	if err != nil {
		return err
	}
	members := make([]scoredMember, 0, 4)
	for ; len(pairs) > 0; pairs = pairs[2:] {
		score, err := parseFloat(pairs[0])
		if err != nil {
			return err
		}
		members = append(members, scoredMember{pairs[1], score})
	}
	return o.apply(c, members)
}

// apply adds the members to the command's key, and replies.
func (o zaddOptions) apply(c *call, members []scoredMember) error {
	z, err := c.sortedSet(c.args[1])
	if err != nil {
		return err
	}
	var added, changed int64
	var accepted bool
	var score float64
	for _, m := range members {
		old, found := z.score(m.member)
		if score = m.score; found && o.incr && !o.nx {
			if score += old; math.IsNaN(score) {
				return resp.Error("ERR resulting score is not a number (NaN)")
			}
		}
		accepted = !found && !o.xx || found && !(o.nx || o.gt && score <= old || o.lt && score >= old)
		if accepted && !found {
			z.add(m.member, score)
			added, changed = added+1, changed+1
		} else if accepted && score != old {
			z.rescore(m.member, old, score)
			changed++
		}
	}
	event := "zadd"
	switch {
	case o.incr:
		event = "zincr"
		c.replyScore(score, accepted)
	case o.ch:
		c.out.Int(changed)
	default:
		c.out.Int(added)
	}
	if changed > 0 {
		z.saveChange(c, int(added), event)
	}
	return nil
}

func zrem(c *call) error {
	z, err := c.sortedSet(c.args[1])
	if err != nil {
		return err
	}
	before := z.size()
	for _, member := range c.args[2:] {
		z.remove(member)
	}
	c.out.Int(int64(before - z.size()))
	if z.size() < before {
		z.saveChange(c, 0, "zrem")
	}
	return nil
}

func (c *call) replyScore(score float64, found bool) {
	if found {
		c.out.Double(score)
	} else {
		c.out.Null()
	}
}

// replyMembers replies an array of n members, with their scores if asked to.
func (c *call) replyMembers(n int, members iter.Seq2[[]byte, float64], withScores bool) {
	if withScores {
		c.beginPairs(n)
	} else {
		c.out.Array(n)
	}
	for member, score := range members {
		if withScores {
			c.beginPair()
		}
		if c.replyElement(member); withScores {
			c.out.Double(score)
		}
	}
}

func zscore(c *call, inArray bool) error {
	z, err := c.sortedSet(c.args[1])
	if err != nil {
		return err
	}
	if inArray {
		c.out.Array(len(c.args) - 2)
	}
	for _, member := range c.args[2:] {
		c.replyScore(z.score(member))
	}
	return nil
}

func zrank(c *call, reverse bool) error {
	withScore := len(c.args) == 4
	if len(c.args) > 4 {
		return c.errArity()
	}
	if withScore && !is(c.args[3], "withscore") {
		return errSyntax
	}
	z, err := c.sortedSet(c.args[1])
	if err != nil {
		return err
	}
	score, found := z.score(c.args[2])
	rank := 0
	if found {
		if rank = z.rank(score, c.args[2]); reverse {
			rank = z.size() - 1 - rank
		}
	}
	switch {
	case found && withScore:
		c.out.Array(2)
		c.out.Int(int64(rank))
		c.out.Double(score)
	case found:
		c.out.Int(int64(rank))
	case withScore:
		c.out.NullArray()
	default:
		c.out.Null()
	}
	return nil
}

func zscan(c *call) error {
	return c.scanMembers(store.TypeSortedSet, func(s *memberScan, k *key) { sortedSet{k}.scan(s) })
}

func zrandmember(c *call) error {
	return c.replySample(store.TypeSortedSet, "withscores", func(k *key, i int, withScore bool) {
		member, score := sortedSet{k}.at(i)
		if c.replyElement(member); withScore {
			c.out.Double(score)
		}
	})
}

// A scoreEnd is one of a sorted set's two ends.
type scoreEnd bool

const lowestScores, highestScores scoreEnd = false, true

// take pops up to count members, and saves the set. It replies each with its score, as a pair if nested is set.
func (e scoreEnd) take(c *call, z sortedSet, count int64, nested bool) {
	taken := z.whole().outer(count, e == highestScores)
	for member, score := range z.ranked(taken, e == highestScores) {
		if nested {
			c.out.Array(2)
		}
		c.replyElement(member)
		c.out.Double(score)
	}
	if e == highestScores {
		z.removeRanks(c, taken, "zpopmax")
	} else {
		z.removeRanks(c, taken, "zpopmin")
	}
}

func (e scoreEnd) pop(c *call) (err error) {
	count, counted := int64(1), len(c.args) == 3
	if len(c.args) > 3 {
		return errSyntax
	}
	if counted {
		if count, err = parseAtLeast(c.args[2], 0, errNotPositive); err != nil {
			return err
		}
	}
	z, err := c.sortedSet(c.args[1])
	if err != nil {
		return err
	}
	if n := int(min(count, z.length)); counted {
		c.beginPairs(n)
	} else {
		c.out.Array(2 * n)
	}
	e.take(c, z, count, counted && c.out.Protocol == resp.RESP3)
	return nil
}

func (e scoreEnd) blockingPop(c *call) error {
	last := len(c.args) - 1
	if err := c.checkTimeout(c.args[last]); err != nil {
		return err
	}
	k, err := c.firstOfType(c.args[1:last], store.TypeSortedSet)
	switch {
	case err != nil:
		return err
	case k == nil:
		c.out.NullArray()
	default:
		c.out.Array(3)
		c.out.Bulk(k.name)
		e.take(c, sortedSet{k}, 1, false)
	}
	return nil
}

func zmpop(c *call, blocking bool) error {
	p, err := c.parseMultiPop(blocking, "min", "max")
	if err != nil {
		return err
	}
	k, err := c.firstOfType(p.names, store.TypeSortedSet)
	switch {
	case err != nil:
		return err
	case k == nil:
		c.out.NullArray()
	default:
		c.out.Array(2)
		c.out.Bulk(k.name)
		c.out.Array(int(min(p.count, k.length)))
		scoreEnd(p.last).take(c, sortedSet{k}, p.count, true)
	}
	return nil
}
