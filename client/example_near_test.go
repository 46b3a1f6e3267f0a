package client_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

// Settings are read constantly and change rarely. Nearly all reads are cache hits, and none is more than half a second
// stale.
func ExampleWithNearCache() {
	cluster, err := clienttest.Open() // a node in this process, where yours would be elsewhere
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	ctx := context.Background()
	c, err := client.New(ctx, cluster.Endpoints(), client.WithNearCache(16<<20, client.Prefix([]byte("settings/"))))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	setting := []byte("settings/colour")
	for _, colour := range []string{"red", "green"} {
		if _, err := c.Set(ctx, setting, []byte(colour)); err != nil {
			log.Fatal(err)
		}
		for range 1000 {
			v, err := c.Get(ctx, setting, client.StaleWithin(500*time.Millisecond))
			if err != nil {
				log.Fatal(err)
			}
			if string(v.Value) != colour { // there is one replica here; with more, AtLeast would rule this out
				fmt.Println("still", string(v.Value))
			}
		}
		fmt.Println("looked at a thousand times:", colour)
	}
	// Output:
	// looked at a thousand times: red
	// looked at a thousand times: green
}

// A stale read that has no answer after ten milliseconds also goes to a second replica.
func ExampleWithHedging() {
	cluster, err := clienttest.Open(clienttest.WithNodes(3), clienttest.WithShards(1)) // in this process, where yours would be elsewhere
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	ctx := context.Background()
	c, err := client.New(ctx, cluster.Endpoints(), client.WithHedging(10*time.Millisecond))
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	set, err := c.Set(ctx, []byte("article"), []byte("…"))
	if err != nil {
		log.Fatal(err)
	}
	v, err := c.Get(ctx, []byte("article"), client.Stale(), client.AtLeast(set.Token()))
	fmt.Println(string(v.Value), err)
	// Output: … <nil>
}
