package rediseval

import (
	"bytes"
	"iter"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A string is plain, in key.value, or paged, as store/string.go describes. SET writes plain ones, and the first change
// of a part of a large one pages it. The methods here hide the difference.

const (
	stringPage = store.StringPageBytes
	// plainBytesMax is the size up to which a change copies the string. A dense HyperLogLog is below it.
	plainBytesMax = 16 << 10
	// renewedBytesMax is the same for a string whose deadline is renewed. That only takes a checksum of it.
	renewedBytesMax = 256 << 10
	// parsedBytesMax is above the size of any number or HyperLogLog.
	parsedBytesMax = 64 << 10

	errStringTooLong = resp.Error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
)

// zeroPage stands for the pages that are absent. It is never modified.
var zeroPage = make([]byte, stringPage)

func isZero(part []byte) bool { return bytes.Equal(part, zeroPage[:len(part)]) }

func (k *key) isPagedString() bool { return k.typ == store.TypeString && k.pages.ID != nil }

func (k *key) stringLength() int {
	if k.isPagedString() {
		return int(k.length)
	}
	return len(k.value)
}

// stringPart returns the first bytes of [from, to), a range within the string that is not empty, up to the end of a
// page. They are valid until the string is changed.
func (k *key) stringPart(from, to int) []byte {
	if !k.isPagedString() {
		return k.value[from:to]
	}
	page, _ := k.pageAt(from)
	part := page.Value[from%stringPage:]
	return part[:min(len(part), to-from)]
}

// stringParts yields the bytes [from, to) of a string, without a copy.
func (k *key) stringParts(from, to int) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for at := from; at < to; {
			part := k.stringPart(at, to)
			if at += len(part); !yield(part) {
				return
			}
		}
	}
}

// readString returns the bytes [from, to) of a string. They must not be modified.
func (k *key) readString(from, to int) []byte {
	if !k.isPagedString() {
		return k.value[from:to]
	}
	k.run.spend((to - from) * copyWork)
	b := make([]byte, to-from)
	k.readAt(b, from)
	return b
}

func (k *key) wholeString() []byte { return k.readString(0, k.stringLength()) }

// parsedString returns enough of a string to parse it as a number or a HyperLogLog, or to find that it is none.
func (k *key) parsedString() []byte {
	if !k.isPagedString() {
		return k.value
	}
	return k.readString(0, min(k.stringLength(), parsedBytesMax))
}

// readAt fills b from an offset on, with zeros beyond the end of the string.
func (k *key) readAt(b []byte, offset int) {
	for part := range k.stringParts(offset, min(offset+len(b), k.stringLength())) {
		b = b[copy(b, part):]
	}
	clear(b)
}

// needsPages reports whether a string of a size is changed as pages.
func (r *run) needsPages(size int) bool {
	return r.level >= store.PagedStringsLevel && size > min(plainBytesMax, r.valueBytesMax)
}

// extend prepares a string for writeAt, and adds zeros to make it at least size bytes long. The caller writes the key
// if it has grown or changed.
func (k *key) extend(size int) {
	length := k.stringLength()
	switch {
	case !k.isPagedString() && !k.run.needsPages(max(size, length)):
		k.value = k.run.padded(k.value, size)
	case size > store.StringBytesMax:
		k.run.abort(errStringTooLong)
	case size > length:
		k.pageString()
		k.length = int64(size)
	}
}

// writeAt overwrites a range within a string, after extend.
func (k *key) writeAt(data []byte, offset int) {
	if k.run.needsPages(len(k.value)) {
		k.pageString()
	}
	if !k.isPagedString() {
		copy(k.value[offset:], data)
		return
	}
	for len(data) > 0 {
		n := min(len(data), stringPage-offset%stringPage)
		k.writeInPage(data[:n], offset)
		data, offset = data[n:], offset+n
	}
}

// pageString makes a string paged, if it is not yet.
func (k *key) pageString() {
	if k.isPagedString() {
		return
	}
	k.mayWrite()
	value := k.value
	k.value, k.length = nil, int64(len(value))
	k.pages = store.Pages{ID: k.run.tx.NewPagesID(uint16(k.slot), shard.SlotKey(k.slot))}
	k.writeAt(value, 0)
}

// newPagedString returns a string of zeros in a key's slot, for that key to take when it is complete.
func (k *key) newPagedString(length int) *key {
	draft := &key{run: k.run, slot: k.slot}
	draft.pageString()
	draft.length = int64(length)
	return draft
}

// takePagedString gives the key the pages of a string in its slot.
func (k *key) takePagedString(from *key, deadline int64) {
	k.become(store.TypeString)
	k.length, k.pages = from.length, from.pages
	k.write(deadline)
}

// rewriteString is rewrite for a paged string.
func (k *key) rewriteString(dst *key) {
	k.run.spend(int(k.pages.Bytes) * copyWork)
	draft, offset := dst.newPagedString(k.stringLength()), 0
	for part := range k.stringParts(0, k.stringLength()) {
		if !isZero(part) {
			draft.writeAt(part, offset)
		}
		offset += len(part)
	}
	dst.delete()
	dst.takePagedString(draft, k.deadline())
}

// pageAt returns the page that holds an offset.
func (k *key) pageAt(offset int) (page store.Entry, stored bool) {
	k.run.spend(keyWork)
	k.run.surcharge(keyWork)
	if page, stored = k.run.tx.Get(uint16(k.slot), k.pageKeyAt(offset)); !stored {
		page.Value = zeroPage
	} else if len(page.Value) != stringPage {
		k.run.abort(errDamaged)
	}
	return page, stored
}

func (k *key) pageKeyAt(offset int) []byte { return (*pages)(k).keyOf(uint32(offset / stringPage)) }

// writeInPage copies a page once in a transaction, and not at all if it stays the same.
func (k *key) writeInPage(data []byte, offset int) {
	r, at := k.run, offset%stringPage
	k.mayWrite()
	switch page, stored := k.pageAt(offset); {
	case bytes.HasPrefix(page.Value[at:], data):
	case page.Version == r.tx.Version():
		copy(r.tx.Edit(uint16(k.slot), k.pageKeyAt(offset))[at:], data)
	default:
		r.spend(stringPage)
		r.surcharge(2*writeSurcharge + 2*stringPage)
		own := append(r.tx.Alloc(stringPage)[:0], page.Value...)
		copy(own[at:], data)
		r.must(r.tx.Put(k.pageKeyAt(offset), store.Entry{Slot: uint16(k.slot), Value: own}))
		if !stored {
			k.pages.Bytes += stringPage
			k.pages.Next = max(k.pages.Next, uint32(offset/stringPage)+1)
		}
	}
}
