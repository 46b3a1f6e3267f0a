package store

import (
	"bytes"
	"slices"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// pageCopy stands for the pages of a new collection while its transaction is open. Each page that the transaction has
// not written under the new ID is the store's page of that number under the old one. The commit copies them from cell
// to cell, so the transaction holds none of them.
type pageCopy struct {
	from, to orphan
	// moves means that no head is going to name from. Each page is then freed as it is copied.
	moves bool
}

// IsScratch reports whether the transaction is one of a Scratch store.
func (tx *Tx) IsScratch() bool { return tx.store.partial != nil }

// CopyPages gives the ID to, which is fresh from NewPagesID, the pages that the ID from has now. size is that of their
// values. With move, the caller must drop the head of from, and the store needs no more memory. Ascend, Each and Counts
// do not see the new pages. A Scratch store cannot do this. After an error, the transaction must be rolled back.
func (tx *Tx) CopyPages(fromSlot uint16, from []byte, toSlot uint16, to []byte, size int64, move bool) error {
	if !move {
		const pageBytesTypical = 512
		pages := size / pageBytesTypical
		tx.moreKeys, tx.moreBytes = tx.moreKeys+pages, tx.moreBytes+size+pages*int64(PageKeyBytes)
		if !tx.store.limits.admit(tx.store.stats, tx.moreKeys, tx.moreBytes) {
			return ErrFull
		}
	}
	c := &pageCopy{orphan{fromSlot, [PagesIDBytes]byte(from)}, orphan{toSlot, [PagesIDBytes]byte(to)}, move}
	if earlier := tx.copies[c.from.id]; earlier != nil {
		c.from, c.moves = earlier.from, move && earlier.moves
	}
	if err := tx.copyWritten(from, c.to); err != nil {
		return err
	}
	if tx.copies == nil {
		tx.copies = make(map[[PagesIDBytes]byte]*pageCopy)
	}
	tx.copies[c.to.id] = c
	return nil
}

// copyWritten repeats under another ID what the transaction has done to some pages.
func (tx *Tx) copyWritten(from []byte, to orphan) error {
	tx.passed += len(tx.keys)
	for _, k := range tx.keys {
		if !isPageKey(k.now.key) || !bytes.Equal(pagesIDOf(k.now.key), from) {
			continue
		}
		if twin := tx.at(to.slot, AppendPageKey(nil, to.id[:], pageNumberOf(k.now.key))); k.exists {
			tx.becomeClone(twin, k.now.value)
		}
		if tx.heldBytes > txBytesMax {
			return ErrTxTooLarge
		}
	}
	return nil
}

// becomeClone gives a page a value in memory of its own, which Edit may hand out.
func (tx *Tx) becomeClone(k *txKey, value []byte) {
	tx.become(k, &outcome{effect: effectWrite, value: append(tx.Alloc(len(value))[:0], value...)})
}

// original returns the value of a page that the commit is going to copy to key.
func (tx *Tx) original(key []byte) (value []byte, ok bool) {
	if tx.copies == nil || !isPageKey(key) {
		return nil, false
	}
	s, c := tx.store, tx.copies[[PagesIDBytes]byte(pagesIDOf(key))]
	if c == nil {
		return nil, false
	}
	var page record
	key = AppendPageKey(nil, c.from.id[:], pageNumberOf(key))
	ok = s.findLocked(s.tables.of(c.from.slot), s.index.Hash(key), key, &page)
	return slices.Clip(page.value), ok
}

// adoptedCopies returns the copies that have a head. Those that free their originals come last.
func (tx *Tx) adoptedCopies(changed []*txKey) []*pageCopy {
	if tx.copies == nil {
		return nil
	}
	var copies, moves []*pageCopy
	adopted := adoptedBy(changed)
	for _, o := range tx.orphans {
		switch c := tx.copies[o.id]; {
		case c == nil || !adopted(o):
		case c.moves:
			moves = append(moves, c)
		default:
			copies = append(copies, c)
		}
	}
	return append(copies, moves...)
}

// eachCopiedPage calls fn for each page that the commit copies, with its copy, and whether it is freed. fn may add the
// one and remove the other, but must not move items.
func (tx *Tx) eachCopiedPage(changed []*txKey, fn func(page, next *record, frees bool)) {
	s := tx.store
	isWritten := func(key []byte) bool { return tx.written(s.index.Hash(key), key) != nil }
	for _, c := range tx.adoptedCopies(changed) {
		var page, next record
		var refs []arena.Ref
		for from := AppendPageKey(nil, c.from.id[:], 0); from != nil; {
			refs, from = s.appendPages(refs[:0], c.from.slot, from)
			for _, ref := range refs {
				page = s.items.record(ref)
				next = record{key: AppendPageKey(next.key[:0], c.to.id[:], pageNumberOf(page.key)), value: page.value,
					slot: c.to.slot, version: tx.Version()}
				if !isWritten(next.key) {
					fn(&page, &next, c.moves && !isWritten(page.key))
				}
			}
		}
	}
}

// appendPages appends some pages of a collection from a page's key on, and returns the key of the next, or nil.
func (s *Store) appendPages(pages []arena.Ref, slot uint16, from []byte) (_ []arena.Ref, next []byte) {
	s.byKey.Ascend(from, func(refs []arena.Ref) bool {
		for i, ref := range refs {
			prefetchAhead(s.items.cells.Reader(), refs, i)
			page := decodeItem(s.items.cells.Bytes(ref))
			if !isPageKey(page.key) || !bytes.Equal(pagesIDOf(page.key), pagesIDOf(from)) || page.slot != slot {
				return false
			}
			if len(pages) == ScanSliceKeys {
				next = bytes.Clone(page.key)
				return false
			}
			pages = append(pages, ref)
		}
		return true
	})
	return pages, next
}

// noteCopies stages the changes of copied pages after so many others of their version, and returns the new count.
func (tx *Tx) noteCopies(changed []*txKey, done int) int {
	tx.eachCopiedPage(changed, func(page, next *record, frees bool) {
		tx.store.noteWrite(next, nil, uint32(done), true)
		if done++; frees {
			tx.store.noteGone(ChangeExpire, page, uint32(done))
			done++
		}
	})
	return done
}

// writeCopiesLocked copies the pages. It comes before all other writes of the commit, and before the version's step.
func (tx *Tx) writeCopiesLocked(changed []*txKey) {
	s := tx.store
	tx.eachCopiedPage(changed, func(page, next *record, frees bool) {
		item := s.compose(page, next, nil) // a large value is shared
		s.replaceLocked(s.tables.of(next.slot), s.index.Hash(next.key), new(record), next, item, 0, next.checksum())
		if frees {
			s.removeLocked(s.tables.of(page.slot), s.index.Hash(page.key), page)
		}
	})
}
