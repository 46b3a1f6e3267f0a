package server

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/ostraka-db/ostraka/raftfsm/simnet"
)

// readyz asks a node's probe, and checks that gRPC health agrees.
func (c *virtualCluster) readyz(i int) (code int, body string) {
	n, answer := c.nodes[i], httptest.NewRecorder()
	synctest.Wait()
	newHTTPHandler(n.health, n.metrics, false, openToAll).ServeHTTP(answer, httptest.NewRequest("GET", "/readyz", nil))
	got, err := n.health.Check(c.t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err != nil || (got.GetStatus() == healthy) != (answer.Code == 200) {
		c.t.Errorf("/readyz is %d, gRPC health %v, %v", answer.Code, got, err)
	}
	return answer.Code, answer.Body.String()
}

func (c *virtualCluster) wantReadyz(i, code int, says string) {
	c.t.Helper()
	if got, body := c.readyz(i); got != code || !strings.Contains(body, says) {
		c.t.Errorf("n%d: /readyz is %d %q, want %d %q", i+1, got, body, code, says)
	}
}

// Each node in turn is cut off, so the leader too. The others stay ready through the election.
func TestNotReadyInAMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClusterWithKey(t, 3, 1)
		defer c.stop()
		for cut := range c.nodes {
			time.Sleep(30 * time.Second) // virtual
			c.wantReadyz(cut, 200, "ready")
			others := slices.Delete([]int{0, 1, 2}, cut, cut+1)
			for _, other := range others {
				c.network.ChangeBoth(c.configs[cut].ID, c.configs[other].ID, func(l *simnet.Link) { l.Silent = true })
			}
			time.Sleep(6 * time.Second) // virtual
			c.wantReadyz(cut, 503, "cannot reach a majority")
			for _, other := range others {
				c.wantReadyz(other, 200, "ready")
			}
			c.network.Heal()
		}
	})
}

func TestNotReadyWithoutAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClusterWithKey(t, 3, 1)
		defer c.stop()
		c.stops[1]()
		c.stops[2]()
		time.Sleep(6 * time.Second) // virtual
		c.wantReadyz(0, 503, "cannot reach a majority")
		c.stops[0]()
		c.run(0)
		time.Sleep(time.Minute) // virtual
		c.wantReadyz(0, 503, "cannot reach a majority")
		c.run(1)
		c.run(2)
		time.Sleep(10 * time.Second) // virtual
		c.wantReadyz(0, 200, "ready")
	})
}

// A shard loses its majority while the cluster keeps its own: its survivor is ready only if it serves other shards.
func TestReadinessWithOneShardDown(t *testing.T) {
	for shards, want := range map[uint32]int{1: 503, 5: 200} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, _ := newClusterWithKey(t, 5, shards)
				defer c.stop()
				time.Sleep(20 * time.Second) // virtual
				var holders []int
				for _, r := range c.nodes[0].Map().Shards()[0].Replicas {
					holders = append(holders, slices.IndexFunc(c.configs,
						func(cfg Config) bool { return cfg.ID == string(r.Node) }))
				}
				for _, i := range holders[1:] {
					c.stops[i]()
					c.stops[i] = func() {}
				}
				time.Sleep(20 * time.Second) // virtual
				c.wantReadyz(holders[0], want, "majority of the replicas of shard 1")
			})
		})
	}
}
