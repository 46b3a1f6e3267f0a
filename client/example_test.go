package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

func Example() {
	cluster, err := clienttest.Open() // a node in this process, where yours would be elsewhere
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	ctx := context.Background()
	c, err := client.New(ctx, cluster.Endpoints()) // []string{"127.0.0.1:7400"}, say
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	if _, err := c.Set(ctx, []byte("greeting"), []byte("hello"), client.WithTTL(time.Hour)); err != nil {
		log.Fatal(err)
	}
	v, err := c.Get(ctx, []byte("greeting"))
	switch {
	case errors.Is(err, client.ErrNotFound):
		fmt.Println("no greeting")
	case err != nil:
		log.Fatal(err)
	default:
		fmt.Printf("%s, %v left\n", v.Value, v.TTL.Round(time.Minute))
	}
	// Output: hello, 1h0m0s left
}

// The first writer owns the key for ten seconds. Client.Lock is a complete lock.
func ExampleClient_Set_ifAbsent() {
	c, end := connected()
	defer end()

	for _, who := range []string{"me", "you"} {
		_, err := c.Set(context.Background(), []byte("lock"), []byte(who), client.IfAbsent(), client.WithTTL(10*time.Second))
		switch {
		case err == nil:
			fmt.Println("locked")
		case errors.Is(err, client.ErrConditionNotMet):
			fmt.Println("somebody else has it")
		case errors.Is(err, client.ErrOutcomeUnknown):
			fmt.Println("perhaps locked: read the key to find out")
		default:
			fmt.Println("not done:", err)
		}
	}
	// Output:
	// locked
	// somebody else has it
}

// Optimistic concurrency: read, modify, and write only if the version is unchanged; otherwise retry.
func ExampleIfVersion() {
	c, end := connected()
	defer end()
	ctx, key := context.Background(), []byte("document")
	if _, err := c.Set(ctx, key, []byte("some")); err != nil {
		log.Fatal(err)
	}

	for {
		v, err := c.Get(ctx, key)
		if err != nil {
			log.Fatal(err)
		}
		changed := append(v.Value, " and more"...)
		_, err = c.Set(ctx, key, changed, client.IfVersion(v.Version), client.KeepTTL())
		if errors.Is(err, client.ErrConditionNotMet) {
			continue
		}
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s\n", changed)
		return
	}
	// Output: some and more
}

// A long scan resumes where it stopped after an outage longer than its timeout.
func ExampleClient_Scan() {
	c, end := connected()
	defer end()
	ctx := context.Background()
	errs := c.MultiSet(ctx, []client.SetItem{{Key: []byte("user:2"), Value: []byte("bob")}, {Key: []byte("user:1"), Value: []byte("alice")}, {Key: []byte("visits")}})
	if err := errors.Join(errs...); err != nil {
		log.Fatal(err)
	}

	var opts []client.ScanOption
	for done := false; !done; {
		done = true
		for item, err := range c.Scan(ctx, client.Prefix([]byte("user:")), opts...) {
			if errors.Is(err, client.ErrUnavailable) {
				done = false
				break
			}
			if err != nil {
				log.Fatal(err)
			}
			fmt.Printf("%s = %s\n", item.Key, item.Value)
			opts = []client.ScanOption{client.After(item.Key)}
		}
	}
	// Output:
	// user:1 = alice
	// user:2 = bob
}

// Each item succeeds or fails independently.
func ExampleClient_MultiSet() {
	c, end := connected()
	defer end()

	items := []client.SetItem{
		{Key: []byte("a"), Value: []byte("1")},
		{Key: []byte("b"), Value: []byte("2"), TTL: time.Minute},
		{Key: []byte("c"), Value: []byte("3"), TTL: -time.Minute},
	}
	for i, err := range c.MultiSet(context.Background(), items) {
		fmt.Printf("%s: %v\n", items[i].Key, err)
	}
	// Output:
	// a: <nil>
	// b: <nil>
	// c: invalid argument ttl: must be positive and at most 292 years, got -1m0s
}

func ExamplePrefix() {
	r := client.Prefix([]byte("user:"))
	fmt.Printf("[%s, %s)\n", r.Start, r.End)
	// Output: [user:, user;)
}

// Watch keys, and resume from a saved token after the program restarts.
func ExampleClient_Watch() {
	c, end := connected()
	defer end()
	ctx := context.Background()
	var saved *client.Token // from an earlier run, if there was one

	run := func(changes int) {
		var options []client.WatchOption
		if saved != nil {
			options = append(options, client.From(*saved))
		}
		w, err := c.Watch(ctx, client.Prefix([]byte("user:")), options...)
		if err != nil {
			log.Fatal(err)
		}
		defer w.Close()
		if _, err := c.Set(ctx, []byte("user:1"), []byte("alice")); err != nil { // by anybody
			log.Fatal(err)
		}
		for change, err := range w.Changes(ctx) {
			if compacted, ok := errors.AsType[*client.CompactedError](err); ok {
				saved = &compacted.Restart // and read all keys anew
				return
			}
			if err != nil {
				log.Fatal(err)
			}
			fmt.Printf("%s %s is now %q\n", change.Kind, change.Key, change.Value)
			token := w.Token() // to be saved where the work is that changes cause
			saved = &token
			if changes--; changes == 0 {
				return
			}
		}
	}
	run(1)
	if _, err := c.Delete(ctx, []byte("user:1")); err != nil { // while nobody follows
		log.Fatal(err)
	}
	run(2)
	// Output:
	// set user:1 is now "alice"
	// delete user:1 is now ""
	// set user:1 is now "alice"
}

// Mirror a range: its current contents, then every change. The watch starts before the scan so that nothing is missed;
// versions identify changes that the scan already included.
func ExampleClient_Watch_copy() {
	c, end := connected()
	defer end()
	ctx, keys := context.Background(), client.Prefix([]byte("user:"))
	if _, err := c.Set(ctx, []byte("user:1"), []byte("alice")); err != nil {
		log.Fatal(err)
	}

	w, err := c.Watch(ctx, keys)
	if err != nil {
		log.Fatal(err)
	}
	defer w.Close()
	values, versions := make(map[string][]byte), make(map[string]uint64)
	for item, err := range c.Scan(ctx, keys) {
		if err != nil {
			log.Fatal(err)
		}
		values[string(item.Key)], versions[string(item.Key)] = item.Value, item.Version
	}
	if _, err := c.Set(ctx, []byte("user:2"), []byte("bob")); err != nil { // by anybody
		log.Fatal(err)
	}
	for change, err := range w.Changes(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		key := string(change.Key)
		switch {
		case change.Version <= versions[key]:
		case change.Kind == client.ChangeSet:
			values[key] = change.Value
		default:
			delete(values, key)
		}
		if len(values) == 2 { // yours would go on
			break
		}
	}
	fmt.Printf("%s\n", values)
	// Output: map[user:1:alice user:2:bob]
}
