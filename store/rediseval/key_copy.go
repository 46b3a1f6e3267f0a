package rediseval

import (
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval/internal/pagetree"
)

const (
	// rewrittenBytesMax is the size up to which a copy is written anew. The store copies the pages of a larger key,
	// for which it goes through all that the transaction has written.
	rewrittenBytesMax = 256 << 10
	// copyWorkMax is the most that such a copy counts. So a key of any size can be copied, but only a few times in one
	// transaction.
	copyWorkMax = workMax / 8
	// spanningBytesMax is what a transaction across shards may read.
	spanningBytesMax = 64 << 20

	errNoRoomForCopy = resp.Error("OOM the copy would not fit within 'maxmemory', and nothing was written. " +
		"Delete keys, or raise the limit.")
)

// copyTo gives another key the value and deadline of this one, in O(size).
func (k *key) copyTo(dst *key) { k.transfer(dst, false) }

// moveTo is copyTo and delete. Within a slot, the pages stay where they are.
func (k *key) moveTo(dst *key) {
	if k.slot == dst.slot && (k.typ != store.TypeString || k.isPagedString()) {
		k.copyHead(dst, k.pages.ID)
	} else {
		k.transfer(dst, true)
	}
	k.delete()
}

// transfer is copyTo. move means that the caller deletes this key.
func (k *key) transfer(dst *key, move bool) {
	r := k.run
	if r.tx.IsScratch() && k.bytes() > spanningBytesMax {
		r.abort(redis.ErrTransactionTooLarge)
	}
	g, _ := k.garbage()
	size := k.pages.Bytes + g.Bytes
	// The length is for a string, which may have few pages and many zeros.
	if r.level < bulkLevel || r.tx.IsScratch() || max(size, k.length) <= rewrittenBytesMax {
		k.rewrite(dst)
		return
	}
	r.spend(int(min(size*copyWork, copyWorkMax)))
	id := r.tx.NewPagesID(uint16(dst.slot), shard.SlotKey(dst.slot))
	r.must(r.tx.CopyPages(uint16(k.slot), k.pages.ID, uint16(dst.slot), id, size, move))
	if !move && r.capacity > 0 && r.store.Stats().Bytes+r.tx.Growth() > r.capacity {
		r.abort(errNoRoomForCopy)
	}
	k.copyHead(dst, id)
}

// copyHead gives another key this one's head, with the pages of an ID.
func (k *key) copyHead(dst *key, id []byte) {
	dst.reset(k.typ)
	dst.meta, dst.length, dst.pages = k.meta, k.length, k.pages
	if dst.pages.ID = id; k.typ != store.TypeString {
		*dst.tree = *pagetree.Open((*pages)(dst), k.tree.Root())
	}
	dst.write(k.deadline())
}

// rewrite copies the value by reading it and writing it anew, so the transaction holds all of it.
func (k *key) rewrite(dst *key) {
	if k.isPagedString() {
		k.rewriteString(dst)
		return
	}
	// First, because InsertAll gathers all entries in memory before it spends any.
	k.run.spend(int(k.pages.Bytes) * copyWork)
	k.run.surcharge(min(int(k.length), listedMembersMax) * visitSurcharge) // the root may hold them all
	dst.reset(k.typ)
	dst.value, dst.meta, dst.length = k.value, k.meta, k.length
	if k.typ != store.TypeString {
		dst.tree.InsertAll(0, k.tree.Ascend(0))
	}
	dst.write(k.deadline())
}
