package pagetree

import (
	"bytes"
	"encoding/binary"
	"iter"
)

// Put sets the value of a key, and returns the value that it had.
func (t *Tree) Put(key, value []byte) (old []byte, existed bool) {
	var steps [depthTypical]step
	path, rank, found := t.seekKey(steps[:0], key)
	if !found {
		t.insert(path, rank, key, value)
		return nil, false
	}
	return t.overwrite(path, value), true
}

// Delete removes a key, and returns the value that it had.
func (t *Tree) Delete(key []byte) (old []byte, ok bool) {
	var steps [depthTypical]step
	path, _, found := t.seekKey(steps[:0], key)
	if !found {
		return nil, false
	}
	s := path.last()
	_, old, next := s.entry()
	t.update(path, t.join(s.page[:s.at], s.page[next:]), -1, inMiddle)
	return old, true
}

// InsertAt inserts an entry, which then has position i.
func (t *Tree) InsertAt(i int, key, value []byte) {
	t.checkRange(i, i)
	var steps [depthTypical]step
	t.insert(t.seekRank(steps[:0], i), i, key, value)
}

// InsertAll inserts entries from position i on. It copies each a fixed number of times, where InsertAt would copy a
// page for each. The sequence may reuse its buffers, and may read the tree.
func (t *Tree) InsertAll(i int, entries iter.Seq2[[]byte, []byte]) {
	t.checkRange(i, i)
	var encoded []byte
	count := 0
	for key, value := range entries {
		encoded = appendEntry(encoded, key, value)
		count++
	}
	if count > 0 {
		var steps [depthTypical]step
		path := t.seekRank(steps[:0], i)
		s := path.last()
		t.update(path, t.join(s.page[:s.at], encoded, s.page[s.at:]), count, t.placeOf(i))
	}
}

// SetAt replaces the value of the entry at position i.
func (t *Tree) SetAt(i int, value []byte) {
	t.checkRange(i, i+1)
	var steps [depthTypical]step
	t.overwrite(t.seekRank(steps[:0], i), value)
}

// DeleteRange removes the entries at positions [from, to). It does not read the leaves that it removes whole.
func (t *Tree) DeleteRange(from, to int) { t.deleteRange(from, to, false, t.free) }

// CutRange is DeleteRange in O(log n). It leaves the subtrees that it removes whole for the caller to free, and returns
// the numbers of their roots, which are interior pages, and how many entries are under them.
func (t *Tree) CutRange(from, to int) (roots []uint32, entries int) {
	t.deleteRange(from, to, true, func(p page, value []byte) {
		if p.level() <= 1 {
			t.free(p, value)
			return
		}
		roots, entries = append(roots, link(value).number()), entries+link(value).count()
	})
	return roots, entries
}

// Free deletes the pages of subtrees that CutRange has returned.
func (t *Tree) Free(roots []uint32) {
	for _, n := range roots {
		t.freeChildren(t.pages.Page(n))
		t.pages.DeletePage(n)
	}
}

// DeleteInLeaf removes the entries at positions [from, to) for which drop returns true, but stops at the end of the
// first leaf, which it copies once. The range must not be empty. drop may read the tree.
func (t *Tree) DeleteInLeaf(from, to int, drop func(key, value []byte) bool) (deleted, kept int) {
	t.checkRange(from, from+1)
	var steps [depthTypical]step
	path := t.seekRank(steps[:0], from)
	leaf, at := path.last().page, path.last().at
	left := append(t.pages.Alloc(len(leaf))[:0], leaf[:at]...)
	for at < len(leaf) && from+deleted+kept < to {
		key, value, next := leaf.entry(at)
		if drop(key, value) {
			deleted++
		} else {
			left, kept = append(left, leaf[at:next]...), kept+1
		}
		at = next
	}
	if deleted > 0 {
		t.update(path, append(left, leaf[at:]...), -deleted, inMiddle)
	}
	return deleted, kept
}

// deleteRange calls free for each entry that it takes out of a page. edgesLast removes whole subtrees before the one
// in which the range begins. Otherwise what is left of that one may be merged with each of them in turn.
func (t *Tree) deleteRange(from, to int, edgesLast bool, free func(p page, value []byte)) {
	t.checkRange(from, to)
	var steps [depthTypical]step
	for from < to {
		to -= t.deleteRun(t.seekRank(steps[:0], from), to-from, edgesLast, free)
	}
}

