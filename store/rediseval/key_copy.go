package rediseval

import (
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval/internal/pagetree"
)

// copyTo gives another key the value and deadline of this one, in O(size).
func (k *key) copyTo(dst *key) {
	if k.isPagedString() {
		k.copyPagesTo(dst)
		return
	}
	k.run.spend(int(k.pages.Bytes) * copyWork)                             // first: InsertAll gathers all entries in memory before it spends any
	k.run.surcharge(min(int(k.length), listedMembersMax) * visitSurcharge) // the root may hold them all
	dst.reset(k.typ)
	dst.value, dst.meta, dst.length = k.value, k.meta, k.length
	if k.typ != store.TypeString {
		dst.tree.InsertAll(0, k.tree.Ascend(0))
	}
	dst.write(k.deadline())
}

// moveTo is copyTo and delete. Within a slot, the pages stay where they are.
func (k *key) moveTo(dst *key) {
	if k.isPagedString() {
		k.movePagesTo(dst)
		return
	}
	if k.slot != dst.slot || k.typ == store.TypeString {
		k.copyTo(dst)
	} else {
		dst.reset(k.typ)
		dst.meta, dst.length, dst.pages = k.meta, k.length, k.pages
		*dst.tree = *pagetree.Open((*pages)(dst), k.tree.Root())
		dst.write(k.deadline())
	}
	k.delete()
}
