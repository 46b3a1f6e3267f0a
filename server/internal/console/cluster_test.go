package console_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/simnet"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server"
	"github.com/ostraka-db/ostraka/server/internal/password"
)

// These tests call the API of whole nodes, in virtual time. The page itself is tested from cmd/ostraka/e2e.

type cluster struct {
	*testing.T
	ctx      context.Context
	ca       *certs.CA
	network  *simnet.Network
	nodes    []*server.Node
	kv       pb.KVClient // of n1, as root
	commands pb.CommandsClient
}

// withCluster runs a test on three nodes with three shards, which use TLS among themselves and accept plaintext too.
func withCluster(t *testing.T, test func(*cluster)) {
	if testing.Short() {
		t.Skip("runs whole nodes")
	}
	dir := certs.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		c := &cluster{T: t, ctx: ctx, network: simnet.New(1, simnet.Link{Delay: time.Millisecond})}
		ids := []string{"n1", "n2", "n3"}
		if err := dir.Ensure(ids, ids, nil); err != nil {
			t.Fatal(err)
		}
		c.ca = must(certs.ReadCA(dir.CA().Cert, dir.CA().Key))
		bootstrap := &pb.BootstrapRequest{Shards: 3}
		for _, id := range ids {
			host := c.network.Host(id)
			bootstrap.Nodes = append(bootstrap.Nodes, &pb.NodeSpec{Id: id, Address: id + ":1"})
			node := must(server.New(server.Config{ID: id, DataDir: "/data", Listen: id + ":1", HTTPListen: id + ":2",
				ConsoleHosts: []string{"DB.example.com"}, FS: disk.NewMem(), Memory: storage.NewMemory(),
				Bind: host.Listen, Dial: host.Dial, Logger: slog.New(slog.DiscardHandler),
				TLS: server.TLSConfig{CertsDir: string(dir), Mode: server.TLSPrefer}}))
			ended := make(chan error, 1)
			go func() { ended <- node.Run(ctx) }()
			t.Cleanup(func() { <-ended })
			c.nodes = append(c.nodes, node)
		}
		synctest.Wait()
		conn := must(grpc.NewClient("passthrough:///n1:1", grpc.WithContextDialer(c.network.Host("client").Dial),
			grpc.WithTransportCredentials(credentials.NewTLS(c.tlsConfig("root")))))
		defer conn.Close()
		must(pb.NewAdminClient(conn).Bootstrap(ctx, bootstrap))
		c.kv, c.commands = pb.NewKVClient(conn), pb.NewCommandsClient(conn)
		time.Sleep(10 * time.Second) // for the elections
		test(c)
	})
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// tlsConfig presents a user's certificate, or none.
func (c *cluster) tlsConfig(user string) *tls.Config {
	config := &tls.Config{RootCAs: c.ca.Pool()}
	if user != "" {
		config.Certificates = []tls.Certificate{must(c.ca.Client(user, 24*time.Hour)).TLS()}
	}
	return config
}

func (c *cluster) until(what string, done func() bool) {
	c.Helper()
	for tries := 0; !done(); time.Sleep(200 * time.Millisecond) {
		if tries++; tries > 1000 {
			c.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (c *cluster) set(key, value string) {
	c.until("a key is set", func() bool {
		_, err := c.kv.Set(c.ctx, &pb.SetRequest{Key: []byte(key), Value: []byte(value)})
		return err == nil
	})
}

func (c *cluster) changeAuth(edit func(raftfsm.Auth) raftfsm.Auth) {
	var state *raftfsm.ClusterState
	c.until("every node has the change of users", func() bool {
		for _, n := range c.nodes {
			if state == nil {
				state, _ = n.Host().Meta().Update(c.ctx, func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
					return s.WithAuth(edit(s.Auth))
				})
			}
		}
		return state != nil &&
			!slices.ContainsFunc(c.nodes, func(n *server.Node) bool { return n.Map().Epoch() < state.Map.Epoch() })
	})
}

// browser calls n1's console from a machine.
type browser struct {
	*cluster
	from, origin string
	certificate  string // the name of a user
	headers      map[string]string
}

func (c *cluster) local() browser {
	return browser{cluster: c, from: "127.0.0.1:9", origin: "http://localhost:2"}
}

func (c *cluster) remote() browser {
	return browser{cluster: c, from: "192.0.2.9:9", origin: "https://n1:2"}
}

func (b browser) with(name, value string) browser {
	b.headers = map[string]string{name: value}
	return b
}

func (b browser) at(origin string) browser {
	b.origin = origin
	return b
}

func (b browser) do(method, path string, query any) (int, []byte) {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: b.tlsConfig(b.certificate),
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return b.network.Host(b.from).Dial(ctx, "n1:2")
		}}
	request := must(http.NewRequestWithContext(b.ctx, method, b.origin+path, bytes.NewReader(must(json.Marshal(query)))))
	for name, value := range b.headers {
		request.Header.Set(name, value)
	}
	response := must(transport.RoundTrip(request))
	defer response.Body.Close()
	return response.StatusCode, must(io.ReadAll(response.Body))
}

