package server

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server/internal/admin"
)

// logBuffer is a log that may be read while its node runs.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func captureLog(cfg *Config) *logBuffer {
	l := new(logBuffer)
	cfg.Logger = slog.New(slog.NewTextHandler(l, nil))
	return l
}

// resolve makes each of the names another spelling of n1's address, for all nodes.
func (c *virtualCluster) resolve(names ...string) {
	for i := range c.configs {
		c.stops[i]()
		cfg := &c.configs[i]
		bind, dial := cfg.Bind, cfg.Dial
		lookup := func(address string) string {
			for _, name := range names {
				if address == name {
					return "n1:1"
				}
			}
			return address
		}
		cfg.Bind = func(address string) (net.Listener, error) { return bind(lookup(address)) }
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) { return dial(ctx, lookup(address)) }
		c.run(i)
	}
}

func TestAddressesStayAsGiven(t *testing.T) {
	const zoned = "[fe80::1%eth0]:1"
	for name, tc := range map[string]struct {
		listen, advertise, named, want string
		warns                          bool
	}{
		"a name in both":      {listen: "db:1", named: "db:1", want: "db:1"},
		"a name in bootstrap": {listen: "n1:1", named: "db:1", want: "db:1", warns: true},
		"a name in listen":    {listen: "db:1", named: "n1:1", want: "n1:1", warns: true},
		"a wildcard":          {listen: "0.0.0.0:1", advertise: "db:1", named: "db:1", want: "db:1"},
		"advertise differs":   {listen: "0.0.0.0:1", advertise: "db:1", named: "n1:1", want: "db:1", warns: true},
		"an IPv6 zone":        {listen: zoned, named: zoned, want: zoned},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newVirtualCluster(t, 3)
				defer c.stop()
				c.configs[0].Listen, c.configs[0].Advertise, c.specs[0].Address = tc.listen, tc.advertise, tc.named
				c.resolve("db:1", "0.0.0.0:1", zoned)
				synctest.Wait()
				made, err := c.nodes[1].Bootstrap(t.Context(), &ostrakapb.BootstrapRequest{Nodes: c.specs})
				if err != nil {
					t.Fatal(err)
				}
				if said := made.GetWarnings(); (len(said) == 1 &&
					strings.HasSuffix(said[0], "uses "+tc.want)) != tc.warns {
					t.Errorf("warnings: %q", said)
				}
				for range 2 {
					time.Sleep(20 * time.Second) // virtual
					for _, n := range c.nodes {
						mapped, _ := n.Map().Node("n1")
						if known, _ := n.Address("n1"); mapped.Address != tc.want || known != tc.want ||
							n.Map().Epoch() != 1 {
							t.Errorf("%s has n1 at %s, and at %s in epoch %d", n.NodeID(), known, mapped.Address,
								n.Map().Epoch())
						}
					}
					c.stops[0]()
					c.run(0)
				}

				c.stops[0]()
				c.configs[0].Listen, c.configs[0].Advertise = "n1:2", ""
				c.run(0)
				time.Sleep(20 * time.Second) // virtual
				if mapped, _ := c.nodes[1].Map().Node("n1"); mapped.Address != "n1:2" {
					t.Errorf("after a move n1 is at %s", mapped.Address)
				}
			})
		})
	}
}

// The node that coordinates a bootstrap is not greeted by the others, so it checks its own address itself.
func TestBootstrapWithWrongOwnAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		defer c.stop()
		c.specs[0].Address = "n1:9"
		made, err := c.nodes[0].Bootstrap(t.Context(), &ostrakapb.BootstrapRequest{Nodes: c.specs})
		if mapped, _ := c.nodes[0].Map().Node("n1"); err != nil || mapped.Address != "n1:1" ||
			len(made.GetWarnings()) != 1 {
			t.Errorf("at %s: %v, %v", mapped.Address, made, err)
		}
	})
}

// addCopy adds a stopped process with a copy of a stopped node's identity, and returns its index. Its replicas have no
// data, so the cluster replaces them if it accepts the process.
func (c *virtualCluster) addCopy(of int) int {
	cfg, host := c.configs[of], c.network.Host("copy")
	identity, err := disk.ReadFile(cfg.FS, "/data/node.json")
	cfg.FS, cfg.Memory, cfg.Listen, cfg.Bind, cfg.Dial = disk.NewMem(), storage.NewMemory(), "copy:1", host.Listen, host.Dial
	if err = errors.Join(err, disk.MkdirAll(cfg.FS, "/data"),
		disk.WriteFileAtomic(cfg.FS, "/data/node.json", identity)); err != nil {
		c.t.Fatal(err)
	}
	c.configs, c.nodes = append(c.configs, cfg), append(c.nodes, nil)
	c.stops = append(c.stops, func() {})
	return len(c.configs) - 1
}

