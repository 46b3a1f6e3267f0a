package client

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// Who stands in a lock's queue stays there when a call is refused as one too many.
func TestLockWaitsThroughAnOverload(t *testing.T) {
	f := newFakeCluster(t, 1, 1)
	f.unary = true
	c := f.client()
	l := &Lock{c: c, name: []byte("job"), place: []byte("{job}lock-queue/2"), queued: 2, lease: &Lease{ctx: t.Context(), ttl: time.Minute}}
	f.write("{job}lock-queue/1", "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var scans, looks atomic.Int32
	f.node("n1").play(func(_ context.Context, req any) (any, error) {
		switch req.(type) {
		case *ostrakapb.ScanRequest:
			if scans.Add(1) > 1 {
				return nil, nil
			}
		case *ostrakapb.TTLRequest:
			if looks.Add(1) > 1 {
				cancel()
			}
		default:
			return nil, nil
		}
		// While others are held back, a call is not tried again.
		c.routes.Load().shards[1].throttles.of(new(kind), c.cfg.timeout).held.Store(monotonic(time.Now()))
		return nil, detailed(notDone(ostrakapb.Reason_REASON_OVERLOADED))
	})
	if err := l.acquire(ctx); !errors.Is(err, context.Canceled) || !errors.Is(err, ErrUnavailable) {
		t.Errorf("after %d scans and %d looks at the one before: %v", scans.Load(), looks.Load(), err)
	}
}
