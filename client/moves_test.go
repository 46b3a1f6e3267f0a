package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Nothing makes this client fail while its nodes are replaced, one every ten seconds.
func TestQuietClientOutlivesAllItsNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t, 1, 1)
		ids := []shard.NodeID{"n1"}
		for i := 2; i <= 4; i++ {
			ids = append(ids, f.start(shard.NodeID(fmt.Sprint("n", i))).id)
		}
		c := f.client()
		for i := 1; i < len(ids); i++ {
			f.setMap(shard.Epoch(2*i), ids[i-1:i+1], 1)
			time.Sleep(10 * time.Second) // virtual
			f.setMap(shard.Epoch(2*i+1), ids[i:i+1], 1)
			f.lead(1, ids[i])
			f.refuse(ids[i-1], true)
		}
		if _, err := c.Set(t.Context(), []byte("k"), nil); err != nil {
			t.Fatal(err)
		}
		if n := len(c.pool.nodes); n != 2 {
			t.Errorf("the client keeps %d connections, want those to its endpoint and to the last node", n)
		}
	})
}

func TestFencedSlotIsRetriedSoonAndCheaply(t *testing.T) {
	for _, fence := range []time.Duration{8 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeCluster(t, 1, 1)
			c, n1 := f.client(WithRetryBudget(0.001, 1)), f.node("n1")
			began := time.Now()
			n1.play(func(_ context.Context, req any) (any, error) {
				if _, isSet := req.(*ostrakapb.SetRequest); !isSet || time.Since(began) >= fence {
					return nil, nil
				}
				fenced := notDone(ostrakapb.Reason_REASON_STALE_EPOCH)
				fenced.Epoch = 1
				return nil, detailed(fenced)
			})
			if _, err := c.Set(t.Context(), []byte("k"), nil); err != nil || time.Since(began) > fence+fence/3 {
				t.Errorf("fenced for %s: %v after %s", fence, err, time.Since(began))
			}
			attempts, fetches := len(n1.sets()), len(requests[*ostrakapb.MapRequest](n1))-1
			if attempts > 35 || fetches > int(fence/refreshGap) {
				t.Errorf("fenced for %s: %d attempts, %d fetches of the map", fence, attempts, fetches)
			}
		})
	}
}

func TestTokenFromTheFutureGoesToTheLeader(t *testing.T) {
	f := newFakeCluster(t, 3, 1)
	c := f.client()
	token := newReadToken(ostrakapb.ClusterMark("c1"), map[shard.ID]seen{tokenEpoch: {version: 9}, 2: {version: 5}})
	if _, err := c.Get(t.Context(), []byte("k"), Stale(), AtLeast(token), OrFail()); !errors.Is(err, ErrTooOld) {
		t.Errorf("with OrFail: %v", err)
	}
	if _, err := c.Get(t.Context(), []byte("k"), Stale(), AtLeast(token)); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
	got := requests[*ostrakapb.GetRequest](f.node("n1"))
	if len(got) != 1 || got[0].GetLevel() != ostrakapb.ReadLevel_READ_LEVEL_LINEARIZABLE {
		t.Errorf("the leader was asked %v", got)
	}
}

// The move takes long enough for the client to ask all nodes for the map, and one of them never answers.
func TestSilentNodeDoesNotDelayTheMapOfAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fence = 300 * time.Millisecond
		f := newFakeCluster(t, 2, 1)
		f.silent["n2:7400"] = true
		c, began := f.client(), time.Now()
		time.AfterFunc(fence, func() { f.setMap(2, []shard.NodeID{"n1", "n2"}, 1) })
		f.node("n1").play(func(_ context.Context, req any) (any, error) {
			if _, isSet := req.(*ostrakapb.SetRequest); !isSet || c.Map().Epoch() == 2 {
				return nil, nil
			}
			moving := notDone(ostrakapb.Reason_REASON_STALE_EPOCH)
			if moving.Epoch = 1; time.Since(began) > fence {
				moving.Epoch = 2
			}
			return nil, detailed(moving)
		})
		if _, err := c.Set(t.Context(), []byte("k"), nil); err != nil || time.Since(began) > fence+fence/2 {
			t.Errorf("%v after %s", err, time.Since(began))
		}
	})
}
