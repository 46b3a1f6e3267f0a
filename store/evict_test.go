package store_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/ostraka-db/ostraka/store"
)

// evict deletes victims as a leader has it done.
func evict(s *store.Store, victims []store.Victim) (deleted int) {
	for _, v := range victims {
		r := s.Apply(v.Slot, &store.Op{Kind: store.OpDelete, Key: v.Key, Condition: store.CondVersion, IfVersion: v.Version})
		if r.Status == store.StatusOK {
			deleted++
		}
	}
	return deleted
}

// hitRate is that of a cache of 10,000 keys. 2,000 are asked for, a few of them most of the time, and written when they are missing; and as often, a key
// is written that nobody will ask for. Of samples keys for each that has to go, the coldest one goes; of one, it is a random one.
func hitRate(t *testing.T, samples int) float64 {
	const asked, capacity, steps, atOnce = 2_000, 10_000, 60_000, 50
	s := store.New(store.DefaultLimits())
	s.Own(1)
	zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.1, 100, asked-1)
	hits := 0
	key, value := make([]byte, 16), make([]byte, 100)
	for i := range steps {
		benchKey(key, int(zipf.Uint64()))
		_, _, hit := s.Get(1, key, nil)
		if !hit {
			s.Apply(1, &store.Op{Kind: store.OpSet, Key: key, Value: value})
		} else if i >= steps/2 {
			hits++
		}
		benchKey(key, asked+i)
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: key, Value: value})
		if s.Stats().Keys >= capacity+atOnce {
			s.KeepRecency()
			if evict(s, s.Coldest(samples*atOnce, atOnce)) == 0 {
				t.Fatal("nothing goes")
			}
		}
	}
	if err := s.CheckInvariants(); err != nil {
		t.Fatal(err)
	}
	return float64(hits) / (steps / 2)
}

// Keys that are read stay: not half as many reads miss as where random keys go.
func TestColdestKeepsWhatIsRead(t *testing.T) {
	cold, random := hitRate(t, 8), hitRate(t, 1)
	t.Logf("hit rate %.3f, %.3f where random keys go", cold, random)
	if 1-cold > 0.5*(1-random) {
		t.Errorf("hit rate %.3f, and %.3f where random keys go", cold, random)
	}
}

// Who reads keys in batches uses them as well.
func TestReadsInBatchesCountAsUse(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(1)
	for i := range 1000 {
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: fmt.Append(nil, "key", i), Value: make([]byte, 100)})
	}
	s.KeepRecency()
	read := map[string]bool{}
	for i := range 100 {
		key := fmt.Append(nil, "key", i)
		read[string(key)] = true
		s.Apply(1, &store.Op{Kind: store.OpBatch, Key: key, Batch: &store.Batch{Then: []store.Op{{Kind: store.OpGet, Key: key}}, ResultBytesMax: 100}})
	}
	for _, v := range s.Coldest(10_000, 700) {
		if read[string(v.Key)] {
			t.Fatalf("%s was read a moment ago, and would go before hundreds that nobody reads", v.Key)
		}
	}
}

// No key stays for good because it looks like one that is read all the time.
func TestEveryColdKeyGoes(t *testing.T) {
	const hot, cold, atOnce = 50, 950, 50
	s := store.New(store.DefaultLimits())
	s.Own(1)
	key := make([]byte, 16)
	set := func(i int) {
		benchKey(key, i)
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: key, Value: make([]byte, 100)})
	}
	for i := range hot + cold {
		set(i)
	}
	left := func() (n int) {
		for i := hot; i < hot+cold; i++ {
			benchKey(key, i)
			if _, presence := s.Inspect(1, key); presence == store.Present {
				n++
			}
		}
		return n
	}
	for turn := 0; left() > 0; turn++ {
		if turn == 1000 {
			t.Fatalf("%d keys that nobody has read are there after 50,000 were evicted", left())
		}
		s.KeepRecency()
		for i := range hot {
			benchKey(key, i)
			s.Get(1, key, nil)
		}
		for i := range atOnce {
			set(hot + cold + turn*atOnce + i)
		}
		evict(s, s.Coldest(8*atOnce, atOnce))
	}
}

// What expired, and what only a view still has, is nobody's victim; what was written after it was chosen stays.
func TestColdestIsThere(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(1, 2)
	if got := s.Coldest(100, 10); len(got) != 0 {
		t.Fatalf("%d of none", len(got))
	}
	set := func(key string, ttl int64, value int) {
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: []byte(key), Value: make([]byte, value), TTL: ttl})
	}
	for i := range 300 {
		set(fmt.Sprint("stays", i), 0, 100)
		set(fmt.Sprint("expires", i), 5, 100)
		set(fmt.Sprint("goes", i), 0, 100)
	}
	v := s.Freeze()
	defer v.Close()
	for i := range 300 {
		s.Apply(1, &store.Op{Kind: store.OpDelete, Key: fmt.Append(nil, "goes", i)})
	}
	s.SetTime(5)
	victims := s.Coldest(10_000, 1000)
	seen := map[string]bool{}
	for _, victim := range victims {
		m, presence := s.Inspect(victim.Slot, victim.Key)
		if presence != store.Present || m.Version != victim.Version || seen[string(victim.Key)] {
			t.Fatalf("%q: %v, %+v, seen %v", victim.Key, presence, m, seen[string(victim.Key)])
		}
		seen[string(victim.Key)] = true
	}
	if len(victims) < 250 {
		t.Errorf("%d of 300 were found by 10,000 samples", len(victims))
	}
	key := string(victims[0].Key)
	set(key, 0, 50)
	if deleted := evict(s, victims); deleted != len(victims)-1 {
		t.Errorf("%d of %d deleted, one of which was written since", deleted, len(victims))
	}
	if _, ok := s.Peek(1, []byte(key)); !ok {
		t.Error("the key that was written since is gone")
	}
}

