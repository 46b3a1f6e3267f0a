package client_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

func TestTokensAheadOfTheShardAreRefused(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, k := clienttest.Start(t).Client(t), []byte("k")
	set, err := c.Set(ctx, k, k)
	if err != nil {
		t.Fatal(err)
	}
	ahead := client.AtLeast(c.TokenOf(k, set.Version+100))
	for name, opts := range map[string][]client.ReadOption{
		"linearizable": {ahead}, "stale": {ahead, client.Stale()}, "or fail": {ahead, client.Stale(), client.OrFail()},
	} {
		_, getErr := c.Get(ctx, k, opts...)
		_, ttlErr := c.TTL(ctx, k, opts...)
		var scanOpts []client.ScanOption
		for _, opt := range opts {
			scanOpts = append(scanOpts, opt)
		}
		var scanErr error
		for _, scanErr = range c.Scan(ctx, client.All(), scanOpts...) {
			break
		}
		for i, err := range []error{getErr, ttlErr, scanErr, c.MultiGet(ctx, [][]byte{k}, opts...)[0].Err} {
			if !errors.Is(err, client.ErrTooOld) || !strings.Contains(err.Error(), "is ahead") {
				t.Errorf("%s read %d: %v", name, i, err)
			}
		}
	}

	w, err := c.Watch(ctx, client.All(), client.From(c.WatchTokenAt(set.Version+100)))
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	_, err = w.Next(ctx)
	if invalid, ok := errors.AsType[*client.InvalidError](err); !ok || invalid.Field != "token" {
		t.Errorf("watch: %v", err)
	}
}

// gRPC drops the frames of a cancelled stream without freeing them, so no bound of the client may depend on that.
func TestCancelledCallsReleaseEverything(t *testing.T) {
	c := clienttest.Start(t).Client(t, client.WithTimeout(time.Minute))
	k, small, large := []byte("k"), make([]byte, 32<<10), make([]byte, 256<<10)
	var callers sync.WaitGroup
	for _, call := range []func(context.Context){
		func(ctx context.Context) { _, _ = c.Set(ctx, k, small) },
		func(ctx context.Context) { _, _ = c.Set(ctx, k, large) },
		func(ctx context.Context) { _, _ = c.Get(ctx, k) },
		func(ctx context.Context) { c.MultiGet(ctx, [][]byte{k, k}) },
		func(ctx context.Context) {
			c.MultiSet(ctx, []client.SetItem{{Key: k, Value: small}, {Key: k, Value: large}})
		},
	} {
		callers.Go(func() {
			for i := range 50 {
				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(time.Duration(i)*20*time.Microsecond, cancel)
				call(ctx)
			}
		})
	}
	callers.Wait()
	// These go behind whatever is still queued.
	if _, err := c.Set(t.Context(), k, large); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Get(t.Context(), k); err != nil {
		t.Fatal(err)
	}
	if calls, ids, queued, awaited := c.InFlight(); calls != 0 || ids != 0 || queued != 0 || awaited != 0 {
		t.Errorf("left over: %d calls, %d write IDs, %d queued bytes, %d awaited answers", calls, ids, queued, awaited)
	}
}
