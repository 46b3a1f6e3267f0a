package e2e

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A node with few descriptors gets more clients and silent connections than it can hold, on both ports. It refuses
// the clients, keeps writing its log, and lets a restarted peer in.
func TestNodeSurvivesMoreConnectionsThanDescriptors(t *testing.T) {
	notWithRace(t)
	const limit = 128
	c := startCluster(t, cluster.Options{Shards: 1, HTTP: true,
		Wrap: func(string) []string { return []string{"sh", "-c", `ulimit -n 128 && exec "$@"`, "sh"} }})
	ctx, cancel := context.WithTimeout(testContext(t), patience)
	defer cancel()
	full, peer := c.Nodes()[0], c.Nodes()[2]
	kill(t, peer)
	dial := func(node *cluster.Process) *grpc.ClientConn {
		conn, err := ostrakapb.Dial(node.Address, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	var admitted []*grpc.ClientConn // one to each node
	for _, node := range c.Nodes()[:2] {
		var err error
		for clients := 0; err == nil && clients < limit; clients++ {
			conn := dial(node)
			if _, err = ostrakapb.NewAdminClient(conn).Map(ctx, &ostrakapb.MapRequest{}); clients == 0 {
				admitted = append(admitted, conn)
			}
		}
		if err == nil || !strings.Contains(err.Error(), "connections_max") {
			t.Fatalf("%s, after up to %d clients: %v", node.ID, limit, err)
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
	if err := insist(ctx, func() error {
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
	admitted = append(admitted, dial(peer))
	large := &ostrakapb.SetRequest{Key: []byte("k"), Value: make([]byte, 7<<20)}
	for written, leader := 0, 0; written < 10; { // more than two segments of the log
		switch _, err := ostrakapb.NewKVClient(admitted[leader]).Set(ctx, large); {
		case err == nil:
			written++
		case ctx.Err() != nil:
			t.Fatal(err)
		default:
			leader = (leader + 1) % len(admitted)
		}
	}
	if logs := c.Logs(1 << 20); !full.Running() || strings.Contains(logs, "too many open files") {
		t.Error("a node ran out of descriptors")
	}
}
