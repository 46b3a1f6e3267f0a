package console

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/auth"
)

// slowCluster counts its calls, each of which takes a while.
type slowCluster struct {
	Admin
	KV
	takes       time.Duration
	value       []byte
	calls, peak atomic.Int64
	running     atomic.Int64
}

func (c *slowCluster) work() {
	c.calls.Add(1)
	for n, peak := c.running.Add(1), c.peak.Load(); n > peak && !c.peak.CompareAndSwap(peak, n); {
		peak = c.peak.Load()
	}
	time.Sleep(c.takes)
	c.running.Add(-1)
}

func (c *slowCluster) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	c.work()
	return &pb.StatusResponse{Nodes: []*pb.NodeStatus{{Id: "n1", State: "blank"}}}, nil
}

func (c *slowCluster) Get(context.Context, *pb.GetRequest) (*pb.GetResponse, error) {
	c.work()
	return &pb.GetResponse{Found: true, Value: c.value}, nil
}

func (c *slowCluster) TTL(context.Context, *pb.TTLRequest) (*pb.TTLResponse, error) {
	return &pb.TTLResponse{Found: true}, nil
}

func newOpenConsole(cluster *slowCluster) *Console {
	guard := auth.NewGuard(auth.Config{State: func() (*raftfsm.ClusterState, bool) { return nil, true }})
	return New(Config{Admin: cluster, KV: cluster, Guard: guard, Hosts: func() []string { return nil },
		Identify: func(*http.Request) (*auth.Identity, error) {
			return guard.Identify(auth.Conn{Slot: new(atomic.Value)}, auth.Credentials{})
		}})
}

func serve(c *Console, method, path string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, "http://localhost"+path, strings.NewReader("{}")), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.1:1"
	c.ServeHTTP(w, r)
	return w
}

func TestCostIsBounded(t *testing.T) {
	const pages, rounds = 100, 10 // of a second each
	for _, c := range []struct {
		name, method, path string
		cluster            *slowCluster
		callsMax, peakMax  int64
		servedMin          int64
	}{
		{"status is shared", "GET", "cluster", &slowCluster{takes: time.Second}, 5, 1, pages * (rounds - 1) / 2},
		{"reads are limited", "POST", "value", &slowCluster{takes: time.Millisecond}, 50 * (rounds + 5), requestsMax, 400},
		{"slow reads", "POST", "value", &slowCluster{takes: 3 * time.Second}, 5 * requestsMax, requestsMax, requestsMax},
		{"large values", "POST", "value", &slowCluster{value: make([]byte, 8<<20)}, 4 * (rounds + 6), requestsMax, 30},
	} {
		synctest.Test(t, func(t *testing.T) {
			console := newOpenConsole(c.cluster)
			var served atomic.Int64
			var requests sync.WaitGroup
			for range pages * rounds {
				requests.Go(func() {
					switch w := serve(console, c.method, "/console/api/"+c.path); w.Code {
					case http.StatusOK:
						served.Add(1)
					case http.StatusTooManyRequests:
					default:
						t.Errorf("%s: status %d", c.name, w.Code)
					}
				})
				time.Sleep(time.Second / pages)
			}
			requests.Wait()
			if calls, peak := c.cluster.calls.Load(), c.cluster.peak.Load(); calls > c.callsMax || peak > c.peakMax ||
				served.Load() < c.servedMin {
				t.Errorf("%s: %d calls, %d at once, served %d requests", c.name, calls, peak, served.Load())
			}
		})
	}
}

func TestFiles(t *testing.T) {
	console := newOpenConsole(nil)
	for path, contentType := range map[string]string{"/": "text/html", "/console/app.js": "text/javascript",
		"/console/console.css": "text/css", "/console/icon.svg": "image/svg+xml", "/console/none": "text/plain"} {
		header := serve(console, "GET", path).Header()
		if !strings.HasPrefix(header.Get("Content-Type"), contentType) ||
			!strings.HasPrefix(header.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: %v", path, header)
		}
	}
}

func TestSessionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		console := newOpenConsole(nil)
		open := func(user string) string {
			id, _ := console.cfg.Identify(nil)
			id.User = user
			time.Sleep(time.Second)
			return console.sessions.open(id)
		}
		other, first := open("bob"), open("ann")
		for range sessionsPerUserMax {
			open("ann")
		}
		if s := &console.sessions; s.find(first) != nil || s.find(other) == nil || len(s.byToken) != sessionsPerUserMax+1 {
			t.Errorf("%d sessions are left, or the wrong ones", len(s.byToken))
		}
		time.Sleep(sessionTTL)
		if console.sessions.find(other) != nil {
			t.Error("a session does not expire")
		}
	})
}

func TestTrafficSkipsRestartsAndGaps(t *testing.T) {
	var tr traffic
	now := time.UnixMilli(0)
	sample := func(after time.Duration, incarnation, reads uint64) {
		now = now.Add(after)
		tr.add(now, []*pb.NodeStatus{{Id: "unreachable"},
			{Id: "n1", Incarnation: incarnation, Requests: &pb.RequestCounts{Reads: []uint64{0, reads}}}})
	}
	sample(0, 1, 1000)
	sample(2*time.Second, 1, 1200)
	sample(2*time.Second, 1, 1200)
	sample(2*time.Second, 2, 5000)
	sample(time.Minute, 2, 6000)
	sample(time.Second, 2, 6010)
	want := []point{{Time: 2000, AfterGap: true, Reads: 100, ReadP50: 150, ReadP99: 199}, {Time: 4000},
		{Time: 67000, AfterGap: true, Reads: 10, ReadP50: 150, ReadP99: 199}}
	if !slices.Equal(tr.history, want) {
		t.Errorf("got %+v", tr.history)
	}
	if sample(historySpan+time.Second, 2, 6010); len(tr.history) > 0 {
		t.Errorf("old points stay: %+v", tr.history)
	}
}

func FuzzDecodeQuery(f *testing.F) {
	f.Add(`{"prefix":"Yf8=","start":"Yg=="}`)
	f.Add(`{"prefix":"//8=","start":"//8A"}`)
	f.Add(`{"key":7}`)
	f.Fuzz(func(t *testing.T, body string) {
		q, err := decodeQuery(strings.NewReader(body))
		start, end := q.bounds()
		if err == nil && (!bytes.HasPrefix(start, q.Prefix) || len(end) > 0 && bytes.Compare(start, end) >= 0) {
			t.Errorf("%q gives [%q, %q)", q, start, end)
		}
	})
}
