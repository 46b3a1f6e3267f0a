package bench

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
	"github.com/ostraka-db/ostraka/shard"
)

func newClient(t *testing.T) *client.Client {
	return clienttest.Start(t, clienttest.WithShards(3)).Client(t, client.WithTimeout(time.Minute))
}

func put(t *testing.T, c *client.Client, data map[string]string) {
	t.Helper()
	for key, value := range data {
		if _, err := c.Set(t.Context(), []byte(key), []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
}

func contents(t *testing.T, c *client.Client, prefix string) map[string]string {
	t.Helper()
	data := make(map[string]string)
	for item, err := range c.Scan(t.Context(), client.Prefix([]byte(prefix))) {
		if err != nil {
			t.Fatal(err)
		}
		data[string(item.Key)] = string(item.Value)
	}
	return data
}

// fill reserves a keyspace and writes all of its keys.
func fill(t *testing.T, c *client.Client, keys, keySize int) *Keyspace {
	t.Helper()
	cfg := quick()
	cfg.Keys, cfg.KeySize, cfg.Preload, cfg.Duration = keys, keySize, true, 10*time.Millisecond
	k, err := Reserve(t.Context(), c, cfg)
	if err != nil {
		t.Fatal(err)
	}
	cfg.KeyPrefix = k.Prefix()
	if r, err := Run(t.Context(), cfg, k.Target(c)); err != nil || r.Errors > 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	return k
}

func remove(t *testing.T, k *Keyspace) {
	t.Helper()
	if err := k.Remove(t.Context(), time.Minute, nil); err != nil {
		t.Fatal(err)
	}
}

func TestKeyspaceLeavesOtherKeysAlone(t *testing.T) {
	c := newClient(t)
	users := map[string]string{"0000000000000001": "u", "bench:": "u", "bench:0000000001": "u"}
	put(t, c, users)
	const keys = 2*removeBatch + 7
	k, other := fill(t, c, keys, 16), fill(t, c, 10, 16)
	written := contents(t, c, k.Prefix())
	for key := range written {
		if len(key) != 16 || !strings.HasPrefix(key, "bench:") {
			t.Fatalf("key %q", key)
		}
	}
	if len(written) != keys {
		t.Errorf("%d keys under %s, want %d", len(written), k.Prefix(), keys)
	}
	// Under the run's own prefix: no number, another size, a number out of range, another spelling.
	for _, rest := range []string{"", "you", "0001", "fff", "00A"} {
		users[k.Prefix()+rest] = "u"
	}
	put(t, c, users)

	remove(t, k)
	if left := contents(t, c, other.Prefix()); len(left) != 10 {
		t.Errorf("the other run has %d of its 10 keys", len(left))
	}
	remove(t, other)
	if left := contents(t, c, ""); !maps.Equal(left, users) {
		t.Errorf("left %q, want %q", left, users)
	}
}

// Two-byte keys leave one byte for the prefix.
func TestReserveAvoidsPrefixesInUse(t *testing.T) {
	c := newClient(t)
	users := make(map[string]string)
	for _, id := range runIDAlphabet {
		users[string(id)+"1"] = "u"
	}
	put(t, c, users)
	cfg := quick()
	cfg.Keys, cfg.KeySize = 16, 2
	_, err := Reserve(t.Context(), c, cfg)
	if bad, ok := errors.AsType[*ConfigError](err); !ok || bad.Field != "key size" {
		t.Errorf("with every prefix in use: %v", err)
	}
	remove(t, fill(t, c, 16, 3))
	if left := contents(t, c, ""); !maps.Equal(left, users) {
		t.Errorf("left %q, want %q", left, users)
	}
}

func TestOnlyOneRunClaimsAPrefix(t *testing.T) {
	c := newClient(t)
	const runs = 8
	claims := make(chan bool)
	for range runs {
		go func() {
			claimed, err := (&Keyspace{client: c, prefix: []byte("bench:g"), keys: 10, keySize: 16}).claim(t.Context(), 1)
			if err != nil {
				t.Error(err)
			}
			claims <- claimed
		}()
	}
	winners := 0
	for range runs {
		if <-claims {
			winners++
		}
	}
	if winners != 1 {
		t.Errorf("%d runs claimed the prefix", winners)
	}
}

func TestPrefixKeepsTheSpreadOverSlots(t *testing.T) {
	// spread counts the slots by how many keys they have.
	spread := func(prefix []byte) map[int]int {
		var slots [16384]int
		key := newKey(string(prefix), 16)
		for n := range uint64(100_000) {
			putKey(key[len(prefix):], n)
			slots[shard.SlotOf(key)]++
		}
		counts := make(map[int]int)
		for _, keys := range slots {
			counts[keys]++
		}
		return counts
	}
	want := spread(nil)
	for room := 1; room <= 11; room++ {
		if prefix := randomPrefix(room); len(prefix) != room || !maps.Equal(spread(prefix), want) {
			t.Errorf("prefix %q of %d bytes spreads keys as %v, want %v", prefix, room, spread(prefix), want)
		}
	}
}

func TestKeysNeedRoomForAPrefix(t *testing.T) {
	cfg := DefaultConfig()
	cfg.KeySize = 5
	if err := cfg.Validate(); err != nil {
		t.Error(err)
	}
	if err := cfg.ValidateShared(); !strings.Contains(fmt.Sprint(err), "at least 6 bytes") {
		t.Error(err)
	}
}
