package tlsconn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/ostraka-db/ostraka/proto/certs"
)

// tlsHandshakeRecord is the first byte of every TLS connection. HTTP of any version begins with a letter.
const tlsHandshakeRecord = 0x16

// lingerTimeout is how long a refused connection stays open. Closing it with unread input would reset it, and the
// peer might never read the reason.
const lingerTimeout = time.Second

var errPlaintext = errors.New("the connection is plaintext, and this node requires TLS")

// protocol is what a port speaks inside TLS.
type protocol struct {
	alpn []string
	// refusePlaintext tells a plaintext client to use TLS.
	refusePlaintext func(io.ReadWriter)
}

var (
	grpcProtocol = protocol{[]string{"h2"}, refuseGRPC}
	httpProtocol = protocol{[]string{"http/1.1"}, refuseHTTP}
)

// conn is an accepted connection.
type conn struct {
	// Conn is raw, for addresses and deadlines.
	net.Conn
	raw      *boundedConn
	endpoint *Endpoint
	login    atomic.Value

	// Set by handshake.
	secured atomic.Pointer[tls.Conn] // nil: plaintext
	peer    Peer
	chains  [][]*x509.Certificate
}

func (e *Endpoint) newConn(inner net.Conn) *conn {
	raw := newBoundedConn(inner)
	c := &conn{Conn: raw, raw: raw, endpoint: e}
	c.peer = Peer{Addr: inner.RemoteAddr(), Loopback: IsLoopback(inner.RemoteAddr()), conn: c}
	return c
}

// AuthType implements credentials.AuthInfo.
func (*conn) AuthType() string { return "ostraka" }

// handshake finds out whether the peer speaks TLS, and who it is.
func (c *conn) handshake(p protocol) error {
	cfg := &c.endpoint.cfg
	if cfg.Mode == Off {
		return nil
	}
	defer context.AfterFunc(c.endpoint.stopping, func() { c.raw.Close() })()
	first, err := c.raw.peek()
	switch {
	case err != nil: // a port scan or a TCP probe
		return err
	case first == tlsHandshakeRecord:
		if err = c.handshakeTLS(p); err == nil || abandoned(err) {
			return err
		}
	case cfg.Mode != Require:
		return nil
	default:
		err = errPlaintext
	}
	cfg.Refused(c.peer.Addr, certs.Explain(err))
	rest := struct {
		io.Reader
		io.Writer
	}{io.LimitReader(c.raw, loginBytesMax), c.raw}
	if err == errPlaintext {
		p.refusePlaintext(rest)
	}
	_ = c.raw.SetDeadline(time.Now().Add(lingerTimeout)) // if it fails, so does the read
	_, _ = io.Copy(io.Discard, rest)
	return err
}

// abandoned reports whether a handshake ended because its connection did, as when a client cancels a dial.
func abandoned(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && (op.Op == "read" || op.Op == "write") ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed)
}

func (c *conn) handshakeTLS(p protocol) error {
	e := c.endpoint
	bundle := e.cfg.Source.Bundle()
	var subject certs.Subject
	secured := tls.Server(c.raw, &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{bundle.Pair.TLS()},
		NextProtos:   p.alpn,
		// Probes, and users with a password, have no certificate.
		ClientAuth: tls.VerifyClientCertIfGiven,
		ClientCAs:  bundle.Roots,
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			if c.chains = state.VerifiedChains; len(c.chains) > 0 {
				subject, err = certs.SubjectOf(state.PeerCertificates[0])
			}
			return err
		},
		SessionTicketsDisabled:      true, // connections are long-lived
		DynamicRecordSizingDisabled: true,
	})
	if err := c.raw.handshake(&e.cpu, secured.Handshake); err != nil {
		return err
	}
	c.peer.TLS, c.peer.Node, c.peer.User = true, subject.Node, subject.User
	c.secured.Store(secured)
	if len(c.chains) == 0 {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.cfg.Source.Bundle().TrustsAny(c.chains) { // CloseUntrusted may have run during the handshake
		return errors.New("the certificate's CA is no longer trusted")
	}
	e.certified[c] = struct{}{}
	return nil
}

// stream returns what carries the connection's payload.
func (c *conn) stream() net.Conn {
	if secured := c.secured.Load(); secured != nil {
		return secured
	}
	return c.raw
}

func (c *conn) Read(p []byte) (int, error)  { return c.stream().Read(p) }
func (c *conn) Write(p []byte) (int, error) { return c.stream().Write(p) }

func (c *conn) Close() error {
	c.endpoint.mu.Lock()
	delete(c.endpoint.certified, c)
	c.endpoint.mu.Unlock()
	return c.stream().Close()
}

// Credentials returns those of the node's gRPC server.
func (e *Endpoint) Credentials() credentials.TransportCredentials {
	return serverCredentials{insecure.NewCredentials(), e}
}

type serverCredentials struct {
	// TransportCredentials has the methods that a server does not use.
	credentials.TransportCredentials
	endpoint *Endpoint
}

func (s serverCredentials) Clone() credentials.TransportCredentials { return s }

func (s serverCredentials) ServerHandshake(inner net.Conn) (net.Conn, credentials.AuthInfo, error) {
	cfg := &s.endpoint.cfg
	c := s.endpoint.newConn(inner)
	if _, self := inner.(selfConn); self {
		c.peer.Node, c.peer.TLS, c.peer.Loopback = cfg.Self, true, true
	} else if err := c.handshake(grpcProtocol); err != nil {
		c.raw.Close()
		return nil, nil, err
	}
	if c.peer.Node != "" || !cfg.NeedsLogin() {
		c.peer.Admit()
	}
	return c, c, nil
}

// Accept runs the handshake on a connection of another protocol. If the node requires TLS, a plaintext client is sent
// refusal. On failure inner is closed.
func (e *Endpoint) Accept(inner net.Conn, refusal string) (net.Conn, Peer, error) {
	c := e.newConn(inner)
	refuse := func(w io.ReadWriter) { _, _ = io.WriteString(w, refusal) } // the connection ends either way
	if err := c.handshake(protocol{refusePlaintext: refuse}); err != nil {
		c.raw.Close()
		return nil, Peer{}, err
	}
	return c, c.peer, nil
}

// InProcess marks the listener through which a node calls itself. Its peers count as that node.
func InProcess(l net.Listener) net.Listener {
	return wrapListener{l, func(c net.Conn) net.Conn { return selfConn{c} }}
}

type selfConn struct{ net.Conn }

type wrapListener struct {
	net.Listener
	wrap func(net.Conn) net.Conn
}

func (l wrapListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.wrap(c), nil
}

// HTTP returns the listener that s must serve in place of inner. Requests have no TLS field: see PeerOf. The server's
// own timeouts and limits bound a connection once its handshake is done.
func (e *Endpoint) HTTP(s *http.Server, inner net.Listener) net.Listener {
	s.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c.(*httpConn).conn)
	}
	return wrapListener{inner, func(inner net.Conn) net.Conn {
		c := e.newConn(inner)
		return &httpConn{c, sync.OnceValue(func() error {
			if c.handshake(httpProtocol) != nil {
				return io.EOF // net/http would answer any other error, in plaintext
			}
			c.peer.Admit()
			return nil
		})}
	}}
}

// httpConn runs its handshake in its first Read, which is on the connection's own goroutine.
type httpConn struct {
	*conn
	ready func() error
}

func (c *httpConn) Read(p []byte) (int, error) {
	if err := c.ready(); err != nil {
		return 0, err
	}
	return c.conn.Read(p)
}
