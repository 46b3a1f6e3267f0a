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

// Only the lock's holder writes the report. Each write is conditional on the lock, so a process that has lost it
// without noticing cannot overwrite a later holder's work.
func ExampleClient_Lock() {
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

	write := func(l *client.Lock, text string) {
		_, err := c.Atomic(ctx, client.Batch{
			If:   []client.Comparison{l.Held()},
			Then: []client.Op{client.Set([]byte("{report}text"), []byte(text))},
		})
		switch {
		case err == nil:
			fmt.Println(text, "was written")
		case errors.Is(err, client.ErrConditionNotMet):
			fmt.Println(text, "came too late")
		default:
			log.Fatal(err)
		}
	}
	first, err := c.Lock(ctx, []byte("{report}lock"), 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	write(first, "the first report")
	if err := first.Unlock(ctx); err != nil { // or its process is paused for ten seconds
		log.Fatal(err)
	}

	second, err := c.Lock(ctx, []byte("{report}lock"), 10*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer second.Unlock(ctx)
	write(second, "the second report")
	write(first, "a correction of the first")
	// Output:
	// the first report was written
	// the second report was written
	// a correction of the first came too late
}
