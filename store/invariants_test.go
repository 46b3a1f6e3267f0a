//go:build race || invariants

package store

import (
	"fmt"
	"strings"
	"testing"
)

func TestAWriteFindsBrokenInvariants(t *testing.T) {
	op := Op{Kind: OpSet, Key: []byte("k"), TTL: 5}
	for want, spoil := range map[string]func(*Store){
		"not in the order": func(s *Store) { s.byKey.Remove(op.Key, s.byKey.Find(op.Key)) },
		"items, want":      func(s *Store) { s.stats.Expiring++ },
	} {
		t.Run(want, func(t *testing.T) {
			s := New(DefaultLimits())
			s.Own(1)
			s.Apply(1, &op)
			spoil(s)
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("panic: %s", got)
				}
			}()
			s.Apply(1, &op)
		})
	}
}
