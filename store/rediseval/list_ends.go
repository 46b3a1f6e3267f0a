package rediseval

// The commands that push and pop. The blocking forms reply at once, as they do inside MULTI.

import (
	"slices"

	"github.com/ostraka-db/ostraka/store"
)

func init() {
	register(handlers{
		"blmove":     func(c *call) error { return lmove(c, c.args[5:]) },
		"blmpop":     func(c *call) error { return lmpop(c, true) },
		"blpop":      listLeft.blockingPop,
		"brpop":      listRight.blockingPop,
		"brpoplpush": func(c *call) error { return moveElement(c, listRight, listLeft, c.args[3:]) },
		"lmove":      func(c *call) error { return lmove(c, nil) },
		"lmpop":      func(c *call) error { return lmpop(c, false) },
		"lpop":       listLeft.pop,
		"lpush":      func(c *call) error { return listLeft.push(c, true) },
		"lpushx":     func(c *call) error { return listLeft.push(c, false) },
		"rpop":       listRight.pop,
		"rpoplpush":  func(c *call) error { return moveElement(c, listRight, listLeft, nil) },
		"rpush":      func(c *call) error { return listRight.push(c, true) },
		"rpushx":     func(c *call) error { return listRight.push(c, false) },
	})
}

// A listEnd is one of a list's two ends.
type listEnd bool

const listLeft, listRight listEnd = false, true

func (e listEnd) event(left, right string) string {
	if e == listRight {
		return right
	}
	return left
}

// add pushes elements, one after the other, and saves the list.
func (e listEnd) add(c *call, k *key, elements ...[]byte) {
	for _, element := range elements {
		c.checkValue(len(element))
	}
	at, order := 0, slices.Backward[[][]byte]
	if e == listRight {
		at, order = k.tree.Len(), slices.All
	}
	if len(elements) == 1 {
		k.tree.InsertAt(at, nil, elements[0])
	} else {
		k.tree.InsertAll(at, func(yield func(key, value []byte) bool) {
			order(elements)(func(_ int, element []byte) bool { return yield(nil, element) })
		})
	}
	c.saveChange(k, k.tree.Len(), 'l', e.event("lpush", "rpush"))
}

// take pops and replies up to count elements, in an array if asked to, and saves the list.
func (e listEnd) take(c *call, k *key, count int64, inArray bool) {
	taken := span{0, k.tree.Len()}.outer(count, e == listRight)
	if inArray {
		c.out.Array(taken.size())
	}
	for _, element := range k.entries(taken, e == listRight) {
		c.replyElement(element)
	}
	if taken.size() > 0 {
		k.removeRange(taken.from, taken.to)
		c.saveChange(k, k.tree.Len(), 'l', e.event("lpop", "rpop"))
	}
}

func (e listEnd) push(c *call, create bool) error {
	k, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	if create || k.exists {
		e.add(c, k, c.args[2:]...)
	}
	c.out.Int(int64(k.tree.Len()))
	return nil
}

func (e listEnd) pop(c *call) (err error) {
	count, counted := int64(1), len(c.args) == 3
	if len(c.args) > 3 {
		return c.errArity()
	}
	if counted {
		if count, err = parseAtLeast(c.args[2], 0, errNotPositive); err != nil {
			return err
		}
	}
	k, err := c.typed(c.args[1], store.TypeList)
	switch {
	case err != nil:
		return err
	case k.exists:
		e.take(c, k, count, counted)
	case counted:
		c.out.NullArray()
	default:
		c.out.Null()
	}
	return nil
}

func (e listEnd) blockingPop(c *call) error {
	last := len(c.args) - 1
	if err := c.checkTimeout(c.args[last]); err != nil {
		return err
	}
	return e.popFirstList(c, c.args[1:last], 1, false)
}

func lmpop(c *call, blocking bool) error {
	p, err := c.parseMultiPop(blocking, "left", "right")
	if err != nil {
		return err
	}
	return listEnd(p.last).popFirstList(c, p.names, p.count, true)
}

func (e listEnd) popFirstList(c *call, names [][]byte, count int64, inArray bool) error {
	k, err := c.firstOfType(names, store.TypeList)
	switch {
	case err != nil:
		return err
	case k == nil:
		c.out.NullArray()
	default:
		c.out.Array(2)
		c.out.Bulk(k.name)
		e.take(c, k, count, inArray)
	}
	return nil
}

func lmove(c *call, timeout [][]byte) error {
	from, err := parseEither(c.args[3], "left", "right")
	if err != nil {
		return err
	}
	to, err := parseEither(c.args[4], "left", "right")
	if err != nil {
		return err
	}
	return moveElement(c, listEnd(from), listEnd(to), timeout)
}

// moveElement evaluates LMOVE and its kin. timeout has one argument in the blocking forms.
func moveElement(c *call, from, to listEnd, timeout [][]byte) error {
	if len(timeout) > 0 {
		if err := c.checkTimeout(timeout[0]); err != nil {
			return err
		}
	}
	src, err := c.typed(c.args[1], store.TypeList)
	if err != nil {
		return err
	}
	if !src.exists {
		c.out.Null()
		return nil
	}
	dst, err := c.typed(c.args[2], store.TypeList)
	if err != nil {
		return err
	}
	taken := span{0, src.tree.Len()}.outer(1, from == listRight)
	_, element := src.tree.At(taken.from)
	// The source is saved last: if it is also the destination, it is never seen empty, and keeps its TTL.
	src.tree.DeleteRange(taken.from, taken.to)
	to.add(c, dst, element)
	c.saveChange(src, src.tree.Len(), 'l', from.event("lpop", "rpop"))
	c.out.Bulk(element)
	return nil
}