// deleteRun removes up to limit leaf entries from the end of path on, as a run of entries of the highest page that
// has such a run. It returns how many leaf entries that was.
func (t *Tree) deleteRun(path path, limit int, edgesLast bool, free func(p page, value []byte)) (deleted int) {
	for depth, s := range path {
		room := limit
		if edgesLast && s.skip > 0 {
			_, value, next := s.entry()
			room -= s.page.weight(value) - s.skip
			s.at, s.skip = next, 0
		}
		end := s.at
		for s.skip == 0 && end < len(s.page) {
			_, value, next := s.page.entry(end)
			weight := s.page.weight(value)
			if weight > room-deleted {
				break
			}
			free(s.page, value)
			deleted, end = deleted+weight, next
		}
		if deleted > 0 {
			t.update(path[:depth+1], t.join(s.page[:s.at], s.page[end:]), -deleted, inMiddle)
			return deleted
		}
	}
	panic(ErrDamaged)
}

// free deletes the pages under the entry of p that has this value.
func (t *Tree) free(p page, value []byte) {
	if p.leaf() {
		return
	}
	if p.level() > 1 {
		t.freeChildren(t.child(p, value))
	}
	t.pages.DeletePage(link(value).number())
}

func (t *Tree) freeChildren(p page) {
	for at := headerBytes; at < len(p); {
		_, value, next := p.entry(at)
		t.free(p, value)
		at = next
	}
}

func (t *Tree) insert(path path, rank int, key, value []byte) {
	s := path.last()
	t.update(path, t.withEntry(s.page, s.at, s.at, key, value), 1, t.placeOf(rank))
}

func (t *Tree) overwrite(path path, value []byte) (old []byte) {
	s := path.last()
	key, old, next := s.entry()
	if !bytes.Equal(old, value) {
		t.update(path, t.withEntry(s.page, s.at, next, key, value), 0, inMiddle)
	}
	return old
}

// withEntry returns a copy of p that has one entry in place of the bytes [from, to).
func (t *Tree) withEntry(p page, from, to int, key, value []byte) page {
	var lengths [2 * binary.MaxVarintLen64]byte
	return t.join(p[:from], appendLengths(lengths[:0], key, value), key, value, p[to:])
}

func (t *Tree) join(parts ...[]byte) page {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	joined := t.pages.Alloc(size)[:0]
	for _, part := range parts {
		joined = append(joined, part...)
	}
	return joined
}

// update replaces the last page of path by p, which stands for delta more leaf entries, and restores the tree's
// invariants from there up to the root.
func (t *Tree) update(path path, p page, delta int, place place) {
	t.length += delta
	shrunk := len(p) < len(path.last().page)
	for ; len(path) > 1; path = path[:len(path)-1] {
		s, parent := path.last(), &path[len(path)-2]
		var changed page // the parent, if its links change
		switch {
		case p.empty():
			t.pages.DeletePage(s.number)
			changed = t.relink(parent, nil)
		case len(p) > pageBytes:
			separator, _, _ := parent.entry()
			changed = t.relink(parent, t.split(p, separator, &s.number, place))
		case shrunk && len(p) < smallBytes:
			changed = t.merge(parent, p)
		}
		if changed == nil {
			t.pages.PutPage(s.number, p)
			p = t.recount(path[:len(path)-1], delta)
			break
		}
		p = changed
	}
	t.setRoot(p, place)
	if shrunk {
		t.liftRoot()
	}
}

// relink returns a copy of the page of s that has these entries in place of the entry of s.
func (t *Tree) relink(s *step, links []byte) page {
	_, _, next := s.entry()
	return t.join(s.page[:s.at], links, s.page[next:])
}

// recount adds delta to the links of a path of interior pages, and returns the new root.
func (t *Tree) recount(path path, delta int) (root page) {
	if delta == 0 {
		return t.root
	}
	root = t.join(t.root)
	for depth, s := range path {
		p := root
		if depth > 0 {
			p = t.pages.EditPage(s.number)
		}
		_, value, _ := p.entry(s.at)
		link(value).setCount(link(value).count() + delta)
	}
	return root
}
