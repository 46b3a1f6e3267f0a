package metastate

import "fmt"

// Eviction is the policy by which leaders delete keys while a node is close to its memory limit.
type Eviction uint8

const (
	EvictNone Eviction = iota // writes are refused at the limit
	EvictLRU                  // the least recently used of a random sample
	EvictTTL                  // only keys with a TTL, the earliest deadline first
)

var evictionNames = [...]string{EvictNone: "none", EvictLRU: "lru", EvictTTL: "ttl"}

func (e Eviction) String() string { return evictionNames[e] }

// ParseEviction is String's inverse.
func ParseEviction(name string) (Eviction, error) {
	for e, n := range evictionNames {
		if n == name {
			return Eviction(e), nil
		}
	}
	return EvictNone, fmt.Errorf("%q: want none, lru or ttl", name)
}

// check refuses a policy that a newer build has written.
func (e Eviction) check() error {
	if int(e) >= len(evictionNames) {
		return fmt.Errorf("eviction policy %d, this build knows up to %d", e, len(evictionNames)-1)
	}
	return nil
}
