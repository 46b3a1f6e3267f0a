package server

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/simnet"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
)

func TestRejoinIfRemoved(t *testing.T) {
	if testing.Short() {
		t.Skip("a node joins three times")
	}
	inJobCluster(t, 4, 3, 1, 10, func(c *jobCluster) {
		const joiner = 3
		cfg := &c.configs[joiner]
		until := func(what string, holds func() bool) {
			for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(100 * time.Millisecond) {
				if time.Now().After(deadline) {
					c.t.Fatalf("not within a minute: %s\n%v", what, c.status())
				}
			}
		}
		joined := func() bool {
			ready, _ := c.nodes[joiner].Readiness()
			return ready && len(c.status().GetJobs()) == 0 && len(c.status().GetNodes()) == 4
		}
		// The reset erases files, and this cluster's logs are not in files.
		startAgain := func() {
			cfg.Memory = storage.NewMemory()
			c.run(joiner)
			until("it has joined", joined)
		}
		c.stops[joiner]()
		cfg.Join, cfg.RejoinIfRemoved = []string{"n1:1"}, true
		startAgain()

		c.stops[joiner]()
		c.run(joiner)
		until("it is back", joined)
		if n := c.nodes[joiner].Incarnation(); n < 3 {
			c.t.Errorf("a member lost its identity: its third start has incarnation %d", n)
		}

		c.complete(removeNodeChange("n4", false))
		time.Sleep(10 * time.Second)
		if _, problem := c.nodes[joiner].Readiness(); !strings.Contains(problem, "was removed") ||
			len(c.status().GetNodes()) != 3 {
			c.t.Fatalf("a node that is removed while it runs must stay out: %q, %v", problem, c.status())
		}
		c.stops[joiner]()
		startAgain()

		c.kill(joiner)
		c.complete(removeNodeChange("n4", true))
		for _, other := range c.configs {
			c.network.ChangeBoth("n4", other.ID, func(l *simnet.Link) { l.Down = false })
		}
		node, err := New(*cfg)
		if err != nil {
			c.t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		if err := node.Run(ctx); !errors.Is(err, errRemovedWhileDown) {
			c.t.Fatalf("a node that was removed while down ended with %v", err)
		}
		startAgain()
	})
}
