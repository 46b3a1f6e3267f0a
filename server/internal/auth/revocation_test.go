package auth_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/client"
	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server"
	"github.com/ostraka-db/ostraka/shard"
)

type revocation struct {
	what   string
	revoke func(*cluster)
	want   verdict
}

// revocations take the keys under "app/" from a caller who has logged in as "app" by password.
var revocations = []revocation{
	{"a lost role", func(c *cluster) {
		c.change(func(a raftfsm.Auth) raftfsm.Auth {
			u, _ := a.User("app")
			u.Roles = []string{"other"}
			return a.WithUser(u)
		})
	}, denied},
	{"a new password", func(c *cluster) {
		c.setUser(raftfsm.User{Name: "app", Roles: []string{"app"}, PasswordHash: hashOf("new")})
	}, unauthenticated},
	{"a removed user", func(c *cluster) { c.removeUser("app") }, unauthenticated},
}

// openWatch returns a channel that gets how the watch has ended, or allowed if it has delivered the value marker.
func (c *cluster) openWatch(k caller, shard uint32, marker string) <-chan verdict {
	stream := value(k.Watch(c.ctx))
	c.must(stream.Send(watchOf(shard, "app/", "app0")))
	c.want("the new watch", verdictIn(value(stream.Recv())), allowed)
	ended := make(chan verdict, 1)
	go func() {
		for {
			r, err := stream.Recv()
			switch {
			case err != nil:
				ended <- verdictOf(err)
			case strings.Contains(r.String(), marker):
				ended <- allowed
			case len(r.GetEnds()) > 0:
				ended <- verdictIn(r)
			default:
				continue
			}
			return
		}
	}()
	return ended
}

func TestRevocationEndsScansAndWatches(t *testing.T) {
	withCluster(t, func(c *cluster) {
		root := c.as("root", 0)
		for i := range 20 {
			root.set(fmt.Appendf(nil, "app/%d", i), "v")
		}
		for i, r := range revocations {
			c.setUser(newUser("app", "app"))
			marker := fmt.Sprint("after-revocation-", i)
			var watches []<-chan verdict
			var scans []pb.KV_ScanViewClient
			page := &pb.ScanRequest{Start: []byte("app/"), End: []byte("app0"), Limit: 1}
			for node := range c.nodes {
				k := c.byPassword("app", node)
				for shard := range uint32(3) { // 0 is the whole cluster, which is always forwarded
					watches = append(watches, c.openWatch(k, shard, marker))
				}
				page.Shard = uint32(node % 2)
				scan := value(k.ScanView(c.ctx))
				c.must(scan.Send(page))
				value(scan.Recv())
				scans = append(scans, scan)
			}
			r.revoke(c)
			deadline := time.After(revocationTime)
			if i > 0 { // the first time, the watches are idle
				root.set(appKey, marker)
			}
			for _, ended := range watches {
				select {
				case got := <-ended:
					c.want("a watch after "+r.what, got, r.want)
				case <-deadline:
					c.Fatalf("a watch has outlived %s", r.what)
				}
			}
			for _, scan := range scans {
				_ = scan.Send(page) // Recv reports the error
				_, err := scan.Recv()
				c.want("a scan after "+r.what, verdictOf(err), r.want)
			}
		}
	})
}

// ask sends an operation on an open pipeline.
func ask(p pb.KV_PipelineClient, op *pb.Op) *pb.OpResult {
	_ = p.Send(pipelined(op)) // Recv reports the error
	return value(p.Recv()).GetAnswers()[0].GetResult()
}

func TestRevocationReachesOpenPipelines(t *testing.T) {
	withCluster(t, func(c *cluster) {
		set := setOp(&pb.SetRequest{Key: appKey})
		var pipelines []pb.KV_PipelineClient
		for node := range c.nodes {
			pipelines = append(pipelines, value(c.byPassword("app", node).Pipeline(c.ctx)))
		}
		for _, r := range revocations {
			c.setUser(newUser("app", "app"))
			for _, p := range pipelines {
				if result := ask(p, set); result.GetSet() == nil {
					c.Errorf("before %s: %v", r.what, result)
				}
			}
			r.revoke(c)
			for _, p := range pipelines {
				c.want("a write after "+r.what, verdictIn(ask(p, set)), r.want)
				c.want("a read after "+r.what, verdictIn(ask(p, getOp(appKey))), r.want)
			}
		}
	})
}

// Clients that already have their credentials notice nothing when users are turned on.
func TestEnablingKeepsStreamsAndSessions(t *testing.T) {
	withOpenCluster(t, func(c *cluster) {
		c.want("a caller without credentials",
			c.dial(0, nil, nil).call(pb.Admin_Map_FullMethodName, new(pb.MapRequest)), unauthenticated)
		late := c.as("late", 0)
		h := late.newSession(appKey)
		late.increment(h, 1, appKey)
		kept, ended := c.openWatch(late, 0, "marker"), c.openWatch(c.as("other", 1), 1, "marker")
		c.setUser(newUser("late", "app"))
		c.change(func(a raftfsm.Auth) raftfsm.Auth { a.Enabled = true; return a })

		c.want("a watch without the right", <-ended, denied)
		if got := late.increment(h, 2, appKey); got != 1 {
			c.Errorf("the retry returns %d: it was applied again", got)
		}
		late.set(appKey, "marker")
		c.want("a watch with the right", <-kept, allowed)
	})
}

