package rediseval

import (
	"math/bits"

	"github.com/ostraka-db/ostraka/store"
)

// bulkLevel is the format level from which ranges are cut out by subtrees, and keys are copied by pages.
const bulkLevel = 5

// removeRange removes the entries of the tree at the positions [from, to), in O(log n). The store frees their pages
// later; see store.Garbage.
func (k *key) removeRange(from, to int) {
	if k.run.level < bulkLevel {
		k.tree.DeleteRange(from, to)
		return
	}
	roots, entries := k.tree.CutRange(from, to)
	if len(roots) == 0 {
		return
	}
	g, usable := k.garbage()
	if !usable {
		k.tree.Free(roots)
		return
	}
	high, low := bits.Mul64(uint64(k.pages.Bytes), uint64(entries))
	estimate, _ := bits.Div64(high, low, uint64(entries+k.tree.Len()))
	g.Roots = append(g.Roots, roots...)
	k.putGarbage(g, int64(estimate))
}

// garbage returns the key's garbage, if it has any. It is not usable if the tree has a page of that number.
func (k *key) garbage() (g store.Garbage, usable bool) {
	if k.run.level < bulkLevel || k.pages.ID == nil || k.typ == store.TypeString {
		return g, false
	}
	e, found := k.run.tx.Get(uint16(k.slot), (*pages)(k).keyOf(store.GarbagePage))
	k.run.spend(keyWork + len(e.Value))
	g, usable = store.DecodeGarbage(e.Value)
	return g, usable || !found
}

// putGarbage stores g, after it has moved some bytes from the head's count to that of g.
func (k *key) putGarbage(g store.Garbage, bytes int64) {
	k.mayWrite()
	g.Bytes, k.pages.Bytes = g.Bytes+bytes, k.pages.Bytes-bytes
	name := (*pages)(k).keyOf(store.GarbagePage)
	if g.Bytes == 0 && len(g.Roots) == 0 {
		k.run.tx.Delete(uint16(k.slot), name)
		return
	}
	k.run.must(k.run.tx.Put(name, store.Entry{Slot: uint16(k.slot), Value: g.Append(nil)}))
}

// correctBytes makes the head's count of bytes exact once all garbage is freed. Until then it keeps it from going
// below zero, which an estimate that was too high would cause.
func (k *key) correctBytes() {
	switch g, usable := k.garbage(); {
	case !usable:
	case len(g.Roots) == 0 && g.Bytes != 0:
		k.putGarbage(g, -g.Bytes)
	case k.pages.Bytes < 0:
		k.putGarbage(g, k.pages.Bytes)
	}
}
