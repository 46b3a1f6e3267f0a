package shardstate

import (
	"bytes"
	"encoding/binary"
	"io"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// BenchmarkSnapshot writes and restores a shard of 4 million keys, from and to memory. An op is all of it.
func BenchmarkSnapshot(b *testing.B) {
	const keys = 4_000_000
	m := New(1, 0)
	s := m.store.Load()
	for slot := range uint16(store.SlotCount) {
		s.Own(slot)
	}
	op := store.Op{Kind: store.OpSet, Key: make([]byte, 16), Value: make([]byte, 128)}
	for i := range uint64(keys) {
		binary.BigEndian.PutUint64(op.Key, i*0x9e3779b97f4a7c15)
		s.Apply(uint16(shard.SlotOf(op.Key)), &op)
	}
	persist := func(out io.Writer) {
		f := m.Freeze(1)
		defer f.Release()
		if err := f.Persist(out); err != nil {
			b.Fatal(err)
		}
	}
	var whole bytes.Buffer
	persist(&whole)
	b.Run("out", func(b *testing.B) {
		b.SetBytes(int64(whole.Len()))
		b.ReportAllocs()
		for b.Loop() {
			persist(io.Discard)
		}
	})
	b.Run("in", func(b *testing.B) {
		b.SetBytes(int64(whole.Len()))
		b.ReportAllocs()
		for b.Loop() {
			if _, err := m.Load(bytes.NewReader(whole.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}
