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

// administered returns an Admin of a cluster of one shard in this process, and the addresses of its nodes. end closes both.
func administered(nodes int) (a *client.Admin, addresses []string, end func()) {
	cluster, err := clienttest.Open(clienttest.WithNodes(nodes), clienttest.WithShards(1))
	if err != nil {
		log.Fatal(err)
	}
	a, err = client.NewAdmin(cluster.Endpoints(), client.WithTimeout(time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	return a, cluster.Endpoints(), func() {
		a.Close()
		cluster.Close()
	}
}

// Bootstrap is idempotent: this node was already bootstrapped with the same spec.
func ExampleAdmin_Bootstrap() {
	a, addresses, end := administered(1)
	defer end()

	made, err := a.Bootstrap(context.Background(), client.BootstrapSpec{Shards: 1, Nodes: []client.NodeSpec{
		{ID: "n1", Address: addresses[0]}, // yours would be three or more
	}})
	if errors.Is(err, client.ErrAlreadyMember) {
		log.Fatal("one of the nodes belongs to another cluster: ", err)
	}
	fmt.Println(made.Shards, made.Already, err)
	// Output: 1 true <nil>
}

func ExampleAdmin_Replace() {
	a, _, end := administered(3)
	defer end()

	replaced, err := a.Replace(context.Background(), "n3", 1)
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range replaced {
		fmt.Println("shard", r.Shard, "gets a fresh replica")
	}
	// Output: shard 1 gets a fresh replica
}

// A new cluster is at the highest level that its nodes support.
func ExampleAdmin_Upgrade() {
	a, _, end := administered(1)
	defer end()

	r, err := a.Upgrade(context.Background())
	fmt.Println("raised:", r.FormatLevel > r.Before, err)
	// Output: raised: false <nil>
}

// A cluster that is used as a cache evicts keys when memory is short.
func ExampleAdmin_SetEviction() {
	a, _, end := administered(1)
	defer end()

	fmt.Println(a.SetEviction(context.Background(), client.EvictLRU))
	// Output: <nil>
}

func ExampleAdmin_Usage() {
	a, addresses, end := administered(1)
	defer end()
	ctx := context.Background()
	c, err := client.New(ctx, addresses)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Set(ctx, []byte("picture"), make([]byte, 100_000)); err != nil {
		log.Fatal(err)
	}

	usage, err := a.Usage(ctx, false, 1)
	if err != nil {
		log.Fatal(err)
	}
	for _, large := range usage.Largest {
		fmt.Printf("%s\n", large.Key)
	}
	// Output: picture
}

func ExampleAdmin_Verify() {
	a, _, end := administered(1)
	defer end()

	v, err := a.Verify(context.Background(), 1, nil)
	fmt.Println(v.Slots, "slots,", len(v.Differences), "differences,", err)
	// Output: 16384 slots, 0 differences, <nil>
}
