package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/shard"
)

// Under a known load the command line shows what each slot gets, and finds the key that gets most and the one that is largest.
func TestUsage(t *testing.T) {
	notWithRace(t)
	c := startCluster(t, cluster.Options{})
	await(t, c, cluster.Healthy)
	cl := connect(t, c)
	ctx := testContext(t)
	if _, err := cl.Set(ctx, []byte("large"), make([]byte, 100_000)); err != nil {
		t.Fatal(err)
	}
	if _, err := cl.Set(ctx, []byte("hot"), []byte("v")); err != nil {
		t.Fatal(err)
	}
	var reads, writes atomic.Int64
	stop := make(chan struct{})
	done := make(chan error, 8)
	for w := range 8 {
		go func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					done <- nil
					return
				default:
				}
				var err error
				if w%2 == 0 {
					_, err = cl.Set(ctx, []byte("hot"), []byte("v"))
					writes.Add(1)
				} else {
					_, err = cl.Get(ctx, []byte("hot"))
					reads.Add(1)
				}
				if err == nil {
					_, err = cl.Set(ctx, fmt.Appendf(nil, "cold%d-%d", w, i), []byte("v"), client.WithTTL(time.Hour))
				}
				if err != nil {
					done <- err
					return
				}
			}
		}()
	}
	began := time.Now()
	endpoints := strings.Join(c.Endpoints(), ",")
	var hot struct {
		Hottest []struct {
			Key string `json:"key"`
			client.HotKey
		} `json:"hottest"`
		Largest []struct {
			Key   string `json:"key"`
			Bytes int64  `json:"bytes"`
		} `json:"largest"`
	}
	var u client.Usage
	var readRate, writeRate float64
	// Rates are shown for the latest window of five seconds. Wait for one in which the load was about its average: half
	// and double are told apart from nothing and everything.
	near := func(got, want float64) bool { return got > want/2 && got < want*2 }
	shown := func() bool {
		return len(hot.Hottest) > 0 && hot.Hottest[0].Key == "hot" &&
			near(hot.Hottest[0].ReadsPerSecond, readRate) && near(hot.Hottest[0].WritesPerSecond, writeRate) &&
			slices.ContainsFunc(u.Slots, func(s client.SlotUsage) bool {
				return s.Slot == shard.SlotOf([]byte("hot")) &&
					near(s.ReadsPerSecond, readRate) && near(s.WritesPerSecond, writeRate)
			})
	}
	for !shown() {
		if time.Since(began) > patience {
			t.Fatalf("%+v, want %.0f reads and %.0f writes a second", hot, readRate, writeRate)
		}
		time.Sleep(500 * time.Millisecond) // polling interval
		output := func(args ...string) []byte {
			status, stdout, stderr := ostraka(t, "", append(args, "--json", "--endpoints", endpoints)...)
			if status != 0 {
				t.Fatalf("status %d, %s", status, stderr)
			}
			return []byte(stdout)
		}
		hot.Hottest, u = nil, client.Usage{}
		err := errors.Join(json.Unmarshal(output("hotkeys"), &hot), json.Unmarshal(output("cluster", "slots"), &u))
		if err != nil {
			t.Fatal(err)
		}
		took := time.Since(began).Seconds()
		readRate, writeRate = float64(reads.Load())/took, float64(writes.Load())/took
	}
	_, table, _ := ostraka(t, "", "hotkeys", "--top", "2", "--endpoints", endpoints)
	close(stop)
	for range 8 {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%.0f reads and %.0f writes a second of hot; shown:\n%s", readRate, writeRate, table)
	if h := hot.Hottest[0]; h.Slot != shard.SlotOf([]byte("hot")) {
		t.Errorf("hottest: %+v", h)
	}
	if l := hot.Largest; len(l) == 0 || l[0].Key != "large" || l[0].Bytes != 100_005 {
		t.Errorf("largest: %+v", l)
	}
	keys, expiring := int64(0), int64(0)
	for _, s := range u.Slots {
		keys, expiring = keys+s.Keys, expiring+s.Expiring
	}
	if keys < 100 || expiring < keys-10 || expiring >= keys {
		t.Errorf("%d keys, %d expiring", keys, expiring)
	}
	if status, stdout, _ := ostraka(t, "", "cluster", "slots", "--top", "3", "--by", "bytes", "--endpoints", endpoints); status != 0 ||
		strings.Count(stdout, "\n") != 1+3+1+1+3 || !strings.Contains(stdout, fmt.Sprint(shard.SlotOf([]byte("large")))) {
		t.Errorf("status %d\n%s", status, stdout)
	}
}
