package auth

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/audit"
	"github.com/ostraka-db/ostraka/server/internal/password"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// newTestGuard has one user, app, with the password "secret" and the prefix "app/".
func newTestGuard(t testing.TB, cfg Config, enabled bool) (*Guard, *raftfsm.ClusterState) {
	cfg.Passwords = password.NewVerifier(password.Config{Cost: password.Cost{MemoryKiB: 8, Passes: 1}})
	hash, err := cfg.Passwords.Hash(context.Background(), "secret", "")
	if err != nil {
		t.Fatal(err)
	}
	state := &raftfsm.ClusterState{Auth: raftfsm.Auth{Enabled: enabled}.
		WithRole(raftfsm.Role{Name: "app", Read: []string{"app/"}, Write: []string{"app/"}}).
		WithUser(raftfsm.User{Name: "app", Roles: []string{"app"}, PasswordHash: hash})}
	cfg.State = func() (*raftfsm.ClusterState, bool) { return state, true }
	return NewGuard(cfg), state
}

var appPassword = Credentials{User: "app", Password: "secret"}

func logIn(g *Guard, conn Conn, c Credentials) (*Identity, error) {
	if conn.Slot == nil {
		conn.Slot = new(atomic.Value)
	}
	id, err := g.Identify(conn, c)
	if err != nil {
		return nil, err
	}
	return id, id.Login(context.Background())
}

func TestPlaintext(t *testing.T) {
	local, remote, node := Conn{Loopback: true}, Conn{}, Credentials{Node: "n2"}
	for _, c := range []struct {
		name             string
		enabled, exposed bool
		conn             Conn
		given            Credentials
		need             Need
		want             error
	}{
		{"users off: anybody administers", false, true, remote, Credentials{}, Admin, nil},
		{"users off: a node of an older build", false, true, remote, Credentials{}, Node, nil},
		{"users off: a password is not checked", false, false, local, Credentials{User: "x"}, Admin, nil},
		{"users off: a password from afar", false, true, remote, appPassword, User, reqerr.ErrUnauthenticated},
		{"users off: a TLS client is no node", false, true, Conn{TLS: true}, node, Node, reqerr.ErrDenied},
		{"anonymous", true, false, local, Credentials{}, User, reqerr.ErrUnauthenticated},
		{"anonymous is no node", true, false, local, Credentials{}, Node, reqerr.ErrUnauthenticated},
		{"a password on loopback", true, true, local, appPassword, User, nil},
		{"a password from afar", true, true, remote, appPassword, User, reqerr.ErrUnauthenticated},
		{"a node on loopback", true, false, local, node, Node, nil},
		{"a node on loopback, at an exposed port", true, true, local, node, Node, reqerr.ErrUnauthenticated},
		{"its rights, at an exposed port", true, true, local, node, Admin, reqerr.ErrUnauthenticated},
		{"a node from afar", true, true, remote, node, Node, reqerr.ErrUnauthenticated},
		{"no need", true, false, local, node, 0, reqerr.ErrDenied},
	} {
		g, _ := newTestGuard(t, Config{LoopbackOnly: !c.exposed}, c.enabled)
		id, err := logIn(g, c.conn, c.given)
		if err == nil {
			err = id.Require(c.need, "this")
		}
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, err, c.want)
		}
	}
}

// On loopback without TLS, a password is first checked when users are turned on.
func TestUncheckedPasswordGrantsNothing(t *testing.T) {
	g, state := newTestGuard(t, Config{LoopbackOnly: true}, false)
	id, _ := logIn(g, Conn{Loopback: true}, appPassword)
	forwarded, _ := logIn(g, Conn{Loopback: true}, Credentials{Node: "n2", Delegation: id.Delegation()})
	state.Auth.Enabled, state.Auth.Revision = true, 1
	for _, id := range []*Identity{id, forwarded} {
		if err := id.Key([]byte("app/k"), false); !errors.Is(err, reqerr.ErrLoginPending) {
			t.Errorf("got %v", err)
		}
	}
	if err := errors.Join(id.Login(t.Context()), id.Key([]byte("app/k"), false)); err != nil {
		t.Error(err)
	}
}

type auditBuffer struct{ bytes.Buffer }

func (*auditBuffer) Sync() error  { return nil }
func (*auditBuffer) Close() error { return nil }

func TestLoginOncePerConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lines auditBuffer
		log := audit.New("n1", &lines, slog.New(slog.DiscardHandler))
		g, _ := newTestGuard(t, Config{Audit: log}, true)
		var calls sync.WaitGroup
		for given, want := range map[Credentials]error{appPassword: nil, {}: nil,
			{User: "app", Password: "guess"}: reqerr.ErrUnauthenticated} {
			conn := Conn{TLS: true, User: "root", Slot: new(atomic.Value)}
			for range 50 {
				calls.Go(func() {
					id, err := logIn(g, conn, given)
					if err == nil {
						err = id.Require(User, "this")
					}
					if !errors.Is(err, want) {
						t.Errorf("%s: got %v, want %v", given.User, err, want)
					}
				})
			}
		}
		calls.Wait()
		log.Close()
		for text, want := range map[string]int{`"login","user":"app"`: 1, `"login","user":"root"`: 1,
			`"login_failed"`: 1, `"refusal"`: 50, "secret": 0, "guess": 0} {
			if got := strings.Count(lines.String(), text); got != want {
				t.Errorf("the audit log has %s %d times, want %d", text, got, want)
			}
		}
	})
}

