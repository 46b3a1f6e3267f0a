package rediseval

// A list is a tree that is addressed by position, whose keys are empty and whose values are the elements.

import (
	"bytes"
	"math"
	"slices"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() {
	register(handlers{
		"lindex":  lindex,
		"linsert": linsert,
		"llen":    replyLength(store.TypeList),
		"lpos":    lpos,
		"lrange":  lrange,
		"lrem":    lrem,
		"lset":    lset,
		"ltrim":   ltrim,
	})
}

// listIndex returns the position that an index names, and whether the list has it.
func listIndex(k *key, arg []byte) (i int, ok bool, err error) {
	index, err := parseInt(arg)
	if index < 0 {
		index += k.length
	}
	return int(index), err == nil && index >= 0 && index < k.length, err
}

func lindex(c *call) error {
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	switch i, ok, err := listIndex(k, c.args[2]); {
	case err != nil && k.exists:
		return err
	case ok:
		_, element := k.tree.At(i)
		c.out.Bulk(element)
	default:
		c.out.Null()
	}
	return nil
}

func lset(c *call) error {
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	i, ok, err := listIndex(k, c.args[2])
	switch {
	case !k.exists:
		return errNoSuchKey
	case err != nil:
		return err
	case !ok:
		return errOutOfRange
	}
	c.checkValue(len(c.args[3]))
	k.tree.SetAt(i, c.args[3])
	c.saveChange(k, k.tree.Len(), 'l', "lset")
	c.out.OK()
	return nil
}

// listSpan parses the arguments key start stop.
func listSpan(c *call) (*key, span, error) {
	start, stop, err := parseIndexes(c.args[2], c.args[3])
	if err != nil {
		return nil, span{}, err
	}
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return nil, span{}, err
	}
	return k, indexSpan(start, stop, k.tree.Len()), nil
}

func lrange(c *call) error {
	k, s, err := listSpan(c)
	if err != nil {
		return err
	}
	c.out.Array(s.size())
	for _, element := range k.entries(s, false) {
		c.replyElement(element)
	}
	return nil
}

func ltrim(c *call) error {
	k, kept, err := listSpan(c)
	if err != nil {
		return err
	}
	// A list that loses everything is deleted whole, and its pages are freed in the background.
	if kept.size() > 0 {
		k.removeRange(kept.to, k.tree.Len())
		k.removeRange(0, kept.from)
	}
	if k.exists {
		c.saveChange(k, kept.size(), 'l', "ltrim")
	}
	c.out.OK()
	return nil
}

// A listSearch looks for the positions of an element.
type listSearch struct {
	reverse bool
	skip    int64 // matches to pass over
	count   int64 // matches to return; 0 is all
	length  int64 // elements to look at; 0 is all
}

func (s listSearch) find(c *call, k *key, element []byte) (positions []int) {
	searched := span{0, k.tree.Len()}
	if s.length > 0 {
		searched = searched.outer(s.length, s.reverse)
	}
	i, step := -1, 1
	if s.reverse {
		i, step = searched.to, -1
	}
	for _, other := range k.entries(searched, s.reverse) {
		c.spend(passWork + min(len(other), len(element)))
		c.surcharge(passWork)
		if i += step; !bytes.Equal(other, element) {
			continue
		}
		if s.skip--; s.skip >= 0 {
			continue
		}
		c.spend(memberWork)
		if positions = append(positions, i); int64(len(positions)) == s.count {
			break
		}
	}
	return positions
}

func linsert(c *call) error {
	after, err := parseEither(c.args[2], "before", "after")
	if err != nil {
		return err
	}
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	pivot := listSearch{count: 1}.find(c, k, c.args[3])
	if len(pivot) > 0 {
		if after {
			pivot[0]++
		}
		c.checkValue(len(c.args[4]))
		k.tree.InsertAt(pivot[0], nil, c.args[4])
		c.saveChange(k, k.tree.Len(), 'l', "linsert")
	} else if k.exists {
		c.out.Int(-1)
		return nil
	}
	c.out.Int(int64(k.tree.Len()))
	return nil
}

func lrem(c *call) error {
	count, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	count = max(count, -math.MaxInt64)
	positions := listSearch{reverse: count < 0, count: max(count, -count)}.find(c, k, c.args[3])
	c.out.Int(int64(len(positions)))
	if len(positions) == 0 {
		return nil
	}
	if count >= 0 {
		slices.Reverse(positions)
	}
	if c.level < bulkLevel {
		removeRuns(k, positions)
	} else {
		removeMatches(k, positions, c.args[3])
	}
	c.saveChange(k, k.tree.Len(), 'l', "lrem")
	return nil
}

// removeRuns removes the elements at descending positions, each run of neighbors at once.
func removeRuns(k *key, positions []int) {
	for len(positions) > 0 {
		run := 1
		for run < len(positions) && positions[run] == positions[0]-run {
			run++
		}
		k.removeRange(positions[run-1], positions[0]+1)
		positions = positions[run:]
	}
}

// removeMatches removes the consecutive matches of an element that are at descending positions. It goes a leaf at a
// time, until the rest is contiguous.
func removeMatches(k *key, positions []int, element []byte) {
	for gone := 0; gone < len(positions); {
		left := len(positions) - gone
		from, to := positions[left-1]-gone, positions[0]+1-gone
		if to-from == left {
			k.removeRange(from, to)
			return
		}
		deleted, _ := k.tree.DeleteInLeaf(from, to, func(_, other []byte) bool { return bytes.Equal(other, element) })
		gone += deleted
	}
}

func lpos(c *call) error {
	search, counted, err := parseLpos(c.args[3:])
	if err != nil {
		return err
	}
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	positions := search.find(c, k, c.args[2])
	if counted {
		c.out.Array(len(positions))
	} else if len(positions) == 0 {
		c.out.Null()
	}
	for _, i := range positions {
		c.out.Int(int64(i))
	}
	return nil
}

func parseLpos(args [][]byte) (s listSearch, counted bool, err error) {
	for s.count = 1; len(args) > 0 && err == nil; args = args[2:] {
		switch {
		case len(args) < 2:
			return s, false, errSyntax
		case is(args[0], "rank"):
			var rank int64
			if rank, err = parseNegatable(args[1]); err == nil && rank == 0 {
				err = resp.Error("ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... " +
					"or use negative to start from the end of the list")
			}
			s.reverse, s.skip = rank < 0, max(rank, -rank)-1
		case is(args[0], "count"):
			s.count, err = parseAtLeast(args[1], 0, "ERR COUNT can't be negative")
			counted = true
		case is(args[0], "maxlen"):
			s.length, err = parseAtLeast(args[1], 0, "ERR MAXLEN can't be negative")
		default:
			err = errSyntax
		}
	}
	return s, counted, err
}
