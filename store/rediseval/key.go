package rediseval

import (
	"encoding/binary"
	"fmt"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval/internal/pagetree"
)

// key is a key as its transaction sees it. The body of a collection's store.Head is
//
//	length of meta, uvarint │ meta │ root of the tree
type key struct {
	run    *run
	db     int
	name   []byte
	stored []byte
	slot   shard.Slot

	exists    bool
	typ       store.Type
	version   store.Version
	expiresAt store.Time
	value     []byte // of a plain string

	// Of a collection. The caller of save has changed tree and meta. A paged string has length and pages.
	tree   *pagetree.Tree
	meta   []byte // the family's own
	length int64
	pages  store.Pages
}

const (
	// keepDeadline, as a deadline, keeps the one that the key has, or its lease.
	keepDeadline = -1
	// keyWork is what looking up a key or a page costs.
	keyWork = 256
	// copyWork is what copying a byte of a collection costs. See copyWorkMax.
	copyWork = 8
	// farDeadline and later ones are stored without the offset, which could make them overflow.
	farDeadline = 1 << 62
)

// load returns the transaction's one *key for a name.
func (r *run) load(db int, name []byte) *key {
	if k := r.keys.find(db, name); k != nil {
		return k
	}
	slot, stored := shard.SlotIn(db, name), shard.StoredKey(db, name)
	switch {
	case db == 0 && shard.IsReserved(name):
		r.abort(resp.Error("ERR the key begins with the 16 bytes that are reserved for internal use"))
	case len(stored) > r.store.Limits().KeyBytesMax:
		r.abort(resp.Error(fmt.Sprintf("ERR the key is too long: the limit is %d bytes",
			r.store.Limits().KeyBytesMax-len(stored)+len(name))))
	}
	r.useSlot(slot)
	r.spend(keyWork + 8*len(name)) // the name is kept, twice, until the transaction ends
	r.surcharge(keySurcharge)
	k := r.keys.add(r, db, name)
	k.stored, k.slot = stored, slot
	if db == 0 && len(name) > 0 {
		k.stored = k.name
	}
	e, ok := r.tx.Get(uint16(slot), stored)
	if ok && e.ExpiresAt != 0 && e.ExpiresAt <= r.shardTime {
		r.noteExpiring()
	} else if ok {
		k.open(e)
	}
	return k
}

// noteExpiring records that a query has met a key whose expiry is not in the log yet. See Outcome.Expiring.
func (r *run) noteExpiring() {
	if r.expiring = true; r.stopIfExpiring {
		r.abort(resp.Error("ERR a key's expiry is not committed yet"))
	}
}

func (k *key) open(e store.Entry) {
	k.exists, k.version, k.expiresAt = true, e.Version, e.ExpiresAt
	if !e.Typed {
		k.value = e.Value
		return
	}
	head, ok := store.DecodeHead(e.Value)
	if head.IsString() {
		k.length, k.pages = head.Length, head.Pages
		return
	}
	size, n := binary.Uvarint(head.Body)
	if !ok || head.Type == store.TypeString || n <= 0 || size > uint64(len(head.Body)-n) {
		k.run.abort(errDamaged)
	}
	end := n + int(size)
	k.typ, k.length, k.pages, k.meta = head.Type, head.Length, head.Pages, head.Body[n:end:end]
	k.tree = pagetree.Open((*pages)(k), head.Body[end:])
}

// become drops the value. The store frees the pages that no head names at the commit.
func (k *key) become(typ store.Type) {
	k.typ, k.value, k.meta, k.length, k.pages = typ, nil, nil, 0, store.Pages{}
	switch {
	case k.tree != nil: // a handler may hold the pointer
		*k.tree = *pagetree.Open((*pages)(k), nil)
	case typ != store.TypeString:
		k.tree = pagetree.Open((*pages)(k), nil)
	}
}

