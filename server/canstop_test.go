package server

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

// adminVia returns an Admin whose only endpoint is one node.
func (c *virtualCluster) adminVia(address string) *client.Admin {
	admin, err := client.NewAdmin([]string{address}, client.WithDialer(c.clients.Dial))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { admin.Close() })
	return admin
}

func TestCanStopFollowsTheVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		admin := c.adminVia("n1:1")
		want := func(node string, groupsAtRisk int) {
			t.Helper()
			check, err := admin.CanStop(ctx, node)
			if err != nil || len(check.Groups) != groupsAtRisk || check.CanStop != (groupsAtRisk == 0) {
				t.Fatalf("got %+v, %v; want %d groups at risk", check, err, groupsAtRisk)
			}
		}
		time.Sleep(5 * time.Second) // virtual: the groups come to rest
		want("n2", 0)
		c.halt(2)
		want("n2", 2) // at once, while the leaders still remember its last acknowledgements
		time.Sleep(5 * time.Second)
		want("n3", 0)
		c.runAndSettle(2)
		want("n2", 0)

		// Two replicas are a group that can spare neither. The meta group keeps its three.
		if _, err := admin.Change(ctx, client.SetReplicas{Replicas: 2}); err != nil {
			t.Fatal(err)
		}
		want(string(c.nodes[0].Map().Shards()[0].Replicas[0].Node), 1)
	})
}

// The wait outlasts the Admin's timeout, the loss of its only endpoint, and a time without any node.
func TestWaitJobRidesOutFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		admin := c.adminVia("n1:1")
		started, err := admin.StartChange(ctx, client.Reshard{Shards: 2})
		if err != nil {
			t.Fatal(err)
		}
		c.halt(0, 1, 2)

		short, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		job, err := admin.WaitJob(short, *started.Job, nil)
		if !errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrUnavailable) || job.Waiting == "" {
			t.Fatalf("without a node: %+v, %v", job, err)
		}

		c.run(1)
		c.run(2)
		if _, err := admin.Jobs(ctx); err != nil {
			t.Fatalf("without the endpoint: %v", err)
		}
		c.run(0)
		if job, err = admin.WaitJob(ctx, job, nil); err != nil || job.State != client.JobDone {
			t.Fatalf("got %+v, %v", job, err)
		}
	})
}
