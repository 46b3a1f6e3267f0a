package rediseval

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/ostraka-db/ostraka/proto/rdb"
)

// Format level 4 restores by running commands.
func TestBulkRestoreEqualsCommands(t *testing.T) {
	const n = 5000
	fills := map[string]func(*testShard, int){"stream": fillStream}
	for _, f := range families {
		fills[f.name] = f.fill
	}
	source, bulk, single := newTestShard(t), newTestShard(t), newTestShardAt(t, 4)
	for name, fill := range fills {
		source.succeed("del k")
		fill(source, n)
		payload := string(source.do("dump", "k").Bytes)
		for _, s := range []*testShard{bulk, single} {
			if err := s.do("restore", name, "0", payload).Err(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		if !bytes.Equal(bulk.do("dump", name).Bytes, single.do("dump", name).Bytes) {
			t.Errorf("the %s differs", name)
		}
	}
	for name, remove := range map[string]string{"hash": "hdel", "set": "srem", "zset": "zrem"} {
		if removed := bulk.do(remove, name, "member:77").Int; removed != 1 {
			t.Errorf("%s finds %d members", remove, removed)
		}
	}
}

func TestBulkRestoreRefusesRepeatedMembers(t *testing.T) {
	const n = 10_000
	members, scores := make([][]byte, n+2), make([]float64, n+2)
	for i := range members {
		members[i], scores[i] = fmt.Append(nil, "member", i%n), float64(i)
	}
	s := newTestShard(t)
	for i, payload := range [][]byte{rdb.DumpSet(members), rdb.DumpHash(members), rdb.DumpSortedSet(members, scores)} {
		if err := s.do("restore", "k", "0", string(payload)).Err(); err != errBadPayload || s.do("exists", "k").Int != 0 {
			t.Errorf("payload %d: %v", i, err)
		}
	}
}