// deadline is when the key expires, by the wall clock in milliseconds; 0: never.
func (k *key) deadline() int64 {
	if k.expiresAt == 0 || k.expiresAt >= farDeadline {
		return int64(k.expiresAt)
	}
	return int64(k.expiresAt + k.run.offset)
}

// checkValue aborts the transaction if a string of this size is over the limit.
func (r *run) checkValue(size int) {
	if size > r.valueBytesMax {
		r.abort(resp.Error("ERR string exceeds maximum allowed size (value_bytes_max)"))
	}
}

// setString makes the key a string. A deadline that has passed deletes it.
func (k *key) setString(value []byte, deadline int64) {
	k.run.checkValue(len(value))
	if k.typ != store.TypeString || k.isPagedString() {
		k.become(store.TypeString)
	}
	k.value = value
	k.write(deadline)
}

// setDeadline changes the deadline of a key that exists; 0 removes it.
func (k *key) setDeadline(deadline int64) {
	renewed := k.expiresAt != 0 && deadline > k.run.now()
	if renewed && len(k.value) > renewedBytesMax && k.run.needsPages(len(k.value)) {
		k.pageString()
	}
	k.write(deadline)
}

// save stores a collection that now has length members. An empty one is deleted, unless it is a stream.
func (k *key) save(length int64) {
	if k.length = length; length == 0 && k.typ != store.TypeStream {
		k.delete()
		return
	}
	k.write(keepDeadline)
}

// reset deletes the key, and makes it an empty collection for save to create.
func (k *key) reset(typ store.Type) {
	k.delete()
	k.become(typ)
}

func (k *key) delete() {
	if k.exists {
		k.mayWrite()
		k.run.tx.Delete(uint16(k.slot), k.stored)
	}
	k.exists, k.version, k.expiresAt = false, 0, 0
	k.become(k.typ)
}

func (k *key) mayWrite() {
	if k.run.readOnly {
		k.run.abort(resp.Error("ERR a command that only reads has tried to write"))
	}
}

func (k *key) write(deadline int64) {
	r := k.run
	k.mayWrite()
	e := store.Entry{Slot: uint16(k.slot), Value: k.value, ExpiresAt: store.Time(deadline)}
	switch {
	case deadline == keepDeadline:
		e.ExpiresAt = store.KeepExpiry
	case deadline != 0 && deadline <= r.now():
		k.delete()
		return
	case deadline != 0 && deadline < farDeadline:
		e.ExpiresAt -= r.offset
	}
	if k.typ != store.TypeString || k.isPagedString() {
		e.Value, e.Typed = k.encodeHead(), true
	}
	r.spend(keyWork + len(e.Value))
	r.surcharge(writeSurcharge)
	r.must(r.tx.Put(k.stored, e))
	if deadline != keepDeadline {
		k.expiresAt = e.ExpiresAt
	}
	k.exists, k.version = true, r.tx.Version()
}

func (k *key) encodeHead() []byte {
	head := store.Head{Type: k.typ, Length: k.length, Pages: k.pages}
	if k.typ == store.TypeString {
		return head.Append(k.run.tx.Alloc(store.HeadBytesMax)[:0])
	}
	root := k.tree.Root()
	b := k.run.tx.Alloc(store.HeadBytesMax + binary.MaxVarintLen32 + len(k.meta) + len(root))
	b = binary.AppendUvarint(head.Append(b[:0]), uint64(len(k.meta)))
	return append(append(b, k.meta...), root...)
}

// bytes is about how much memory the key takes.
func (k *key) bytes() int64 {
	const itemBytes, pageBytes = 29, 1024 // what the store adds to an item; a page's usual size
	size := int64(itemBytes + len(k.stored) + len(k.value) + len(k.meta))
	if k.typ != store.TypeString {
		size += int64(len(k.tree.Root()))
	}
	return size + k.pages.Bytes + k.pages.Bytes/pageBytes*int64(itemBytes+store.PageKeyBytes)
}