var appKeys = client.Prefix([]byte("app/"))

func (c *cluster) wantError(what string, err, want error) {
	c.Helper()
	if !errors.Is(err, want) || errors.Is(err, client.ErrUnavailable) {
		c.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func TestLocksWorkWithinAPrefix(t *testing.T) {
	skipIfShort(t)
	withCluster(t, func(c *cluster) {
		kv := c.client("app")
		for _, name := range []string{"app/lock", "app/{tag}lock"} {
			first := value(kv.Lock(c.ctx, []byte(name), 5*time.Second))
			time.AfterFunc(3*time.Second, func() { _ = first.Unlock(c.ctx) }) // otherwise its TTL releases it
			c.must(value(kv.Lock(c.ctx, []byte(name), 5*time.Second)).Unlock(c.ctx))
		}
		_, err := kv.Lock(c.ctx, []byte("other/lock"), 5*time.Second)
		c.wantError("another's lock", err, client.ErrPermissionDenied)

		lease := value(kv.Grant(c.ctx, []byte("app/{t}lease"), 30*time.Second))
		value(kv.Set(c.ctx, appKey, nil, client.WithLease(lease.Key())))
		c.setUser(newUser("app"))
		<-lease.Done()
		c.wantError("a lease after the revocation", lease.Err(), client.ErrPermissionDenied)
	})
}

func TestClientAfterARevocation(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.setUser(newUser("app", "app", "other"))
		kv := c.client("app", client.WithNearCache(1<<20, appKeys))
		value(kv.Set(c.ctx, appKey, []byte("v")))
		c.until("the near cache answers", func() bool {
			began := time.Now()
			_, err := kv.Get(c.ctx, appKey, client.Stale())
			return err == nil && time.Since(began) == 0 // the network takes virtual time
		})
		revoked, kept := value(kv.Watch(c.ctx, appKeys)), value(kv.Watch(c.ctx, client.Prefix([]byte("other/"))))

		c.setUser(newUser("app", "other"))
		deadline := time.Now().Add(revocationTime)
		var err error
		c.until("the near cache is dropped", func() bool {
			_, err = kv.Get(c.ctx, appKey, client.Stale())
			return err != nil
		})
		c.wantError("a cached key", err, client.ErrPermissionDenied)
		_, err = revoked.Next(c.ctx)
		c.wantError("the revoked watch", err, client.ErrPermissionDenied)
		if late := time.Since(deadline); late > 0 {
			c.Errorf("the revocation took %s too long", late)
		}
		value(kv.Set(c.ctx, otherKey, nil))
		if change := value(kept.Next(c.ctx)); string(change.Key) != string(otherKey) {
			c.Errorf("the other watch got %v", change)
		}

		unused := c.client("app") // it has opened no pipeline yet
		c.removeUser("app")
		_, err = kept.Next(c.ctx)
		c.wantError("a watch of a removed user", err, client.ErrUnauthenticated)
		for _, kv := range []*client.Client{kv, unused} {
			began := time.Now()
			_, err = kv.Set(c.ctx, otherKey, nil)
			c.wantError("a write of a removed user", err, client.ErrUnauthenticated)
			if took := time.Since(began); took > time.Second {
				c.Errorf("the refused write took %s: it was retried", took)
			}
		}
	})
}

// A node that was down during a revocation must not serve by the users and roles that it has on disk.
func TestRestartedNodeWaitsForTheCurrentUsers(t *testing.T) {
	skipIfShort(t)
	withCluster(t, func(c *cluster) {
		c.as("app", 0).set(appKey, "v")
		m := c.nodes[0].Map()
		holder := slices.IndexFunc(c.nodes, func(n *server.Node) bool {
			_, holds := m.ReplicaOn(m.ShardOf(shard.SlotOf(appKey)), n.NodeID())
			return holds
		})
		others := []int{(holder + 1) % 3, (holder + 2) % 3}
		c.stops[holder]()
		c.removeUser("app")
		for _, i := range others {
			c.stops[i]()
		}
		c.start(holder)
		read := &pb.GetRequest{Key: appKey, Level: pb.ReadLevel_READ_LEVEL_STALE,
			Header: &pb.Header{Epoch: uint64(m.Epoch())}} // so that it is not forwarded
		app := c.as("app", holder)
		time.Sleep(5 * time.Second)
		if got, err := app.Get(c.ctx, read); !strings.Contains(fmt.Sprint(err), "the current users") {
			c.Errorf("a removed user gets %v, %v", got, err)
		}
		c.want("no credentials", c.dial(holder, nil, nil).call(pb.KV_Get_FullMethodName, read), unauthenticated)
		value(pb.NewAdminClient(c.as("monitor", holder)).Status(c.ctx, &pb.StatusRequest{Local: true}))
		for _, i := range others {
			c.start(i)
		}
		c.until("the node has the removal", func() bool {
			return app.call(pb.KV_Get_FullMethodName, read) == unauthenticated
		})
		reader := c.as("reader", holder)
		c.until("it serves the other users", func() bool {
			_, err := reader.Get(c.ctx, read)
			return err == nil
		})
	})
}
