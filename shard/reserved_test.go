package shard

import (
	"bytes"
	"testing"
)

func TestReservedKeysAreInTheirSlots(t *testing.T) {
	name := []byte("{other}name")
	for slot := range Slot(SlotCount) {
		for _, key := range [][]byte{SlotKey(slot), EventKey(slot, 3, name), MessageKey(slot, name)} {
			if got := SlotOf(key); got != slot {
				t.Fatalf("%q is in slot %d, want %d", key, got, slot)
			}
		}
	}
	if got := string(SlotKey(0)) + string(SlotKey(0x1021)); got != "{\x00\x00}{\x00\x01}" {
		t.Errorf("the tags are stored, and must not change: %q", got)
	}
}

func TestStoredKeys(t *testing.T) {
	seen := map[string]bool{}
	for db := range SystemDatabase + 1 {
		for _, name := range [][]byte{{}, []byte("a"), []byte("{tag}a")} {
			stored := StoredKey(db, name)
			gotDB, gotName, ok := SplitStoredKey(stored)
			if !ok || gotDB != db || !bytes.Equal(gotName, name) || SlotOf(stored) != SlotIn(db, name) || seen[string(stored)] {
				t.Errorf("%q of database %d is stored as %q", name, db, stored)
			}
			seen[string(stored)] = true
		}
	}
	if _, _, ok := SplitStoredKey(Reserved(KindPage)); ok {
		t.Error("a page passes for a key")
	}
}
