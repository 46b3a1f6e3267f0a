package store_test

import (
	"errors"
	"maps"
	"slices"

	"pgregory.net/rapid"

	"github.com/ostraka-db/ostraka/store"
)

// These are the steps of TestRandomOperations that move slots.

func drawSlot(t *rapid.T) uint16 { return uint16(rapid.IntRange(0, randomSlots-1).Draw(t, "slot")) }

func (m *machine) hide(t *rapid.T) {
	slot := drawSlot(t)
	m.store.Hide(slot)
	if m.model.hidden[slot] = m.model.held(slot); m.model.hidden[slot] == nil {
		m.model.hidden[slot] = map[string]modelItem{}
	}
	delete(m.model.slots, slot)
}

// reveal serves all hidden slots, after it has deleted the keys whose leases were not imported.
func (m *machine) reveal(t *rapid.T) {
	for _, slot := range slices.Sorted(maps.Keys(m.model.hidden)) {
		items := m.model.hidden[slot]
		for _, key := range slices.Sorted(maps.Keys(items)) {
			if lease, ok := items[items[key].lease]; items[key].lease != "" && (!ok || lease.lease != "") {
				m.importItem(t, store.Item{Key: []byte(key)})
			}
		}
		m.store.Reveal(slot)
		m.model.slots[slot] = items
		delete(m.model.hidden, slot)
	}
}

// importItems imports items whose versions are mostly below the store's, as those of another counter may be.
func (m *machine) importItems(t *rapid.T) {
	for range rapid.IntRange(1, 8).Draw(t, "items") {
		item := store.Item{
			Key:     []byte(rapid.SampledFrom(randomKeys[:12]).Draw(t, "key")),
			Value:   []byte(rapid.SampledFrom([]string{"", "7", "0123456789012345"}).Draw(t, "value")),
			Version: store.Version(rapid.Uint64Range(0, uint64(m.model.version)+3).Draw(t, "version")),
		}
		lease := []byte(rapid.SampledFrom(randomKeys[:12]).Draw(t, "lease"))
		if slotOf(lease) == slotOf(item.Key) && !slices.Equal(lease, item.Key) {
			item.Lease = lease
		} else if rapid.Bool().Draw(t, "expires") {
			item.ExpiresAt = m.model.time + store.Time(rapid.IntRange(1, 9).Draw(t, "ttl"))
		}
		m.importItem(t, item)
	}
}

func (m *machine) importItem(t *rapid.T, item store.Item) {
	slot := slotOf(item.Key)
	before := m.store.SlotStats(slot).Checksum
	delta, err := m.store.Import(slot, item, 0)
	items := m.model.hidden[slot]
	if (err == nil) != (items != nil) || delta != m.store.SlotStats(slot).Checksum-before {
		t.Fatalf("import of %+v: delta %x, %v; hidden %v", item, delta, err, m.store.HiddenSlots())
	}
	if delete(items, string(item.Key)); err != nil || item.Version == 0 {
		return
	}
	items[string(item.Key)] = modelItemOf(item)
	m.model.version, m.model.leases[string(item.Lease)] = max(m.model.version, item.Version), len(item.Lease) > 0
	for _, f := range m.ranges {
		f.over = f.over || f.of == m.store && f.reads[slot] && item.Version <= f.view.Version()
	}
}

// exporting is an open export of all slots, and the sum of what it has yielded.
type exporting struct {
	*store.Export
	copied map[string]modelItem
	ended  bool
}

// exportSome reads on in an export. Whenever nothing is pending, the copy must equal the store.
func (m *machine) exportSome(t *rapid.T) {
	if m.export == nil {
		m.export = &exporting{Export: m.store.Export([]uint16{0, 1, 2}), copied: map[string]modelItem{}}
	}
	e := m.export
	bytesMax, items, bytes := rapid.SampledFrom([]int{0, 10, 1000}).Draw(t, "bytes"), 0, 0
	err := e.Next(bytesMax, func(slot uint16, item store.Item) {
		items, bytes = items+1, bytes+len(item.Key)+len(item.Value)+len(item.Lease)
		if e.copied[string(item.Key)] = modelItemOf(item); item.Version == 0 {
			delete(e.copied, string(item.Key))
		}
		if slot != slotOf(item.Key) {
			t.Fatalf("%q is exported in slot %d", item.Key, slot)
		}
	})
	pending, _ := e.Pending()
	if e.ended {
		if m.export = nil; !errors.Is(err, store.ErrExportClosed) || pending == 0 {
			t.Fatalf("after a slot was dropped: %v, %d keys pending", err, pending)
		}
		return
	}
	if err != nil || items > 1 && bytes > bytesMax || items == 0 && pending > 0 {
		t.Fatalf("%d items of %d bytes for a bound of %d, %d pending: %v", items, bytes, bytesMax, pending, err)
	}
	want := map[string]modelItem{}
	for slot := range uint16(randomSlots) {
		maps.Copy(want, m.model.held(slot))
	}
	if pending == 0 && (!e.Copied() || !maps.Equal(e.copied, want)) {
		t.Fatalf("nothing is pending, copied: %v\n got %+v\nwant %+v", e.Copied(), e.copied, want)
	}
}

// audit counts all slots as they were before some imports.
func (m *machine) audit(t *rapid.T) {
	a := m.store.Audit(0, randomSlots)
	defer a.Close()
	m.importItems(t)
	for i, slot := range a.Slots() {
		if kept, counted, err := a.Count(i, func() error { return nil }); err != nil || kept != counted {
			t.Fatalf("audit of slot %d: kept %+v, counted %+v, %v", slot, kept, counted, err)
		}
	}
}
