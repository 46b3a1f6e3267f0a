package tlsconn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"runtime"
	"sync"

	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/shard"
)

// Mode says how far a node has moved from plaintext to TLS. Nodes of neighbouring modes work together.
type Mode string

// The modes, in the order of a move to TLS.
const (
	Off     Mode = "off"     // accept and dial plaintext
	Allow   Mode = "allow"   // accept both, dial plaintext
	Prefer  Mode = "prefer"  // accept both, dial TLS
	Require Mode = "require" // accept and dial TLS
)

// Config is what an Endpoint needs. All functions must be set, and must not block.
type Config struct {
	Self shard.NodeID
	Mode Mode
	// Source is nil in mode Off.
	Source *certs.Source
	// NeedsLogin reports whether a new gRPC connection that is not a node's stays bounded until Peer.Admit.
	NeedsLogin func() bool
	// Refused is told of each handshake that one end refused, but not of those that were abandoned.
	Refused func(from net.Addr, why error)
}

// Endpoint is a node's end of all its connections. It is safe for concurrent use.
type Endpoint struct {
	cfg Config
	// cpu bounds the handshakes that compute at once, so that a flood leaves cores for requests.
	cpu turns
	// stopping ends with Stop.
	stopping context.Context
	stop     context.CancelFunc

	mu sync.Mutex
	// certified are the open accepted connections whose peers have presented a certificate.
	certified map[*conn]struct{}
}

// New returns an Endpoint.
func New(cfg Config) *Endpoint {
	e := &Endpoint{cfg: cfg, cpu: turns{free: max(1, runtime.GOMAXPROCS(0)/2)},
		certified: make(map[*conn]struct{})}
	e.stopping, e.stop = context.WithCancel(context.Background())
	return e
}

// Stop ends the handshakes of accepted connections, for which a gRPC server that stops would wait.
func (e *Endpoint) Stop() { e.stop() }

// Secure runs the handshake on a connection that this node has dialed, if the mode dials TLS. The other end must
// prove that it is the node want or, if that is empty, any node. Its host name is not checked: the ID says more, and
// survives a change of address. On failure raw is closed.
func (e *Endpoint) Secure(ctx context.Context, raw net.Conn, want shard.NodeID) (net.Conn, error) {
	if e.cfg.Mode != Prefer && e.cfg.Mode != Require {
		return raw, nil
	}
	bundle := e.cfg.Source.Bundle()
	reached := nodeAddr{Addr: raw.RemoteAddr()}
	config := bundle.ClientConfig()
	config.InsecureSkipVerify = true // VerifyConnection takes its place
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if _, err := bundle.Verify(state.PeerCertificates, x509.ExtKeyUsageServerAuth); err != nil {
			return err
		}
		subject, err := certs.SubjectOf(state.PeerCertificates[0])
		switch {
		case err != nil:
			return err
		case subject.Node == "":
			return fmt.Errorf("%s has the certificate of %s, not of a node", reached, subject)
		case want != "" && subject.Node != want:
			return fmt.Errorf("%s has the certificate of %s, not of node %s", reached, subject, want)
		}
		reached.node = subject.Node
		return nil
	}
	secured, err := certs.Connect(ctx, raw, config, nil)
	if err != nil {
		return nil, fmt.Errorf("TLS: %w", err)
	}
	return dialedConn{secured, reached}, nil
}

// dialedConn carries the node that was reached in its remote address, which gRPC passes to the caller.
type dialedConn struct {
	net.Conn
	remote nodeAddr
}

func (c dialedConn) RemoteAddr() net.Addr { return c.remote }

type nodeAddr struct {
	net.Addr
	node shard.NodeID
}

// NodeAt returns the node that has proven itself at the remote address of a connection from Secure; empty if the
// connection is plaintext.
func NodeAt(remote net.Addr) shard.NodeID {
	addr, _ := remote.(nodeAddr)
	return addr.node
}

// CloseUntrusted closes the accepted connections whose CA is no longer trusted, and returns how many. A certificate
// that has merely expired keeps its connection.
func (e *Endpoint) CloseUntrusted() (closed int) {
	bundle := e.cfg.Source.Bundle()
	e.mu.Lock()
	var untrusted []*conn
	for c := range e.certified {
		if !bundle.TrustsAny(c.chains) {
			untrusted = append(untrusted, c)
		}
	}
	e.mu.Unlock()
	for _, c := range untrusted {
		c.raw.Close()
	}
	return len(untrusted)
}
