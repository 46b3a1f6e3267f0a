package store

import "github.com/tidwall/btree"

// Walk calls fn for the next keys of a slot and database in the hash order. It looks at up to count keys, which must be
// positive, and at those that share the last one's hash; expired and deleted ones count, but are not passed. It returns
// how many that were, and the hash to go on from, which is CursorHashes at the end. In a view it finds nothing.
func (tx *Tx) Walk(from Cursor, count int, fn func(key []byte, e Entry)) (looked int, next uint64) {
	if tx.view != nil {
		return 0, CursorHashes
	}
	s, end := tx.store, uint64(CursorHashes)
	if s.partial != nil {
		end = s.partial.loadWindow(from)
	}
	w := s.windowLocked(from, count)
	if added := tx.addedWindow(from, min(end, w.end), count); len(added.keys) > 0 || added.end < w.end {
		w.keys, w.end, w.passed = append(w.keys, added.keys...), added.end, w.passed+added.passed
		w.sortAndCut(count)
	}
	tx.passed += w.passed
	for _, found := range w.keys {
		if found.ref != 0 {
			tx.visit(found.ref, func(key []byte, e Entry) bool { fn(key, e); return true })
		} else if k := tx.written(s.index.Hash(found.key), found.key); k.exists {
			fn(found.key, tx.entry(&k.now))
		}
	}
	return len(w.keys), w.end
}

// addedKeys are the users' keys that only a transaction has, by hashOrderKey. A script that scans and writes by turns
// would take quadratic time without them.
type addedKeys struct {
	btree.Map[string, *txKey]
	// examined is how many of the transaction's keys were considered.
	examined int
}

// addedWindow is windowLocked for the keys that the transaction has added.
func (tx *Tx) addedWindow(from Cursor, end uint64, count int) hashWindow {
	const insertPasses = 8
	w := hashWindow{from: from, end: end}
	if len(tx.keys) == 0 {
		return w
	}
	if tx.added == nil {
		tx.added = new(addedKeys)
	}
	for _, k := range tx.keys[tx.added.examined:] {
		if k.held.ref == 0 && !isInternal(k.now.key) {
			tx.added.Set(string(k.now.hashOrderKey()), k)
			tx.passed += insertPasses
		}
	}
	tx.added.examined = len(tx.keys)
	tx.added.Ascend(string(from.sortKey(nil)), func(_ string, k *txKey) bool {
		return w.take(k.now.slot, k.now.key, 0, count)
	})
	return w
}
