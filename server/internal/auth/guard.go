// Package auth decides who a caller is and what it may do.
//
// A front end gives a connection's [Credentials] to the node's [Guard] and gets an [Identity]. The identity holds no
// rights. Each question to it is answered from the cluster's state as the node has it at that moment, so a revocation
// needs no notification:
//
//	Credentials ─► Guard.Identify ─► Identity ─┬─ Login                 checks the password, if that is due
//	                                           ├─ Require               a right, for an RPC or a page
//	                                           ├─ Key, Range            keys, asked by package exec
//	                                           ├─ Recheck               before each message of a scan or watch
//	                                           └─ Delegation ─► another node's Guard.Identify
//
// Only Login blocks. The other questions take no lock and allocate nothing unless they refuse. Logins and refusals are
// written to the audit log here. The package knows no protocol; errors are those of package reqerr.
package auth

import (
	"cmp"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/server/internal/audit"
	"github.com/ostraka-db/ostraka/server/internal/password"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Config holds the parts of a Guard.
type Config struct {
	// State returns the newest cluster state that the node knows, or nil if it is blank. current is false while a
	// restarted node may have missed changes. It must take no lock.
	State func() (state *raftfsm.ClusterState, current bool)
	// RequireTLS means that the node accepts no plaintext. Callers then need an identity even while users are off.
	RequireTLS bool
	// LoopbackOnly means that only this machine can reach the node.
	LoopbackOnly bool
	Passwords    *password.Verifier
	Audit        *audit.Log
}

// Guard identifies the callers of one node. It is safe for concurrent use.
type Guard struct {
	cfg    Config
	cached atomic.Pointer[policy]
	// waiting counts the calls that wait for a password check, other than the first of each connection.
	waiting atomic.Int32
}

// NewGuard returns a Guard. It needs no closing.
func NewGuard(cfg Config) *Guard { return &Guard{cfg: cfg} }

// Enabled reports whether users are on.
func (g *Guard) Enabled() bool { return g.policy().enabled }

// NeedsIdentity reports whether anonymous callers are refused.
func (g *Guard) NeedsIdentity() bool { return g.cfg.RequireTLS || g.Enabled() }

// Conn describes a caller's connection.
type Conn struct {
	// Node or User is what a verified certificate says.
	Node          shard.NodeID
	User          string
	TLS, Loopback bool
	Addr          net.Addr
	// Slot lasts as long as the connection. The Guard keeps the connection's login in it.
	Slot *atomic.Value
}

// Credentials are what a caller says about itself, beyond its certificate. The zero value says nothing.
type Credentials struct {
	// User and Password take precedence over a certificate.
	User, Password string
	// Node is the ID that a node gives itself. It counts only in plaintext, where a node has no way to prove it.
	Node shard.NodeID
	// Delegation is from Identity.Delegation, on a call that a node makes on a caller's behalf.
	Delegation string
}

// Identify returns the identity of a call. It checks no password: see Identity.Login. The caller must not use the
// identity if there is an error.
func (g *Guard) Identify(conn Conn, c Credentials) (*Identity, error) {
	id := g.identifyDirect(conn, c)
	switch {
	case c.User != "" && !id.Secure:
		return nil, id.refuse("login", fmt.Errorf("%w: passwords are refused without TLS, except on loopback; "+
			"this one was sent in the clear, so change it", reqerr.ErrUnauthenticated))
	case c.Delegation == "":
		return id, nil
	case knownbad.CallerHeader:
	default:
		if err := id.Require(Node, "forwarding"); err != nil {
			return nil, err
		}
	}
	return id.delegate(c.Delegation)
}

// connState is what a Guard keeps for a connection.
type connState struct {
	// last is the identity of the latest call. Most connections have only one.
	last atomic.Pointer[Identity]
	// waiting counts the calls that wait for a password check.
	waiting atomic.Int32
}

func (g *Guard) identifyDirect(conn Conn, c Credentials) *Identity {
	if conn.Slot.Load() == nil {
		conn.Slot.CompareAndSwap(nil, new(connState))
	}
	state := conn.Slot.Load().(*connState)
	c.Delegation = ""
	last := state.last.Load()
	if last != nil && last.given.equal(c) {
		return last
	}
	id := &Identity{guard: g, conn: conn, given: c, Addr: addressOf(conn.Addr), Secure: conn.TLS || conn.Loopback}
	switch {
	case c.User != "":
		id.User, id.proof, id.login = c.User, byPassword, newLogin(state)
	case conn.User != "":
		id.User, id.proof = conn.User, byCertificate
	case conn.Node != "" || c.Node != "" && !conn.TLS:
		id.Node, id.proof = cmp.Or(conn.Node, c.Node), asNode
	}
	if !state.last.CompareAndSwap(last, id) { // concurrent first calls must share one login
		if other := state.last.Load(); other.given.equal(c) {
			return other
		}
	}
	if id.proof == byCertificate {
		_, err := id.grants(g.policy())
		g.cfg.Audit.Login(id.Caller(), err)
	}
	return id
}

func addressOf(addr net.Addr) string {
	if addr == nil {
		return ""
	}
	return addr.String()
}

// policy is one revision of the cluster's users and roles, arranged for lookups. It is immutable.
type policy struct {
	blank    bool // the node belongs to no cluster
	enabled  bool
	current  bool // see Config.State
	revision uint64
	accounts map[string]*account
}

type account struct {
	raftfsm.User
	grants func() *grants // computed on first use
}

// noAccount stands for a user that does not exist.
var noAccount = new(account)

func (g *Guard) policy() *policy {
	state, current := g.cfg.State()
	p := g.cached.Load()
	if p == nil || p.current != current || p.blank != (state == nil) ||
		state != nil && p.revision != state.Auth.Revision {
		p = newPolicy(state, current)
		g.cached.Store(p)
	}
	return p
}

func newPolicy(state *raftfsm.ClusterState, current bool) *policy {
	var users raftfsm.Auth
	if state != nil {
		users = state.Auth
	}
	p := &policy{blank: state == nil, enabled: users.Enabled, current: current, revision: users.Revision,
		accounts: make(map[string]*account)}
	add := func(u raftfsm.User) {
		p.accounts[u.Name] = &account{u, sync.OnceValue(func() *grants { return newGrants(users.Grants(u)) })}
	}
	root, _ := users.User(raftfsm.RootName)
	add(root)
	for _, u := range users.Users {
		add(u)
	}
	return p
}

func (p *policy) account(name string) *account { return cmp.Or(p.accounts[name], noAccount) }
