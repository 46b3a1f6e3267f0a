package server

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/raftfsm/wal"
	"github.com/ostraka-db/ostraka/shard"
)

// fetch asks a real HTTP server for a path.
func fetch(t *testing.T, s *httptest.Server, method, path string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, s.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := s.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func serveHTTP(t *testing.T, health *healthService, m *metrics, profiles bool) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(nil)
	s.Config = newHTTPServer(newHTTPHandler(health, m, profiles, openToAll))
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func TestProbes(t *testing.T) {
	node, health := newFakeNode(t), newHealthService()
	s := serveHTTP(t, health, fakeMetrics(node), false)
	for _, step := range []struct {
		name   string
		change func()
		code   int
		says   string
	}{
		{"starting", func() {}, 503, "starting"},
		{"blank", func() { health.report(false, "no cluster") }, 503, "no cluster"},
		{"ready", func() { health.report(true, "") }, 200, "ready"},
		{"degraded", func() { health.report(true, "shard 2 is down") }, 200, "ready\nshard 2 is down"},
		{"draining", health.shutdown, 503, "shutting down"},
	} {
		step.change()
		if code, body := fetch(t, s, "GET", "/readyz"); code != step.code || !strings.Contains(body, step.says) {
			t.Errorf("%s: ready? %d %s", step.name, code, body)
		}
		if code, _ := fetch(t, s, "GET", "/livez"); code != 200 {
			t.Errorf("%s: alive? %d", step.name, code)
		}
	}
	if code, _ := fetch(t, s, "POST", "/readyz"); code != 405 {
		t.Errorf("POST: %d", code)
	}
}

func TestProfilesOnlyWhereAskedFor(t *testing.T) {
	node := newFakeNode(t)
	without := serveHTTP(t, newHealthService(), fakeMetrics(node), false)
	with := serveHTTP(t, newHealthService(), fakeMetrics(node), true)
	for _, path := range []string{"/debug/pprof/", "/debug/pprof/cmdline", "/debug/pprof/goroutine?debug=1"} {
		if code, _ := fetch(t, without, "GET", path); code != 404 {
			t.Errorf("%s without: %d", path, code)
		}
		if code, _ := fetch(t, with, "GET", path); code != 200 {
			t.Errorf("%s with: %d", path, code)
		}
	}
}

func TestMetricsPage(t *testing.T) {
	f := serve(t, newFakeNode(t))
	leader := raftfsm.Status{Shard: 1, Replica: 1, Role: "leader", Term: 2, Commit: 10, Applied: 9, Last: 11,
		Voter: true, Restarts: 1, Keys: 3, Bytes: 100}
	f.metrics.registry.Unregister(newReplicaCollector(nil)) // found by its names; the node's own has no replicas here
	f.metrics.registry.MustRegister(newReplicaCollector(func() []raftfsm.Status {
		return []raftfsm.Status{leader, {Shard: 2, Replica: 4, Role: "follower"}}
	}))
	f.metrics.registry.Unregister(newLogCollector(nil))
	f.metrics.registry.MustRegister(newLogCollector(func(yield func(wal.Stats, ...string)) {
		s := wal.Stats{Bytes: 4096, Frames: 40, Syncs: 10, Syncing: 8 * time.Second, SegmentBytes: 1 << 20, Stalled: true}
		s.SyncTimes[0], s.SyncTimes[2], s.SyncTimes[len(s.SyncTimes)-1] = 6, 3, 1
		yield(s)
	}))
	f.metrics.watchTransport(func() map[shard.NodeID]transport.PeerStats {
		return map[shard.NodeID]transport.PeerStats{"n2": {Sent: transport.Traffic{Frames: 3, Envelopes: 9, Heartbeats: 4, Bytes: 77},
			Received: transport.Traffic{Frames: 2}, Dials: 1, Connected: true}}
	})
	if _, err := f.kv.Set(t.Context(), &ostrakapb.SetRequest{Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	code, page := fetch(t, serveHTTP(t, f.health, f.metrics, false), "GET", "/metrics")
	if code != 200 {
		t.Fatalf("%d: %s", code, page)
	}
	for _, line := range []string{
		`ostraka_request_duration_seconds_count{code="OK",method="Set",service="ostraka.v1.KV"} 1`,
		`ostraka_replica_leader{replica="1",shard="1"} 1`,
		`ostraka_replica_leader{replica="4",shard="2"} 0`,
		`ostraka_replica_term{replica="1",shard="1"} 2`,
		`ostraka_replica_applied_index{replica="1",shard="1"} 9`,
		`ostraka_replica_restarts_total{replica="1",shard="1"} 1`,
		`ostraka_replica_keys{replica="1",shard="1"} 3`,
		`ostraka_replica_bytes{replica="1",shard="1"} 100`,
		`ostraka_peer_envelopes_total{direction="sent",peer="n2"} 9`,
		`ostraka_peer_frames_total{direction="received",peer="n2"} 2`,
		`ostraka_peer_connected{peer="n2"} 1`,
		`ostraka_wal_sync_duration_seconds_bucket{le="5e-05"} 6`,
		`ostraka_wal_sync_duration_seconds_bucket{le="0.0001"} 6`,
		`ostraka_wal_sync_duration_seconds_bucket{le="0.0002"} 9`,
		`ostraka_wal_sync_duration_seconds_bucket{le="6.5536"} 9`,
		`ostraka_wal_sync_duration_seconds_bucket{le="+Inf"} 10`,
		`ostraka_wal_sync_duration_seconds_sum 8`,
		`ostraka_wal_written_bytes_total 4096`,
		`ostraka_wal_frames_total 40`,
		`ostraka_wal_size_bytes 1.048576e+06`,
		`ostraka_wal_full 0`,
		`ostraka_wal_stalled 1`,
		`ostraka_map_epoch 5`,
		`ostraka_bootstrapped 1`,
		`ostraka_build_info{`,
		`go_goroutines `,
		`process_open_fds `,
	} {
		if !strings.Contains(page, "\n"+line) {
			t.Errorf("no line %s", line)
		}
	}
	if t.Failed() {
		t.Log(page)
	}
}
