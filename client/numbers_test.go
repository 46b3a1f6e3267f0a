package client

import (
	"errors"
	"math"
	"testing"
	"time"
)

func TestNumbersOutOfRangeAreRefused(t *testing.T) {
	f := newFakeCluster(t, 1, 1)
	c, ctx, k := f.client(), t.Context(), []byte("k")
	check := func(what string, value any, err error) {
		t.Helper()
		if !errors.Is(err, ErrInvalid) {
			t.Errorf("%s %v: %v", what, value, err)
		}
	}
	for _, ttl := range []time.Duration{math.MinInt64, -time.Second, math.MaxInt64} {
		_, err := c.Set(ctx, k, k, WithTTL(ttl))
		check("Set", ttl, err)
		_, err = c.Expire(ctx, k, ttl)
		check("Expire", ttl, err)
		_, err = c.Atomic(ctx, Batch{Then: []Op{Expire(k, ttl)}})
		check("Atomic", ttl, err)
		check("MultiSet", ttl, c.MultiSet(ctx, []SetItem{{Key: k, TTL: ttl}})[0])
	}
	for i, opt := range []ScanOption{PageSize(0), PageSize(-1)} {
		var err error
		for _, err = range c.Scan(ctx, All(), opt) {
			break
		}
		check("scan option", i, err)
	}
	for i, opt := range []Option{WithTimeout(-1), WithAttemptTimeout(0), WithAttemptTimeout(math.MaxInt64),
		WithRetryBudget(math.NaN(), 1), WithRetryBudget(1, 0), WithHedging(-1), WithNearCache(0, All())} {
		_, err := newConfig([]Option{opt})
		check("option", i, err)
	}
	admin, err := NewAdmin([]string{"n1:7400"}, WithDialer(f.dial))
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	for _, spec := range []BootstrapSpec{{Shards: -1}, {Shards: 1<<32 + 1}, {Replicas: 1<<32 + 1}} {
		_, err := admin.Bootstrap(ctx, spec)
		check("Bootstrap", spec, err)
	}
	for _, keys := range []int{-1, usageKeysMax + 1} {
		_, err := admin.Usage(ctx, false, keys)
		check("Usage", keys, err)
	}
}

func TestTinyRetryRateDoesNotOverflow(t *testing.T) {
	now := time.Now()
	b := newBudget(1e-12, 1, now)
	b.draw(now, time.Hour)
	if wait, ok := b.draw(now, time.Hour); ok {
		t.Errorf("a second retry may go after %s", wait)
	}
}
