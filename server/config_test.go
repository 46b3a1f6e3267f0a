package server

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
)

func TestConfigRefusesNumbers(t *testing.T) {
	for names, change := range map[string]func(*Config){
		"drain-timeout":                           func(c *Config) { c.DrainTimeout = -time.Second },
		"election-timeout":                        func(c *Config) { c.Timing.Election = -time.Second },
		"verify-share":                            func(c *Config) { c.Verify.Share = 101 },
		"expiry-share":                            func(c *Config) { c.Reaping.Share = -1 },
		"LeaderLease":                             func(c *Config) { c.Timing.LeaderLease = 2 * time.Second },
		"snapshot-trailing-entries":               func(c *Config) { c.Snapshots.TrailingEntries = 1<<64 - 1 },
		"InFlightMax":                             func(c *Config) { c.Proposer.InFlightMax = -1 },
		"streams_per_connection_max":              func(c *Config) { c.Limits.StreamsPerConnectionMax = 1 << 32 },
		"open file limit is 20":                   func(c *Config) { c.descriptors = 20 },
		"limit is 90: raise it (ulimit -n) to 96": func(c *Config) { c.descriptors, c.FrontEnd.ConnectionsMax = 90, 100 },
		"leaves room for 576":                     func(c *Config) { c.descriptors, c.Limits.ConnectionsMax = 1024, 1000 },
		"--advertise":                             func(c *Config) { c.Listen = "[::%eth0]:7400" },
	} {
		cfg := Config{ID: "n1", DataDir: "unused", Listen: "127.0.0.1:7400"}
		change(&cfg)
		if _, err := New(cfg); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), names) {
			t.Errorf("%s: %v", names, err)
		}
	}
}

func TestAdminRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		c.stops[2]()
		c.stops[2] = func() {}
		time.Sleep(time.Minute) // virtual
		conn, err := ostrakapb.Dial("n1:1", c.clients.Dial)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		admin := ostrakapb.NewAdminClient(conn)
		_, err = admin.Usage(ctx, &ostrakapb.UsageRequest{Keys: 129})
		wantReason(t, err, ostrakapb.Reason_REASON_INVALID)
		_, err = admin.Replace(ctx, &ostrakapb.ReplaceRequest{Node: "n2"})
		if said := detailOf(t, err).GetMessage(); strings.Count(said, raftfsm.ErrNotSpared.Error()) != 1 {
			t.Errorf("the cause is not stated once: %s", said)
		}
	})
}