type query struct{ Prefix, Start, Key []byte }

// response has the fields of all responses that the tests read.
type response struct {
	Token    string
	Problems []struct{ Severity, Summary string }
	History  []struct {
		Reads, Writes float64
	}
	Keys        [][]byte
	Next, Value []byte
	Size        int
	Collection  struct {
		Type   string
		Length int
		Rows   [][][]byte
	}
	Largest []struct{ Key []byte }
}

// call takes a method and an endpoint, as in "GET cluster".
func (b browser) call(endpoint string, q query) (code int, r response) {
	method, path, _ := strings.Cut(endpoint, " ")
	code, body := b.do(method, "/console/api/"+path, q)
	if code == http.StatusOK {
		if err := json.Unmarshal(body, &r); err != nil {
			b.Fatal(err)
		}
	}
	return code, r
}

// wants checks the statuses of cluster, slots, hotkeys, keys and value, the last two for the prefix "app/".
func (b browser) wants(who, statuses string) {
	b.Helper()
	var got []string
	for _, endpoint := range []string{"GET cluster", "GET slots", "GET hotkeys", "POST keys", "POST value"} {
		code, _ := b.call(endpoint, query{Prefix: []byte("app/"), Key: []byte("app/1")})
		got = append(got, fmt.Sprint(code))
	}
	if strings.Join(got, " ") != statuses {
		b.Errorf("%s gets %s, want %s", who, got, statuses)
	}
}

const (
	everything = "200 200 200 200 200"
	noKeys     = "200 200 403 403 403"
	forbidden  = "403 403 403 403 403"
	mustSignIn = "401 401 401 401 401"
)

func TestWithoutUsers(t *testing.T) {
	withCluster(t, func(c *cluster) {
		c.local().wants("this machine", everything)
		c.local().at("http://[::1]:2").wants("this machine, by address", everything)
		c.remote().wants("another machine", noKeys)
		c.remote().at("http://localhost:2").wants("another machine that says localhost", noKeys)
		c.remote().at("http://db.example.com.").wants("a configured name", noKeys)
		c.local().at("http://db.example.com").wants("a proxy that passes the host on", noKeys)
		c.local().with("X-Forwarded-For", "192.0.2.9").wants("a proxy that names its caller", noKeys)
		c.local().with("Sec-Fetch-Site", "same-site").wants("a page on another port", forbidden)
		c.local().with("Origin", "http://other.example").wants("a page of another site", forbidden)
		for _, host := range []string{"other.example", "localhost.other.example:2", "127.0.0.1.other.example"} {
			rebound := c.local().at("http://" + host)
			rebound.wants(host, forbidden)
			for path, want := range map[string]int{"/": 403, "/console/app.js": 403, "/livez": 200, "/metrics": 200} {
				if code, _ := rebound.do("GET", path, nil); code != want {
					c.Errorf("%s%s: %d, want %d", host, path, code, want)
				}
			}
		}
		if code, _ := c.local().signingIn("anybody", "anything").call("POST session", query{}); code != 400 {
			c.Errorf("signing in without users: %d", code)
		}
	})
}

func (b browser) signingIn(user, secret string) browser {
	r := http.Request{Header: http.Header{}}
	r.SetBasicAuth(user, secret)
	return b.with("Authorization", r.Header.Get("Authorization"))
}

