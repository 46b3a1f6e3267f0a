package clienttest_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

// redirect is a dialer that sends connections for one address to another, once that is set.
type redirect struct {
	from string
	to   atomic.Pointer[string]
}

func (r *redirect) dial(ctx context.Context, address string) (net.Conn, error) {
	if to := r.to.Load(); to != nil && address == r.from {
		address = *to
	}
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func errorOf[T any](_ T, err error) error { return err }

func firstScanError(ctx context.Context, c *client.Client, opts ...client.ScanOption) error {
	for _, err := range c.Scan(ctx, client.All(), opts...) {
		return err
	}
	return nil
}

func assertEmpty(t *testing.T, cluster *clienttest.Cluster) {
	t.Helper()
	for item, err := range cluster.Client(t).Scan(t.Context(), client.All()) {
		t.Errorf("the other cluster has key %q (%v)", item.Key, err)
	}
}

// Each kind of call has its own client, so that each must find out by itself that the cluster was replaced.
func TestCallsFailWhenTheClusterIsReplaced(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	old, other := clienttest.Start(t, clienttest.WithShards(3)), clienttest.Start(t)
	r := &redirect{from: old.Endpoints()[0]}
	connect := func(opts ...client.Option) *client.Client {
		return old.Client(t, append(opts, client.WithDialer(r.dial))...)
	}
	k, large := []byte("k"), make([]byte, 128<<10)
	must(connect().Set(ctx, k, k))

	calls := map[string]func(*client.Client) error{
		"get":       func(c *client.Client) error { return errorOf(c.Get(ctx, k)) },
		"stale get": func(c *client.Client) error { return errorOf(c.Get(ctx, k, client.Stale())) },
		"set":       func(c *client.Client) error { return errorOf(c.Set(ctx, k, k)) },
		"large set": func(c *client.Client) error { return errorOf(c.Set(ctx, k, large)) },
		"atomic": func(c *client.Client) error {
			return errorOf(c.Atomic(ctx, client.Batch{Then: []client.Op{client.Set(k, k)}}))
		},
		"multi-get": func(c *client.Client) error { return c.MultiGet(ctx, [][]byte{k})[0].Err },
		"multi-set": func(c *client.Client) error { return c.MultiSet(ctx, []client.SetItem{{Key: k}})[0] },
		"large multi-set": func(c *client.Client) error {
			return c.MultiSet(ctx, []client.SetItem{{Key: k, Value: large}})[0]
		},
		"scan":            func(c *client.Client) error { return firstScanError(ctx, c) },
		"consistent scan": func(c *client.Client) error { return firstScanError(ctx, c, client.Consistent()) },
		"watch":           func(c *client.Client) error { return errorOf(c.Watch(ctx, client.All())) },
		"grant":           func(c *client.Client) error { return errorOf(c.Grant(ctx, k, time.Minute)) },
		"lock":            func(c *client.Client) error { return errorOf(c.Lock(ctx, k, time.Minute)) },
	}
	clients := make(map[string]*client.Client)
	for name := range calls {
		clients[name] = connect()
	}
	watch := must(connect().Watch(ctx, client.All()))
	lock := must(connect().Lock(ctx, []byte("lock"), 6*time.Second))
	cached, status := connect(client.WithNearCache(1<<20, client.All())), connect()
	must(cached.Get(ctx, k, client.Stale()))

	r.to.Store(&other.Endpoints()[0])
	if err := old.Stop("n1"); err != nil {
		t.Fatal(err)
	}

	check := func(name string, err error) {
		t.Helper()
		if !errors.Is(err, client.ErrWrongCluster) || errors.Is(err, client.ErrUnavailable) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, call := range calls {
		check(name, call(clients[name]))
		check(name+" again", call(clients[name]))
	}
	for _, err := range watch.Changes(ctx) {
		if err != nil {
			check("running watch", err)
		}
	}
	<-lock.Done()
	check("held lock", lock.Err())
	var err error
	for err == nil && ctx.Err() == nil { // a cached value may be returned while it is within NearCacheAge
		_, err = cached.Get(ctx, k, client.Stale())
	}
	check("near cache", err)
	check("status", errorOf(status.Status(ctx)))
	assertEmpty(t, other)
}

func TestOneReusedAddressIsAvoided(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.WithNodes(3), clienttest.WithShards(3))
	other := clienttest.Start(t)
	r := &redirect{from: cluster.Endpoints()[0]}
	c := cluster.Client(t, client.WithDialer(r.dial), client.WithTimeout(time.Minute))
	r.to.Store(&other.Endpoints()[0])
	if err := cluster.Stop("n1"); err != nil {
		t.Fatal(err)
	}
	for i := range 200 { // enough for stale reads to try every replica
		key := []byte{byte(i)}
		set := must(c.Set(t.Context(), key, key))
		must(c.Get(t.Context(), key, client.Stale(), client.AtLeast(set.Token())))
	}
	assertEmpty(t, other)
}

func TestClientRecoversWhenItsClusterReturns(t *testing.T) {
	cluster, other := clienttest.Start(t), clienttest.Start(t)
	r := &redirect{from: cluster.Endpoints()[0]}
	c := cluster.Client(t, client.WithDialer(r.dial), client.WithTimeout(time.Minute))
	r.to.Store(&other.Endpoints()[0])
	if err := cluster.Stop("n1"); err != nil {
		t.Fatal(err)
	}
	_, err := c.Get(t.Context(), []byte("k"))
	if !errors.Is(err, client.ErrWrongCluster) {
		t.Fatal(err)
	}
	r.to.Store(nil)
	if err := errors.Join(other.Stop("n1"), cluster.Restart("n1")); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); errors.Is(err, client.ErrWrongCluster) && time.Since(began) < time.Minute; {
		time.Sleep(10 * time.Millisecond)
		_, err = c.Get(t.Context(), []byte("k"))
	}
	if !errors.Is(err, client.ErrNotFound) {
		t.Error(err)
	}
}
