package store_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/testseed"
)

// walkAll returns the keys of the test's slot in the hash order, and what each call has returned and cost.
func walkAll(s *store.Store, count int) (keys, calls []string) {
	tx := s.BeginRead()
	defer tx.Rollback()
	for at := (store.Cursor{Slot: testSlot}); at.Hash < store.CursorHashes; {
		looked, next := tx.Walk(at, count, func(key []byte, _ store.Entry) { keys = append(keys, string(key)) })
		calls, at.Hash = append(calls, fmt.Sprint(looked, next, tx.Passed())), next
	}
	return keys, calls
}

// The slot grows until it is crowded, and shrinks again. It then keeps an index that a restored replica lacks.
func TestReplicasWalkAlike(t *testing.T) {
	s, random, held := newStore(t, store.MaxLimits()), testseed.New(t), map[string]bool{}
	for _, size := range []int{100, 2047, 2048, 7000, 2048, 1500, 3000, 0, 10} {
		for len(held) != size {
			key := fmt.Sprint("key", random.IntN(8000))
			if len(held) < size {
				set(t, s, testSlot, key, strings.Repeat("v", random.IntN(200)), 0)
				held[key] = true
			} else {
				s.Apply(testSlot, &store.Op{Kind: store.OpDelete, Key: []byte(key)})
				delete(held, key)
			}
		}
		view := s.Freeze()
		restored := rebuild(t, view, store.MaxLimits())
		view.Close()
		count := 5 + random.IntN(50)
		keys, calls := walkAll(s, count)
		if otherKeys, otherCalls := walkAll(restored, count); !slices.Equal(keys, otherKeys) ||
			!slices.Equal(calls, otherCalls) {
			t.Errorf("%d keys: a restored replica walks differently", size)
		}
		if slices.Sort(keys); !slices.Equal(keys, slices.Sorted(maps.Keys(held))) {
			t.Errorf("found %d of %d keys", len(keys), size)
		}
		for _, replica := range []*store.Store{s, restored} {
			if err := replica.CheckInvariants(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A cursor cannot point between two keys of one hash.
func TestAWalkKeepsCollidingKeysTogether(t *testing.T) {
	for _, others := range []int{0, 3000} {
		s, colliding := newStore(t, store.MaxLimits()), []string{"362262", "733402"}
		for _, key := range colliding {
			set(t, s, testSlot, key, "v", 0)
		}
		for i := range others {
			set(t, s, testSlot, fmt.Sprint("other", i), "v", 0)
		}
		if keys, calls := walkAll(s, 1); len(keys) != others+2 || len(calls) != others+1 {
			t.Errorf("beside %d others: %d keys in %d calls", others, len(keys), len(calls))
		}
	}
}