func (b browser) signIn(user string) browser {
	code, r := b.signingIn(user, user+"-secret").call("POST session", query{})
	if code != http.StatusOK {
		b.Fatalf("%s signs in: %d", user, code)
	}
	return b.with("Authorization", "Bearer "+r.Token)
}

func newUser(name, secret string, roles ...string) raftfsm.User {
	cheap := password.NewVerifier(password.Config{Cost: password.Cost{MemoryKiB: 8, Passes: 1}})
	return raftfsm.User{Name: name, Roles: roles, PasswordHash: must(cheap.Hash(context.Background(), secret, ""))}
}

func TestWithUsers(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for i := range 6 { // on all shards
			c.set(fmt.Sprint("app/", i), strings.Repeat("v", 20_000))
			c.set(fmt.Sprint("secret/", i), strings.Repeat("v", 30_000))
		}
		c.changeAuth(func(a raftfsm.Auth) raftfsm.Auth {
			a.Enabled = true
			return a.WithRole(raftfsm.Role{Name: "monitor", Rights: raftfsm.RightMonitor}).
				WithRole(raftfsm.Role{Name: "reader", Read: []string{"app/"}}).
				WithUser(newUser("ann", "ann-secret", "monitor", "reader")).
				WithUser(newUser("bob", "bob-secret", "reader")).WithUser(newUser("cy", "cy-secret", "monitor"))
		})
		root := c.remote()
		root.certificate = "root"
		ann, bob, cy := c.remote().signIn("ann"), c.local().signIn("bob"), c.remote().signIn("cy")

		c.local().wants("nobody, on this machine", mustSignIn)
		c.remote().with("Authorization", "Bearer guess").wants("a wrong token", mustSignIn)
		ann.at("http://n1:2").wants("a token in plaintext", forbidden)
		root.wants("root's certificate", everything)
		ann.wants("both roles", everything)
		bob.wants("a reader", "403 403 403 200 200")
		cy.wants("a monitor", "200 200 200 403 403")
		if code, _ := c.remote().signingIn("ann", "wrong").call("POST session", query{}); code != 401 {
			c.Errorf("a wrong password: %d", code)
		}
		for i := range 6 {
			for endpoint, q := range map[string]query{"POST value": {Key: fmt.Append(nil, "secret/", i)},
				"POST keys": {Start: []byte("app/")}} {
				if code, _ := ann.call(endpoint, q); code != 403 {
					c.Errorf("%s %q: %d", endpoint, q, code)
				}
			}
		}
		c.until("root sees all large keys", func() bool {
			_, r := root.call("GET hotkeys", query{})
			return len(r.Largest) == 12
		})
		_, r := ann.call("GET hotkeys", query{})
		if _, none := cy.call("GET hotkeys", query{}); len(none.Largest) != 0 || len(r.Largest) != 6 ||
			!bytes.HasPrefix(r.Largest[0].Key, []byte("app/")) {
			c.Errorf("ann sees %s, and cy %s", r.Largest, none.Largest)
		}

		signedOut := c.remote().signIn("ann")
		signedOut.call("DELETE session", query{})
		signedOut.wants("after signing out", mustSignIn)
		c.changeAuth(func(a raftfsm.Auth) raftfsm.Auth {
			return a.WithoutUser("bob").WithUser(newUser("cy", "changed", "monitor")).
				WithRole(raftfsm.Role{Name: "reader", Read: []string{"other/"}})
		})
		ann.wants("a changed role", "200 200 200 403 403")
		bob.wants("a removed user", mustSignIn)
		cy.wants("a changed password", mustSignIn)
	})
}

func TestBrowsingKeys(t *testing.T) {
	withCluster(t, func(c *cluster) {
		var want []string
		for i := range 60 {
			want = append(want, fmt.Sprintf("a\xff%02d", i))
		}
		want = append(want, "a\xff"+strings.Repeat("\xff", 32<<10-2))
		for _, key := range append([]string{"a\xfe", "b"}, want...) {
			c.set(key, "v")
		}
		var got []string
		for q := (query{Prefix: []byte("a\xff"), Start: []byte("a")}); q.Start != nil; {
			code, page := c.local().call("POST keys", q)
			if code != 200 || len(page.Keys) > 25 {
				c.Fatalf("status %d with %d keys", code, len(page.Keys))
			}
			for _, key := range page.Keys {
				got = append(got, string(key))
			}
			q.Start = page.Next
		}
		if !slices.Equal(got, want) {
			c.Errorf("got %.12q", got)
		}
		longest := []byte(want[len(want)-1])
		c.set(string(longest), strings.Repeat("v", 100_000))
		if _, r := c.local().call("POST value", query{Key: longest}); r.Size != 100_000 || len(r.Value) != 64<<10 {
			c.Errorf("got %d of %d bytes", len(r.Value), r.Size)
		}
		for _, key := range [][]byte{nil, make([]byte, 33<<10), make([]byte, 80<<10)} {
			if code, _ := c.local().call("POST value", query{Key: key}); code != 400 {
				c.Errorf("a key of %d bytes: %d", len(key), code)
			}
		}
	})
}

