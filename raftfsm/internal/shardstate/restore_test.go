package shardstate

import (
	"testing"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

func TestRestoredDeadlineIsByTheWallClock(t *testing.T) {
	m, key := New(1, 1), []byte("k")
	op := store.Op{Kind: store.OpRestore, Key: key,
		Backup: &store.BackupItem{Version: 5, ExpiresAt: 9000, Floor: 1 << 50}}
	for i, ent := range []*Entry{
		{Kind: KindOwn, Ranges: []shard.Range{{From: 0, To: shard.SlotCount}}},
		{Kind: KindClock, Time: 1000, Offset: 3000},
		{Kind: KindOps, Time: 1000, Ops: []SessionOp{{Op: op}}},
	} {
		data, err := new(Encoder).Encode(ent)
		if err == nil {
			_, err = m.Apply(uint64(i+1), data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	got, _ := m.Store().Peek(uint16(shard.SlotOf(key)), key)
	if got.Version != 5 || got.ExpiresAt != 6000 || m.Store().Version() <= 1<<50 {
		t.Errorf("%+v, with the counter at %d", got, m.Store().Version())
	}
}