// Leases that somebody keeps alive are always the first to expire, and no victims: what is behind them is found all the same.
func TestFirstToExpireBehindLeases(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(allSlots()...)
	for slot := range uint16(500) {
		s.Apply(slot, &store.Op{Kind: store.OpSet, Key: fmt.Append(nil, "lease", slot), TTL: 10})
		s.Apply(slot, &store.Op{Kind: store.OpAttach, Key: fmt.Append(nil, "lock", slot), Lease: fmt.Append(nil, "lease", slot)})
		key := fmt.Append(nil, "cached", slot)
		s.Apply(slot+slot%2*1000, &store.Op{Kind: store.OpSet, Key: key, TTL: 1000}) // beside a lease, or in a slot of its own
	}
	for _, limit := range []int{1, 300} {
		victims := s.FirstToExpire(limit)
		if len(victims) != limit {
			t.Errorf("%d of %d were found", len(victims), limit)
		}
		if evict(s, victims) != len(victims) || s.Stats().Keys != int64(1500-len(victims)) {
			t.Errorf("%d keys are left after %d", s.Stats().Keys, len(victims))
		}
		for _, v := range victims {
			s.Apply(v.Slot, &store.Op{Kind: store.OpSet, Key: v.Key, TTL: 1000})
		}
	}
}

// One key is behind more leases than a search looks at: one of the next finds it.
func TestFirstToExpireIsGoneOnWith(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(allSlots()...)
	for slot := range uint16(5000) {
		s.Apply(slot, &store.Op{Kind: store.OpSet, Key: fmt.Append(nil, "lease", slot), TTL: 10})
		s.Apply(slot, &store.Op{Kind: store.OpAttach, Key: fmt.Append(nil, "lock", slot), Lease: fmt.Append(nil, "lease", slot)})
	}
	for range 2 {
		s.Apply(6000, &store.Op{Kind: store.OpSet, Key: []byte("cached"), TTL: 1000})
		found := 0
		for range 5 {
			found += evict(s, s.FirstToExpire(10))
		}
		if found != 1 || s.Stats().Keys != 10_000 {
			t.Errorf("%d keys were found, %d are left", found, s.Stats().Keys)
		}
	}
}

// Thousands of leases are of one slot, and so is what may go: one of the next searches finds it, although some of the leases are renewed all the while.
func TestFirstToExpireBehindLeasesOfItsSlot(t *testing.T) {
	for _, leases := range []int{40, 50_000} {
		s := store.New(store.DefaultLimits())
		s.Own(1)
		for i := range leases {
			lease := fmt.Append(nil, "lease", i)
			s.Apply(1, &store.Op{Kind: store.OpSet, Key: lease, TTL: 10 + int64(i)%10})
			s.Apply(1, &store.Op{Kind: store.OpAttach, Key: fmt.Append(nil, "lock", i), Lease: lease})
		}
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: []byte("cached"), TTL: 1000})
		found := 0
		for i := range 1 + leases/30_000 {
			found += evict(s, s.FirstToExpire(10))
			s.Apply(1, &store.Op{Kind: store.OpExpire, Key: fmt.Append(nil, "lease", 10*i), TTL: 20})
		}
		if found != 1 || s.Stats().Keys != int64(2*leases) {
			t.Errorf("%d keys were found behind %d leases, %d are left", found, leases, s.Stats().Keys)
		}
	}
}

// Where all keys are of one slot, as many are found in it as elsewhere in many.
func TestFirstToExpireOfOneSlot(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(1)
	for i := range 1000 {
		s.Apply(1, &store.Op{Kind: store.OpSet, Key: fmt.Append(nil, "key", i), TTL: 1000 + int64(i)})
	}
	victims := s.FirstToExpire(256)
	for _, v := range victims {
		if m, ok := s.Peek(1, v.Key); !ok || m.ExpiresAt >= 1256 {
			t.Errorf("%s: %v, %+v", v.Key, ok, m)
		}
	}
	if evict(s, victims) != 256 {
		t.Errorf("%d of 256 keys were found", len(victims))
	}
}

func TestFirstToExpire(t *testing.T) {
	s := store.New(store.DefaultLimits())
	s.Own(allSlots()...)
	key := make([]byte, 16)
	const keys = 10_000
	for i := range keys {
		slot := benchKey(key, i)
		ttl := int64(0)
		if i%2 == 0 {
			ttl = 1000 + int64(i)
		}
		s.Apply(slot, &store.Op{Kind: store.OpSet, Key: key, Value: []byte("v"), TTL: ttl})
	}
	s.SetTime(1010) // some have expired, and are left to Reap
	sum, victims := store.Time(0), s.FirstToExpire(100)
	for _, v := range victims {
		m, presence := s.Inspect(v.Slot, v.Key)
		if presence != store.Present || m.ExpiresAt <= 1010 {
			t.Fatalf("%x: %v, %+v", v.Key, presence, m)
		}
		sum += m.ExpiresAt - 1000
	}
	if len(victims) < 90 || int(sum)/len(victims) > keys/20 {
		t.Errorf("%d keys, which expire after %d of %d on average", len(victims), int(sum)/max(len(victims), 1), keys)
	}
	for more := s.FirstToExpire(1000); len(more) > 0; more = s.FirstToExpire(1000) {
		evict(s, more)
	}
	if got := s.Stats(); got.Keys-got.Expiring != keys/2 || got.Expiring > 10 {
		t.Errorf("%+v: want all without a TTL, and of the others only what has expired", got)
	}
}
