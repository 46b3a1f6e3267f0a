package watch

import (
	"bytes"
	"math/rand/v2"
)

// index finds the watches that contain a key. Watches of single keys are in a hash table. Watches of ranges are in an
// interval tree: a treap ordered by start, in which each node knows the highest end in its subtree (its reach).
//
//	             [d,k) reach ∞
//	            /             \        A lookup enters a subtree only if its reach is above the key,
//	[b,c) reach m             [h,∞)    and a right subtree only if the key is not below the node's start.
//	   \
//	  [c,m) reach m
//
// A watch is in at most one index.
type index struct {
	keys   map[string][]*watch
	ranges *watch
	count  int
	// events counts the watches of keyspace events.
	events int
}

// indexNode is a watch's place in an index.
type indexNode struct {
	left, right *watch
	priority    uint64
	// reach is the highest end in the subtree, unless one of its ranges is endless.
	reach   []byte
	endless bool
}

func (x *index) add(w *watch) {
	x.count++
	if w.events {
		x.events++
	}
	if w.single {
		if x.keys == nil {
			x.keys = make(map[string][]*watch)
		}
		x.keys[string(w.start)] = append(x.keys[string(w.start)], w)
		return
	}
	w.node = indexNode{priority: rand.Uint64()}
	x.ranges = x.ranges.insert(w)
}

// remove takes a watch out that is in the index.
func (x *index) remove(w *watch) {
	x.count--
	if w.events {
		x.events--
	}
	if !w.single {
		x.ranges = x.ranges.remove(w)
		w.node = indexNode{}
		return
	}
	same := x.keys[string(w.start)]
	for i, other := range same {
		if other == w {
			last := len(same) - 1
			same[i], same[last] = same[last], nil
			same = same[:last]
			break
		}
	}
	if len(same) == 0 {
		delete(x.keys, string(w.start))
	} else {
		x.keys[string(w.start)] = same
	}
}

// match appends the watches that a key belongs to.
func (x *index) match(key []byte, to []*watch) []*watch {
	if len(x.keys) > 0 {
		to = append(to, x.keys[string(key)]...)
	}
	return x.ranges.match(key, to)
}

// each calls fn for all watches.
func (x *index) each(fn func(*watch)) {
	for _, same := range x.keys {
		for _, w := range same {
			fn(w)
		}
	}
	x.ranges.each(fn)
}

// drain takes all watches out and calls fn for each.
func (x *index) drain(fn func(*watch)) {
	all := *x
	*x = index{}
	all.each(func(w *watch) {
		w.node = indexNode{}
		fn(w)
	})
}

// before is the order of the treap; serial numbers break ties.
func (w *watch) before(other *watch) bool {
	if c := bytes.Compare(w.start, other.start); c != 0 {
		return c < 0
	}
	return w.serial < other.serial
}

// insert returns the subtree w with another watch in it.
func (w *watch) insert(added *watch) *watch {
	switch {
	case w == nil:
		added.measure()
		return added
	case added.node.priority > w.node.priority:
		added.node.left, added.node.right = w.split(added)
		added.measure()
		return added
	case added.before(w):
		w.node.left = w.node.left.insert(added)
	default:
		w.node.right = w.node.right.insert(added)
	}
	w.measure()
	return w
}

// split cuts the subtree w into what comes before a watch and what comes after it.
func (w *watch) split(at *watch) (before, after *watch) {
	if w == nil {
		return nil, nil
	}
	if w.before(at) {
		w.node.right, after = w.node.right.split(at)
		w.measure()
		return w, after
	}
	before, w.node.left = w.node.left.split(at)
	w.measure()
	return before, w
}

// remove returns the subtree w without a watch in it.
func (w *watch) remove(gone *watch) *watch {
	switch {
	case w == nil:
		return nil
	case w == gone:
		return merge(w.node.left, w.node.right)
	case gone.before(w):
		w.node.left = w.node.left.remove(gone)
	default:
		w.node.right = w.node.right.remove(gone)
	}
	w.measure()
	return w
}

// merge joins two subtrees, all of the first before all of the second.
func merge(a, b *watch) *watch {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.node.priority > b.node.priority:
		a.node.right = merge(a.node.right, b)
		a.measure()
		return a
	}
	b.node.left = merge(a, b.node.left)
	b.measure()
	return b
}

// measure recomputes the subtree's reach.
func (w *watch) measure() {
	w.node.reach, w.node.endless = w.end, len(w.end) == 0
	for _, below := range []*watch{w.node.left, w.node.right} {
		if below == nil {
			continue
		}
		w.node.endless = w.node.endless || below.node.endless
		if bytes.Compare(below.node.reach, w.node.reach) > 0 {
			w.node.reach = below.node.reach
		}
	}
}

func (w *watch) match(key []byte, to []*watch) []*watch {
	for w != nil && (w.node.endless || bytes.Compare(key, w.node.reach) < 0) {
		to = w.node.left.match(key, to)
		if bytes.Compare(key, w.start) < 0 {
			return to
		}
		if len(w.end) == 0 || bytes.Compare(key, w.end) < 0 {
			to = append(to, w)
		}
		w = w.node.right
	}
	return to
}

func (w *watch) each(fn func(*watch)) {
	if w == nil {
		return
	}
	left, right := w.node.left, w.node.right
	left.each(fn)
	fn(w)
	right.each(fn)
}
