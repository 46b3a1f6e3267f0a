package server

import (
	"context"
	"errors"
	"net"

	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/server/internal/tlsconn"
	"github.com/ostraka-db/ostraka/shard"
)

// FrontEndConfig is what a node must know of its [FrontEnd].
type FrontEndConfig struct {
	// ConnectionsMax is how many open files to set aside for it. It gets a third of the process's limit at most.
	ConnectionsMax int
	// AllowAnonymous admits callers from other machines while the cluster asks nobody to log in.
	AllowAnonymous bool
}

var (
	// ErrUnauthenticated means that a caller must log in, or that its password or certificate is not accepted.
	ErrUnauthenticated = reqerr.ErrUnauthenticated
	// ErrLoopbackOnly means that a caller is on another machine, and the cluster has no way to tell who it is.
	ErrLoopbackOnly = errors.New("without users, only callers on the node's own machine are served")
)

// FrontEnd lends a node's certificates and users to a server of another protocol in the same process. That server is
// a client of the cluster. It connects as the node, and names its own caller as the node does when it forwards:
//
//	Listen ─► Accept ─► Caller.Login ─► Login.Principal ─► a client with Dial and Metadata
type FrontEnd struct{ n *Node }

// FrontEnd returns the node's FrontEnd. Its ports may be opened at once, and served after [Node.Started].
func (n *Node) FrontEnd() *FrontEnd { return &FrontEnd{n} }

// Listen opens a port, which counts as one of the node's when users are turned on.
func (f *FrontEnd) Listen(address string) (net.Listener, error) { return f.n.bind(address) }

// AdvertiseCluster puts the address of the Redis Cluster port into the node's status. Call it before [Node.Run].
func (f *FrontEnd) AdvertiseCluster(address string) { f.n.redisClusterAddress = address }

// ClusterAddress returns what AdvertiseCluster has set.
func (f *FrontEnd) ClusterAddress() string { return f.n.redisClusterAddress }

// ConnectionsMax is how many connections the front end may have.
func (f *FrontEnd) ConnectionsMax() int { return f.n.cfg.FrontEnd.ConnectionsMax }

// NeedsLogin reports whether anonymous callers are refused.
func (f *FrontEnd) NeedsLogin() bool { return f.n.access.guard.NeedsIdentity() }

// Leader returns the node that this node's replica of a shard follows, which is empty during an election. ok is false
// if there is no such replica.
func (f *FrontEnd) Leader(id shard.ID) (leader shard.NodeID, ok bool) {
	if replica, ok := exec.HostReplica(f.n.Host(), id); ok {
		return replica.Leader(), true
	}
	return "", false
}

// Self is an address at which Dial finds this node, whatever its real one.
const Self = "self"

// Dial connects to a node with this node's certificate, and to this node in memory.
func (f *FrontEnd) Dial(ctx context.Context, address string) (net.Conn, error) {
	if own, _ := f.n.Address(f.n.NodeID()); address == own || address == Self {
		return f.n.dialSelf(ctx)
	}
	return f.n.dialNode(ctx, "", address)
}

// Principal is who a caller has been shown to be. Callers with equal principals have the same rights.
type Principal struct{ p auth.Principal }

// Root is the principal that has every right.
func Root() Principal { return Principal{auth.Root} }

// User returns the user's name; empty for an anonymous caller.
func (p Principal) User() string { return p.p.User }

// Metadata returns the gRPC metadata that gives calls over Dial's connections the rights of p.
func (f *FrontEnd) Metadata(p Principal) map[string]string {
	return map[string]string{nodeKey: f.n.cfg.ID, delegationKey: p.p.Delegation("the Redis port of " + f.n.cfg.ID)}
}

// Caller is an accepted connection, above TLS if it has that. It is closed unless a Login passes within 10 s.
type Caller struct {
	net.Conn
	n    *Node
	peer tlsconn.Peer
}

// Accept runs the TLS handshake, as the node's mode asks. If that requires TLS, a plaintext client is sent refusal.
// On failure raw is closed.
func (f *FrontEnd) Accept(raw net.Conn, refusal string) (*Caller, error) {
	conn, peer, err := f.n.tls.Accept(raw, refusal)
	if err != nil {
		return nil, err
	}
	return &Caller{conn, f.n, peer}, nil
}

// Login is a caller's claim to be a user. It is safe for concurrent use.
type Login struct {
	caller *Caller
	id     *auth.Identity
}

// Login claims to be a user with a password or, if user is empty, whoever the caller's certificate names, if anyone.
// Principal checks the claim.
func (c *Caller) Login(user, password string) (*Login, error) {
	// A node's certificate is left out: it is no user's, and must not lift a caller above one.
	id, err := c.n.access.guard.Identify(auth.Conn{User: c.peer.User, TLS: c.peer.TLS, Loopback: c.peer.Loopback,
		Addr: c.peer.Addr, Slot: c.peer.Login()}, auth.Credentials{User: user, Password: password})
	if err != nil {
		return nil, err
	}
	return &Login{c, id}, nil
}

// Principal checks the claim against the cluster's users as they are now. It is cheap unless a password must be
// checked. Errors: [ErrUnauthenticated], [ErrLoopbackOnly]; any other means that the node cannot tell yet.
func (l *Login) Principal(ctx context.Context) (Principal, error) {
	n, peer := l.caller.n, l.caller.peer
	if !peer.Loopback && !n.cfg.FrontEnd.AllowAnonymous && !n.access.guard.NeedsIdentity() {
		return Principal{}, ErrLoopbackOnly
	}
	if err := l.id.Login(ctx); err != nil {
		return Principal{}, err
	}
	if l.id.User == "" && !l.id.Meets(auth.User) {
		return Principal{}, ErrUnauthenticated // every connection begins so: it is not worth a line in the audit log
	}
	if err := l.id.Require(auth.User, "Redis"); err != nil {
		return Principal{}, err
	}
	peer.Admit()
	return Principal{l.id.Principal()}, nil
}

// Monitors reports whether the caller has the monitor right.
func (l *Login) Monitors() bool { return l.id.Meets(auth.Monitor) }

// Administers reports whether the caller has the admin right.
func (l *Login) Administers() bool { return l.id.Meets(auth.Admin) }
