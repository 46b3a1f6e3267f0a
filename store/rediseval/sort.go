package rediseval

import (
	"bytes"
	"cmp"
	"math/bits"
	"slices"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() { register(handlers{"sort": sortCommand, "sort_ro": sortCommand}) }

type sortOptions struct {
	descending, alpha bool
	unsorted          bool // BY names no key
	offset, count     int64
	by, store         []byte // nil: not given
	get               [][]byte
}

// sortItem is an element and what it is sorted by.
type sortItem struct {
	element []byte
	weight  []byte // nil if BY finds none
	score   float64
}

func sortCommand(c *call) error {
	o, err := parseSortOptions(c.args[2:], is(c.args[0], "sort"))
	if err != nil {
		return err
	}
	if c.level4Rights() && (o.by != nil && !o.unsorted || o.get != nil) && !c.rights.Allows(nil, false) {
		return resp.Error("NOPERM BY and GET of SORT need the right to read all keys")
	}
	k := c.key(c.args[1])
	items, err := c.sortItems(k, &o)
	if err != nil {
		return err
	}
	if o.unsorted && k.typ == store.TypeSet { // as Redis does wherever the order must be defined
		o.unsorted, o.alpha, o.by = false, true, nil
	}
	if !o.unsorted {
		if err := c.weigh(items, &o); err != nil {
			return err
		}
		slices.SortStableFunc(items, o.compare)
	} else if o.descending {
		slices.Reverse(items)
	}
	items = items[min(max(o.offset, 0), int64(len(items))):]
	if o.count >= 0 && o.count < int64(len(items)) {
		items = items[:o.count]
	}
	c.deliverSorted(c.project(items, o.get), o.store)
	return nil
}

func parseSortOptions(args [][]byte, mayStore bool) (o sortOptions, err error) {
	o.count = -1
	for i := 0; i < len(args); i++ {
		switch arg, left := args[i], len(args)-1-i; {
		case is(arg, "asc"), is(arg, "desc"):
			o.descending = is(arg, "desc")
		case is(arg, "alpha"):
			o.alpha = true
		case is(arg, "limit") && left >= 2:
			if o.offset, err = parseInt(args[i+1]); err != nil {
				return o, err
			}
			if o.count, err = parseInt(args[i+2]); err != nil {
				return o, err
			}
			i += 2
		case is(arg, "store") && left >= 1 && mayStore:
			i++
			o.store = args[i]
		case is(arg, "by") && left >= 1:
			i++
			o.by, o.unsorted = args[i], o.unsorted || !bytes.Contains(args[i], []byte("*"))
		case is(arg, "get") && left >= 1:
			i++
			o.get = append(o.get, args[i])
		default:
			return o, errSyntax
		}
	}
	return o, nil
}

// sortItems returns a collection's elements in its own order. If they stay in it, it returns only those within the
// limit, and takes the offset out of o.
func (c *call) sortItems(k *key, o *sortOptions) (items []sortItem, err error) {
	if !k.exists {
		return nil, nil
	}
	n, start, stop := int(k.length), []byte("0"), []byte("-1")
	if c.level >= bulkLevel && o.unsorted && (k.typ == store.TypeList || k.typ == store.TypeSortedSet) {
		s := span{0, n}.outer(k.length-min(max(o.offset, 0), k.length), !o.descending)
		if o.count >= 0 {
			s = s.outer(o.count, o.descending)
		}
		if n, o.offset = s.size(), 0; n == 0 {
			return nil, nil
		}
		start, stop = strconv.AppendInt(nil, int64(s.from), 10), strconv.AppendInt(nil, int64(s.to-1), 10)
	}
	var read [][]byte
	switch k.typ {
	case store.TypeList:
		read = [][]byte{[]byte("lrange"), k.name, start, stop}
	case store.TypeSortedSet:
		read = [][]byte{[]byte("zrange"), k.name, start, stop}
	case store.TypeSet:
		read = [][]byte{[]byte("smembers"), k.name}
	default:
		return nil, errWrongType
	}
	comparisons := bits.Len(uint(n)) // of each element
	c.spend(n * (keyWork + visitWork*comparisons))
	for _, element := range c.ask(read...).Elements {
		c.spend(len(element.Bytes) * comparisons)
		c.surcharge(memberSurcharge)
		items = append(items, sortItem{element: element.Bytes})
	}
	return items, nil
}

// ask returns the reply of a command that cannot fail.
func (c *call) ask(args ...[]byte) resp.Value {
	reply, _, _ := resp.Parse(c.invoke(resp.RESP2, args...))
	return reply
}

func (c *call) weigh(items []sortItem, o *sortOptions) (err error) {
	for i := range items {
		item := &items[i]
		if item.weight = item.element; o.by != nil {
			item.weight = c.lookUpPattern(o.by, item.element)
			c.spend(len(item.weight) * bits.Len(uint(len(items))))
		}
		if !o.alpha && len(item.weight) > 0 {
			c.surchargeFloat(item.weight)
			if item.score, err = parseFloat(bytes.TrimLeft(item.weight, " \t\n\v\f\r")); err != nil {
				return resp.Error("ERR One or more scores can't be converted into double")
			}
		}
	}
	return nil
}

func (o *sortOptions) compare(a, b sortItem) int {
	if o.descending {
		a, b = b, a
	}
	switch {
	case !o.alpha:
		return cmp.Or(cmp.Compare(a.score, b.score), bytes.Compare(a.element, b.element))
	case o.by != nil && a.weight == nil && b.weight != nil:
		return -1
	case o.by != nil && a.weight != nil && b.weight == nil:
		return 1
	}
	return bytes.Compare(a.weight, b.weight)
}

// lookUpPattern returns the string at "a*b", or the field at "a*b->field", with the element in place of the star. "#"
// is the element itself. It returns nil if there is none, and only then.
func (c *call) lookUpPattern(pattern, element []byte) []byte {
	c.spend(keyWork + len(pattern) + len(element))
	c.surcharge(memberSurcharge)
	before, after, hasStar := bytes.Cut(pattern, []byte("*"))
	if string(pattern) == "#" {
		return present(element)
	} else if !hasStar {
		return nil
	}
	suffix, field, _ := bytes.Cut(after, []byte("->"))
	if len(field) == 0 {
		suffix = after
	}
	switch k := c.key(slices.Concat(before, element, suffix)); {
	case k.exists && k.typ == store.TypeString && len(field) == 0:
		return present(k.wholeString())
	case k.exists && k.typ == store.TypeHash && len(field) > 0:
		return c.ask([]byte("hget"), k.name, field).Bytes
	}
	return nil
}

// present turns nil into the empty string.
func present(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// project returns what the patterns of GET find for each item.
func (c *call) project(items []sortItem, patterns [][]byte) (values [][]byte) {
	if patterns == nil {
		patterns = [][]byte{[]byte("#")}
	}
	for _, item := range items {
		for _, pattern := range patterns {
			values = append(values, c.lookUpPattern(pattern, item.element))
		}
	}
	return values
}

// deliverSorted replies with the values, or stores them as a list if there is a destination.
func (c *call) deliverSorted(values [][]byte, destination []byte) {
	if destination == nil {
		c.out.Array(len(values))
		for _, value := range values {
			if value == nil {
				c.out.Null()
			} else {
				c.out.Bulk(value)
			}
			c.checkReply()
		}
		return
	}
	if k := c.key(destination); len(values) == 0 {
		c.remove(k)
	} else {
		k.reset(store.TypeList)
		c.fillList(k, values)
		k.save(int64(len(values)))
		c.notify('l', "sortstore", k)
	}
	c.out.Int(int64(len(values)))
}

func (c *call) fillList(k *key, values [][]byte) {
	if c.level < bulkLevel {
		for i, value := range values {
			k.tree.InsertAt(i, nil, value)
		}
		return
	}
	for _, value := range values {
		c.hold(value) // InsertAll gathers them
	}
	k.tree.InsertAll(0, func(yield func(key, value []byte) bool) {
		slices.Values(values)(func(value []byte) bool { return yield(nil, value) })
	})
}
