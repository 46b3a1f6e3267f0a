// Package tlsconn secures a node's connections, and says who is at their other end.
//
// One [Endpoint] accepts on the gRPC and HTTP ports and dials other nodes. An accepted connection goes through:
//
//	accepted ─► first byte ─► TLS handshake ─► [Peer] known ─► [Peer.Admit]
//	                └─► plaintext, if the [Mode] allows it ─┘
//
// Until it is admitted, a connection is bounded in time and in the bytes that are read from it. The package knows
// nothing of users' rights: it tells what a certificate says.
package tlsconn

import (
	"context"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/peer"

	"github.com/ostraka-db/ostraka/shard"
)

// Peer is the other end of an accepted connection. The zero value is an anonymous, remote, plaintext one.
type Peer struct {
	// Node or User is set if the peer has presented a valid certificate; never both.
	Node shard.NodeID
	User string
	// TLS means that the connection is encrypted, or does not leave the process.
	TLS bool
	// Loopback means that it comes from this machine.
	Loopback bool
	Addr     net.Addr

	conn *conn
}

type connKey struct{}

// PeerOf returns the peer of a gRPC call or an HTTP request, given its context.
func PeerOf(ctx context.Context) Peer {
	from, known := peer.FromContext(ctx)
	if known {
		if c, ok := from.AuthInfo.(*conn); ok {
			return c.peer
		}
		return Peer{Addr: from.Addr, Loopback: IsLoopback(from.Addr)}
	}
	if c, ok := ctx.Value(connKey{}).(*conn); ok {
		return c.peer
	}
	return Peer{}
}

// Admit lifts the bounds on a connection that had no identity. It may be repeated, and then takes no lock.
func (p Peer) Admit() {
	if p.conn != nil {
		p.conn.raw.admit()
	}
}

// Login returns a place for what was established about the connection, such as a checked password.
func (p Peer) Login() *atomic.Value {
	if p.conn == nil {
		return new(atomic.Value)
	}
	return &p.conn.login
}

// IsLoopback reports whether an address can be reached from this machine only.
func IsLoopback(addr net.Addr) bool {
	if addr == nil {
		return false
	}
	host, _, _ := net.SplitHostPort(addr.String())
	return net.ParseIP(host).IsLoopback()
}
