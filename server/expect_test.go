package server

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server/internal/control"
)

// settleTime is virtual, and long enough for nodes to form any cluster that they are going to form.
const settleTime = 10 * time.Second

// expecting returns stopped nodes with BootstrapExpect. Each list has the numbers of one node's peers, which it knows
// by another name than the one that they advertise.
func expecting(t *testing.T, expect int, lists ...string) *virtualCluster {
	c := newVirtualCluster(t, len(lists))
	t.Cleanup(c.stop)
	for i, list := range lists {
		c.halt(i)
		cfg, dial := &c.configs[i], c.configs[i].Dial
		cfg.BootstrapExpect = expect
		for _, number := range list {
			cfg.Peers = append(cfg.Peers, fmt.Sprintf("n%c.example:1", number))
		}
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return dial(ctx, strings.Replace(address, ".example", "", 1))
		}
	}
	return c
}

// halt stops nodes so that stop passes over them.
func (c *virtualCluster) halt(nodes ...int) {
	for _, i := range nodes {
		c.stops[i]()
		c.stops[i] = func() {}
	}
}

func (c *virtualCluster) runAndSettle(nodes ...int) {
	for _, i := range nodes {
		c.run(i)
	}
	time.Sleep(settleTime)
}

func (c *virtualCluster) erase(nodes ...int) {
	c.halt(nodes...)
	for _, i := range nodes {
		c.configs[i].FS, c.configs[i].Memory = disk.NewMem(), storage.NewMemory()
	}
}

// wantClusters compares each node's cluster with a letter: A is the first in ids, B the next, and - is none. Clusters
// that are new are appended to ids.
func (c *virtualCluster) wantClusters(ids *[]string, want string) {
	c.t.Helper()
	got := ""
	for _, n := range c.nodes {
		id := n.ClusterID()
		if id != "" && !slices.Contains(*ids, id) {
			*ids = append(*ids, id)
		}
		got += string("-ABCDEF"[slices.Index(*ids, id)+1])
	}
	if got != want {
		c.t.Fatalf("the nodes' clusters are %s, want %s", got, want)
	}
}

func TestExpectFormsAtMostOneCluster(t *testing.T) {
	for _, test := range []struct {
		name   string
		expect int
		lists  []string
		want   string
	}{
		{"alone", 1, []string{""}, "A"},
		{"each names the next", 3, []string{"2", "3", "1"}, "AAA"},
		{"more than expected", 2, []string{"1234", "1234", "1234", "1234"}, "AAAA"},
		{"fewer than expected", 3, []string{"12", "12"}, "--"},
		{"a peer is silent", 2, []string{"123", "123"}, "--"},
		{"overlapping lists", 3, []string{"123", "123", "345", "345", "345"}, "--AAA"},
		{"a node that nobody names", 2, []string{"23", "23", "23"}, "-AA"},
	} {
		t.Run(test.name, func(t *testing.T) {
			if testing.Short() && len(test.lists) > 3 {
				t.Skip("many nodes")
			}
			synctest.Test(t, func(t *testing.T) {
				c := expecting(t, test.expect, test.lists...)
				for i := range test.lists {
					c.run(i)
				}
				time.Sleep(settleTime)
				c.wantClusters(new([]string), test.want)
			})
		})
	}
}

func TestExpectRefusesNodesThatDisagree(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"no flag":        func(cfg *Config) { cfg.BootstrapExpect = 0 },
		"another number": func(cfg *Config) { cfg.BootstrapExpect = 3 },
		"the same ID":    func(cfg *Config) { cfg.ID = "n2" },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := expecting(t, 2, "123", "123", "123")
				c.erase(2)
				change(&c.configs[2])
				c.runAndSettle(0, 1, 2)
				c.wantClusters(new([]string), "---")
			})
		})
	}
}

func TestExpectKeepsItsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		c, ids := expecting(t, 3, "123", "123", "123"), new([]string)
		c.runAndSettle(2, 0)
		c.wantClusters(ids, "---")
		c.runAndSettle(1)
		c.wantClusters(ids, "AAA")
		c.set(ctx, "k")

		c.halt(0, 1, 2)
		c.erase(0) // the node that ran the bootstrap
		c.runAndSettle(0, 1, 2)
		c.wantClusters(ids, "AAA")
		c.mustHave(ctx, "k")

		c.halt(2)
		c.erase(0, 1)
		c.runAndSettle(0, 1)
		c.wantClusters(ids, "--A")
		c.runAndSettle(2)
		c.wantClusters(ids, "--A")
	})
}

// A cluster grew around a node whose flags name none of the others. Wiped, it must not start a cluster of its own.
func TestExpectYieldsToAClusterThatMissesTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 2, 1) // n2 alone has no majority, so it can't readmit n1
		defer c.stop()
		c.mustHave(ctx, "k")
		c.erase(0)
		c.configs[0].BootstrapExpect = 1
		c.runAndSettle(0)
		c.wantClusters(new([]string), "-A")
	})
}

// A bootstrap has six steps: each of three nodes stores the plan, then each starts. All crash after one of them.
func TestExpectFinishesAnInterruptedBootstrap(t *testing.T) {
	for steps := 1; steps < 6; steps++ {
		if testing.Short() && steps != 4 {
			continue
		}
		t.Run(fmt.Sprint(steps, " steps"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				c := expecting(t, 0, "123", "123", "123")
				c.runAndSettle(0, 1, 2)
				plan, err := control.NewPlan(&ostrakapb.BootstrapRequest{Nodes: c.specs, Shards: 1, Replicas: 3}, nil)
				if err != nil {
					t.Fatal(err)
				}
				for step := range steps {
					c.adopt(ctx, c.specs[step%3], plan, step >= 3)
				}
				c.halt(0, 1, 2)
				for i := range c.configs {
					c.configs[i].BootstrapExpect = 3
				}
				c.runAndSettle(0, 1, 2)
				c.wantClusters(&[]string{plan.GetClusterId()}, "AAA")
				for _, n := range c.nodes {
					if n.Host() == nil {
						t.Fatalf("%s runs no replicas", n.cfg.ID)
					}
				}
				c.set(ctx, "k")
			})
		})
	}
}

func (c *virtualCluster) adopt(ctx context.Context, on *ostrakapb.NodeSpec, plan *ostrakapb.BootstrapPlan, start bool) {
	conn, err := ostrakapb.Dial(on.GetAddress(), c.clients.Dial)
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close()
	req := &ostrakapb.AdoptRequest{From: &ostrakapb.Handshake{TargetNodeId: on.GetId()}, Plan: plan, Start: start}
	if _, err := ostrakapb.NewRaftClient(conn).Adopt(ctx, req); err != nil {
		c.t.Fatal(err)
	}
}