func TestStreamEndsOnlyForWhatItReads(t *testing.T) {
	for ranges, want := range map[int]error{1: nil, 10 * streamRangesMax: reqerr.ErrDenied} {
		g, state := newTestGuard(t, Config{}, true)
		setPrefixes := func(read ...string) {
			state.Auth = state.Auth.WithRole(raftfsm.Role{Name: "app", Read: read})
			state.Auth.Revision++
		}
		setPrefixes("a", "c")
		id, _ := logIn(g, Conn{TLS: true, User: "app"}, Credentials{})
		id = id.ForStream(User, "watch")
		for range ranges {
			if err := id.Range([]byte("a1"), []byte("a2")); err != nil || len(id.stream.ranges) > streamRangesMax {
				t.Fatalf("%d ranges are kept: %v", len(id.stream.ranges), err)
			}
		}
		if setPrefixes("a"); !errors.Is(id.Recheck(), want) {
			t.Errorf("%d ranges, another prefix revoked: got %v, want %v", ranges, id.Recheck(), want)
		}
		if setPrefixes("c"); !errors.Is(id.Recheck(), reqerr.ErrDenied) {
			t.Errorf("%d ranges, their prefix revoked: got %v", ranges, id.Recheck())
		}
	}
}

// A keySet must agree with testing every key against every prefix.
func TestKeySetAgainstPrefixes(t *testing.T) {
	keys := []string{""}
	for i := 0; len(keys[i]) < 3; i++ {
		for _, b := range []string{"\x00", "a", "b", "c", "\xfe", "\xff"} {
			keys = append(keys, keys[i]+b)
		}
	}
	slices.Sort(keys)
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var prefixes []string
		for range random.IntN(6) {
			key := keys[random.IntN(len(keys))]
			prefixes = append(prefixes, key[:min(len(key), 1+random.IntN(2))])
		}
		slices.Sort(prefixes)
		set := newKeySet(prefixes)
		granted := func(key string) bool {
			return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(key, p) })
		}
		for from, start := range keys[1:] {
			if set.hasKey([]byte(start)) != granted(start) {
				t.Fatalf("%q: wrong about the key %q", prefixes, start)
			}
			rest := keys[from+1:]
			firstDenied := slices.IndexFunc(rest, func(key string) bool { return !granted(key) })
			if firstDenied >= 0 && (set.hasRange([]byte(start), nil) ||
				set.hasRange([]byte(start), []byte(rest[firstDenied]+"\x00"))) {
				t.Fatalf("%q: a range from %q reaches %q", prefixes, start, rest[firstDenied])
			}
			if granted(start) && !set.hasRange([]byte(start), []byte(prefixEnd(start))) {
				t.Fatalf("%q: the prefix %q is refused", prefixes, start)
			}
		}
	}
}

func TestAllowedRequestsDoNotAllocate(t *testing.T) {
	g, _ := newTestGuard(t, Config{}, true)
	id, _ := logIn(g, Conn{TLS: true}, appPassword)
	id, key := id.ForStream(User, "pipeline"), []byte("app/"+strings.Repeat("k", 100))
	if n := testing.AllocsPerRun(100, func() {
		if id.Login(t.Context()) != nil || id.Key(key, true) != nil || id.Recheck() != nil ||
			id.SessionID([16]byte{}) == [16]byte{} {
			t.Fatal("refused")
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkKey(b *testing.B) {
	g, _ := newTestGuard(b, Config{}, true)
	id, _ := logIn(g, Conn{TLS: true}, appPassword)
	for key := []byte("app/0123456789ab"); b.Loop(); {
		if err := id.Key(key, true); err != nil {
			b.Fatal(err)
		}
	}
}

// Whatever a delegation says, it counts only from a node, and never makes its caller one.
func FuzzDelegation(f *testing.F) {
	f.Add("user=app&proof=password&id=2&secure=true&from=10.0.0.1%3A5")
	f.Add("user=root&proof=certificate&id=1&secure=true")
	f.Add("proof=node&id=0&secure=true")
	f.Add("user=nobody&proof=password&id=0&secure=true")
	g, _ := newTestGuard(f, Config{}, true)
	f.Fuzz(func(t *testing.T, delegation string) {
		given := Credentials{Delegation: delegation}
		if delegation == "" {
			return
		}
		if _, err := logIn(g, Conn{TLS: true, User: "root"}, given); err == nil {
			t.Error("accepted from a user")
		}
		id, err := logIn(g, Conn{TLS: true, Node: "n2"}, given)
		if err == nil && (id.Node != "" || id.User != "root" && id.Meets(Monitor)) {
			t.Errorf("%q has more than its user's rights", id.User)
		}
	})
}
