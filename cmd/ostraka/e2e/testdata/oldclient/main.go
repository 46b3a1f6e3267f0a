// Oldclient is built against the client of a commit that knows nothing of moves. It connects clients and prints
// "ready". For each line of input it then checks some of them, whose maps are stale by then, and prints "done".
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

const keyCount = 16

var (
	ctx    = context.Background()
	all    = client.Prefix([]byte("k"))
	writer *client.Client
	round  int
)

func main() {
	log.SetFlags(0)
	writer = connect()
	writeAll()
	checks := map[string][]func(){
		"resharded":   {newWatch(), openWatch(), resumedWatch(), keyWatches(), scan(), nearCache(), locks()},
		"leader died": {newWatch()},
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println("done") {
		for _, check := range checks[lines.Text()] {
			check()
		}
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return v
}

func connect(opts ...client.Option) *client.Client {
	return must(client.New(ctx, os.Args[1:], append(opts, client.WithTimeout(30*time.Second))...))
}

func key(i int) []byte { return fmt.Append(nil, "k", i) }

// writeAll sets every key to a new value, and returns that.
func writeAll() string {
	round++
	for i := range keyCount {
		must(writer.Set(ctx, key(i), fmt.Append(nil, round)))
	}
	return fmt.Sprint(round)
}

// start starts a watch, and tries again if it is told to.
func start(c *client.Client, keys client.KeyRange, opts ...client.WatchOption) *client.Watch {
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		if w, err := c.Watch(ctx, keys, opts...); !errors.Is(err, client.ErrCompacted) || time.Now().After(deadline) {
			return must(w, err)
		}
	}
}

// follow restarts a watch as often as it is compacted, until it delivers a write of each of its keys. It makes no other
// call with c, which would bring the map up to date. It returns the number of restarts.
func follow(what string, c *client.Client, keys client.KeyRange, count int, w *client.Watch) (restarts int) {
	for ; restarts < 20; restarts++ {
		err := await(w, writeAll(), count)
		w.Close()
		if err == nil {
			return restarts
		}
		var compacted *client.CompactedError
		if !errors.As(err, &compacted) {
			log.Fatalf("%s: silent gap: %v", what, err)
		}
		w = start(c, keys, client.From(compacted.Restart))
	}
	log.Fatalf("%s: every restart is compacted", what)
	return 0
}

func await(w *client.Watch, value string, count int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for seen := 0; seen < count; {
		change, err := w.Next(ctx)
		if err != nil {
			return fmt.Errorf("%d of %d changes: %w", seen, count, err)
		}
		if string(change.Value) == value {
			seen++
		}
	}
	return nil
}

func newWatch() func() {
	c := connect()
	return func() { follow("new watch", c, all, keyCount, start(c, all)) }
}

func openWatch() func() {
	c := connect()
	w := start(c, all)
	return func() {
		if follow("open watch", c, all, keyCount, w) == 0 {
			log.Fatal("open watch: no error")
		}
	}
}

// resumedWatch resumes from an old token with a stale map, and with a current one.
func resumedWatch() func() {
	stale, w := connect(), start(writer, all)
	from := client.From(w.Token())
	w.Close()
	return func() {
		for _, c := range []*client.Client{stale, connect()} {
			if follow("resumed watch", c, all, keyCount, start(c, all, from)) == 0 {
				log.Fatal("resumed watch: no error")
			}
		}
	}
}

// keyWatches has watches of single keys, of which some move and some stay. Only the first may end.
func keyWatches() func() {
	var checks []func()
	for i := range 6 {
		keys, stale, watching := client.Key(key(i)), connect(), connect()
		w, before := start(watching, keys), watching.ShardOf(key(i))
		from := client.From(w.Token())
		checks = append(checks, func() {
			fresh := connect()
			moved := fresh.ShardOf(key(i)) != before
			if restarts := follow("open watch of a key", watching, keys, 1, w); moved != (restarts > 0) {
				log.Fatalf("open watch of a key: %d restarts, moved: %v", restarts, moved)
			}
			restarts := follow("resumed watch of a key", fresh, keys, 1, start(fresh, keys, from))
			if moved != (restarts > 0) {
				log.Fatalf("resumed watch of a key: %d restarts, moved: %v", restarts, moved)
			}
			follow("new watch of a key", stale, keys, 1, start(stale, keys))
		})
	}
	return func() {
		for _, check := range checks {
			check()
		}
	}
}

func scan() func() {
	c := connect()
	return func() {
		found := 0
		for item, err := range c.Scan(ctx, all) {
			must(item, err)
			found++
		}
		if found != keyCount {
			log.Fatalf("scan: silent gap: %d of %d keys", found, keyCount)
		}
	}
}

func nearCache() func() {
	const maxAge = 100 * time.Millisecond
	c := connect(client.WithNearCache(1<<20, all))
	read := func(want string) {
		time.Sleep(maxAge)
		for range 10 { // long enough for the cache to fill
			for i := range keyCount {
				if got := must(c.Get(ctx, key(i), client.StaleWithin(maxAge))); string(got.Value) != want {
					log.Fatalf("near cache: %s is %s, want %s", key(i), got.Value, want)
				}
			}
			time.Sleep(maxAge / 4)
		}
	}
	read(writeAll())
	return func() {
		read(writeAll())
		read(writeAll())
	}
}

// locks has a waiter for each of several locks. A waiter that misses the release would wait for a TTL.
func locks() func() {
	const ttl = 5 * time.Minute
	holder, waiter := connect(), connect()
	var held []*client.Lock
	var waiters sync.WaitGroup
	for i := range 6 {
		name := fmt.Append(nil, "lock", i)
		first := must(holder.Lock(ctx, name, ttl))
		held = append(held, first)
		waiters.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, ttl/3)
			defer cancel()
			if next := must(waiter.Lock(ctx, name, ttl)); first.Err() == nil || next.Token() <= first.Token() {
				log.Fatalf("%s: token %d after %d, whose holder has %v", name, next.Token(), first.Token(), first.Err())
			}
		})
	}
	return func() {
		for _, l := range held {
			must(0, l.Unlock(ctx))
		}
		waiters.Wait()
	}
}