func TestBrowsingCollections(t *testing.T) {
	withCluster(t, func(c *cluster) {
		for command, want := range map[string]string{
			"rpush l" + strings.Repeat(" a", 60): "list 60 [" + strings.Repeat("[a] ", 49) + "[a]]",
			"sadd s a":                           "set 1 [[a]]",
			"hset h f v":                         "hash 1 [[f v]]",
			"zadd z 2 b 1 a":                     "zset 2 [[a 1] [b 2]]",
			"xadd x 1-1 f v":                     "stream 1 [[1-1 f v]]",
		} {
			args := bytes.Fields([]byte(command))
			p := redis.Program{Commands: resp.AppendCommand(nil, args...)}
			must(c.commands.Run(c.ctx, &pb.RunRequest{Key: args[1], Program: p.Append(nil)}))
			code, r := c.local().call("POST value", query{Key: args[1]})
			v := r.Collection
			if got := fmt.Sprintf("%s %d %s", v.Type, v.Length, v.Rows); code != 200 || got != want || r.Size != 0 {
				c.Errorf("%.20s: status %d with %s", command, code, got)
			}
		}
	})
}

func TestBrowsingALongString(t *testing.T) {
	withCluster(t, func(c *cluster) {
		args := bytes.Fields([]byte("setrange long 99999999 x"))
		p := redis.Program{Commands: resp.AppendCommand(nil, args...)}
		must(c.commands.Run(c.ctx, &pb.RunRequest{Key: args[1], Program: p.Append(nil)}))
		if code, r := c.local().call("POST value", query{Key: args[1]}); r.Size != 1e8 || len(r.Value) != 64<<10 {
			c.Errorf("status %d with %d of %d bytes", code, len(r.Value), r.Size)
		}
	})
}

func TestTrafficAndFailures(t *testing.T) {
	withCluster(t, func(c *cluster) {
		_, r := c.local().call("GET cluster", query{})
		began := time.Now()
		if len(r.Problems) > 0 {
			c.Errorf("a healthy cluster has problems: %v", r.Problems)
		}
		for i := range 30 { // n1 forwards most of them
			c.set(fmt.Sprint(i), "v")
			must(c.kv.Get(c.ctx, &pb.GetRequest{Key: fmt.Append(nil, i)}))
			must(c.kv.TTL(c.ctx, &pb.TTLRequest{Key: fmt.Append(nil, i)}))
		}
		time.Sleep(time.Until(began.Add(5 * time.Second)))
		_, r = c.local().call("GET cluster", query{})
		if len(r.History) != 1 || math.Round(r.History[0].Reads) != 12 || math.Round(r.History[0].Writes) != 6 {
			c.Errorf("60 reads and 30 writes in 5 s give %+v", r.History)
		}

		says := func(summary string) func() bool {
			return func() bool {
				_, r := c.local().call("GET cluster", query{})
				return len(r.Problems) > 0 && r.Problems[0].Summary == summary
			}
		}
		isolate := func(node string) {
			for _, other := range []string{"n1", "n2", "n3"} {
				c.network.ChangeBoth(node, other, func(l *simnet.Link) { l.Silent = true })
			}
		}
		isolate("n3")
		c.until("only a node is missing", says("Node n3: down or unreachable."))
		isolate("n2")
		c.until("quorum is lost", says("Quorum is lost for shards 1, 2 and 3."))
		if code, _ := c.local().call("POST keys", query{}); code != 503 {
			c.Errorf("keys without a quorum: %d", code)
		}
	})
}
