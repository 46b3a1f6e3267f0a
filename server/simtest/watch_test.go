package simtest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/shard"
)

// A leader is cut off from the other nodes, but not from a client that only watches, and so has no other calls to learn of the next leader by.
func TestWatchLeavesALeaderThatIsCutOff(t *testing.T) {
	inBubble(t, func(ctx context.Context, t *testing.T, w *world, must func(error)) {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		must(w.open(ctx))
		defer w.operator.Close()
		defer w.load.Close()
		// The leader is the preferred replica, with which a client begins that knows of no leader.
		key, routes := []byte("watched"), w.machines[0].running().node.Map()
		s, _ := routes.Shard(routes.ShardOf(shard.SlotOf(key)))
		first := w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.id == string(s.Preferred) })]
		for g, _ := first.running().node.Host().Group(s.ID); !g.IsLeader(); time.Sleep(time.Second) { // virtual
			must(ctx.Err())
		}
		host := w.network.Host("watchers")
		connect := func() *client.Client {
			c, err := client.New(ctx, []string{w.machines[0].address}, client.WithDialer(host.Dial))
			must(err)
			return c
		}
		writer, watcher := connect(), connect()
		defer writer.Close()
		defer watcher.Close()
		watch, err := watcher.Watch(ctx, client.Key(key))
		must(err)
		defer watch.Close()

		for _, value := range []string{"before", "while the leader is cut off"} {
			soon, stop := context.WithTimeout(ctx, 6*time.Second) // too short for being sent away by it twice
			defer stop()
			_, err := writer.Set(ctx, key, []byte(value))
			must(err)
			if change, err := watch.Next(soon); err != nil || string(change.Value) != value {
				t.Fatalf("%s: %q, %v", value, change.Value, err)
			}
			cutFromNodes(w, []*machine{first})
		}
	})
}
