package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

// Pay an order: move money between two accounts and mark the order, all or nothing. The hash tag {acme} puts the keys
// in one slot.
func ExampleClient_Atomic() {
	cluster, err := clienttest.Open() // a node in this process, where yours would be elsewhere
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	ctx := context.Background()
	c, err := client.New(ctx, cluster.Endpoints())
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	order, buyer, seller := []byte("{acme}order-7"), []byte("{acme}buyer"), []byte("{acme}seller")
	pay := client.Batch{
		If: []client.Comparison{client.ValueIs(order, []byte("open"))},
		Then: []client.Op{
			client.Set(order, []byte("paid")),
			client.Increment(buyer, -30),
			client.Increment(seller, 30),
		},
		Else: []client.Op{client.Get(order)},
	}
	if _, err := c.Set(ctx, order, []byte("open")); err != nil {
		log.Fatal(err)
	}
	for range 2 {
		r, err := c.Atomic(ctx, pay)
		switch {
		case err != nil:
			log.Fatal(err)
		case r.Met:
			fmt.Println("paid; the seller has", r.Results[2].Number)
		default:
			fmt.Printf("nothing to do: the order is %s\n", r.Results[0].Value.Value)
		}
	}

	_, err = c.Atomic(ctx, client.Batch{Then: []client.Op{client.Increment(seller, 1), client.Increment(order, 1)}})
	if failed, ok := errors.AsType[*client.BatchError](err); ok && errors.Is(err, client.ErrNotInteger) {
		fmt.Printf("nothing was written: %s is no number\n", failed.Key)
	}
	// Output:
	// paid; the seller has 30
	// nothing to do: the order is paid
	// nothing was written: {acme}order-7 is no number
}
