package e2e

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A node with few descriptors gets more clients and silent connections than it can hold, on both ports. It refuses
// the clients, keeps writing its log, and lets a restarted peer in.
func TestNodeSurvivesMoreConnectionsThanDescriptors(t *testing.T) {
	const limit = 128
	c := startCluster(t, cluster.Options{Shards: 1, HTTP: true,
		Wrap: func(string) []string { return []string{"sh", "-c", `ulimit -n 128 && exec "$@"`, "sh"} }})
	ctx := testContext(t)
	full, peer := c.Nodes()[0], c.Nodes()[2]
	kill(t, peer)
	writer := connect(t, c)
	if _, err := writer.Set(ctx, []byte("k"), nil); err != nil {
		t.Fatal(err)
	}
	for _, node := range c.Nodes()[:2] {
		refused := 0
		for range limit {
			conn, err := ostrakapb.Dial(node.Address, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := ostrakapb.NewAdminClient(conn).Map(ctx, &ostrakapb.MapRequest{}); err != nil {
				if refused++; !strings.Contains(err.Error(), "connections_max") {
					t.Fatalf("a client over the limit: %v", err)
				}
				break
			}
		}
		if refused == 0 {
			t.Fatalf("%s took %d clients", node.ID, limit)
		}
	}
	for _, address := range []string{full.Address, full.HTTPAddress} {
		for range limit {
			silent, err := net.Dial("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			defer silent.Close()
		}
	}

	restart(t, peer)
	await(t, c, cluster.Healthy)
	late := connect(t, c) // it gets the map from the restarted node
	// A deadline that happens to fall within an attempt leaves the outcome unknown, so ask until one does not.
	retrying, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := insist(retrying, func() error {
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := late.Set(short, []byte("k"), nil)
		return err
	}); err != nil && !errors.Is(err, client.ErrUnavailable) {
		t.Errorf("a write that a full leader refuses must be known as not done: %v", err)
	}
	if body, err := full.Get(ctx, "/livez"); err != nil {
		t.Errorf("the HTTP port: %v", err)
	} else {
		body.Close()
	}
	if !strings.Contains(c.Logs(1<<20), "open_file_limit=128") {
		t.Error("the log does not state the limit")
	}
	for range 10 { // more than two segments of the log
		if _, err := writer.Set(ctx, []byte("k"), make([]byte, 7<<20)); err != nil {
			t.Fatal(err)
		}
	}
	if logs := c.Logs(1 << 20); !full.Running() || strings.Contains(logs, "too many open files") {
		t.Error("a node ran out of descriptors")
	}
}