func (c *virtualCluster) wantUp(ctx context.Context, i int) {
	c.t.Helper()
	time.Sleep(time.Minute) // virtual
	n := c.nodes[0]
	st, err := admin.New(n.control, operations{n.control, n.jobs}, admin.Settings{}).Status(ctx, &ostrakapb.StatusRequest{})
	mapped, _ := c.nodes[0].Map().Node(c.nodes[i].NodeID())
	if code, body := c.readyz(i); err != nil || st.GetNodes()[i].GetState() != "up" ||
		mapped.Address != c.configs[i].Listen || code != 200 {
		c.t.Errorf("mapped at %s, /readyz %d %s, status %v, %v", mapped.Address, code, body, st.GetNodes(), err)
	}
}

func TestCopyOfRunningNodeDoesNotStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		c.stops[2]()
		clone := c.addCopy(2)
		log := captureLog(&c.configs[2])
		c.run(2)
		synctest.Wait()
		for range 2 {
			node, err := New(c.configs[clone])
			if err != nil {
				t.Fatal(err)
			}
			if err := node.Run(ctx); err == nil || !strings.Contains(err.Error(), "n3 answers at n3:1") {
				t.Errorf("the copy: %v", err)
			}
		}
		if !strings.Contains(log.String(), "its_address=copy:1") {
			t.Errorf("the log does not name the copy:\n%s", log)
		}
		c.wantUp(ctx, 2)
	})
}

// The copy starts while the original is down, so that the cluster follows it.
func TestOriginalReturnsAfterItsCopy(t *testing.T) {
	for name, copyStarts := range map[string]int{
		"equal incarnations":   1,
		"the copy's is higher": 3,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ctx := newClusterWithKey(t, 3, 1)
				c.stops[2]()
				clone := c.addCopy(2)
				for range copyStarts {
					c.stops[clone]()
					c.run(clone)
					time.Sleep(10 * time.Second) // virtual
				}
				log := captureLog(&c.configs[2])
				c.run(2)
				time.Sleep(10 * time.Second) // virtual
				if code, body := c.readyz(2); code != 503 || !strings.Contains(body, "copy:1") ||
					!strings.Contains(log.String(), "its_address=copy:1") {
					t.Errorf("while both run: %d %s\n%s", code, body, log)
				}
				if at, _ := c.nodes[0].Address("n3"); at != "copy:1" {
					t.Errorf("while both run n3 is at %s", at)
				}
				c.stops[clone]()
				c.stops = c.stops[:clone]
				c.wantUp(ctx, 2)
				c.stop()
			})
		})
	}
}

// A node that listens on a host name and was bootstrapped by its IP must not advertise that IP once it has another.
func TestNodeFollowsItsListenNameToAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVirtualCluster(t, 3)
		defer c.stop()
		c.configs[0].Listen = "db:1"
		resolved := "n1:1"
		lookup := func(address string) string {
			if address == "db:1" {
				return resolved
			}
			return address
		}
		restartAll := func(change func()) {
			for _, stop := range c.stops {
				stop()
			}
			change()
			for i := range c.configs {
				c.run(i)
			}
			synctest.Wait()
		}
		restartAll(func() {
			for i := range c.configs {
				cfg := &c.configs[i]
				bind, dial := cfg.Bind, cfg.Dial
				cfg.Bind = func(address string) (net.Listener, error) { return bind(lookup(address)) }
				cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					return dial(ctx, lookup(address))
				}
			}
		})
		if _, err := c.nodes[1].Bootstrap(t.Context(), &ostrakapb.BootstrapRequest{Nodes: c.specs}); err != nil {
			t.Fatal(err)
		}
		restartAll(func() {
			host := c.network.Host("moved")
			resolved, c.configs[0].Dial = "moved:1", host.Dial
			c.configs[0].Bind = func(address string) (net.Listener, error) { return host.Listen(lookup(address)) }
		})
		c.wantUp(t.Context(), 0)
	})
}

// The original outbids a copy that still runs. Peers drop the streams that they have with the copy.
func TestLaterStartDisplacesARunningCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		c.stops[2]()
		clone := c.addCopy(2)
		c.run(clone)
		time.Sleep(10 * time.Second) // virtual
		c.run(2)
		c.stops[2]()
		c.run(2)
		c.wantUp(ctx, 2)
		c.wantReadyz(clone, 503, "another process runs as this node, at n3:1")
	})
}
