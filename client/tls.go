package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/ostraka-db/ostraka/proto/certs"
)

// ErrTLS means that the client's TLS settings do not fit a node's: one end is plaintext, or a certificate was
// refused. The message says which. The error also matches [ErrUnavailable], since the request was not done.
var ErrTLS = errors.New("TLS")

// WithTLS connects over TLS 1.3. A node's certificate must be valid for the host that is dialed, unless
// its ServerName names another. The common name of the client's certificate, if it has one, is its user. A nil
// tlsConfig trusts the system's CAs.
func WithTLS(tlsConfig *tls.Config) Option {
	own := cmp.Or(tlsConfig.Clone(), new(tls.Config))
	return func(c *config) { c.tls, c.tlsErr = own.Clone, nil }
}

// WithTLSFiles is [WithTLS] with PEM files. caCert may hold several CAs; if it is empty, the system's are trusted.
// cert and key are empty for a client without a certificate. The files are read again for each new connection, so
// they can be renewed while the client runs.
func WithTLSFiles(caCert, cert, key string) Option {
	return func(c *config) {
		var source *certs.Source
		source, c.tlsErr = certs.OpenClient(certs.Files{CA: caCert, Cert: cert, Key: key})
		c.tls = func() *tls.Config {
			_, _ = source.Reload() // in the middle of a renewal, the previous files still serve
			return source.Bundle().ClientConfig()
		}
	}
}

// WithCertsDir is [WithTLSFiles] for a directory that `ostraka cert` has made: it uses ca.crt and the user's pair. If
// user is empty, the client has no certificate.
func WithCertsDir(dir, user string) Option {
	files := certs.Dir(dir).Client(user)
	if user == "" {
		files.Cert, files.Key = "", ""
	}
	return WithTLSFiles(files.CA, files.Cert, files.Key)
}

// nodeSecurity secures the connection to one address, and remembers why that last failed: gRPC keeps only the text of
// a connection's error.
type nodeSecurity struct {
	// TransportCredentials is plaintext, and has the methods that a client does not use.
	credentials.TransportCredentials
	// config is nil for plaintext.
	config  func() *tls.Config
	address string
	failure atomic.Pointer[certs.Error]
}

func newNodeSecurity(config func() *tls.Config, address string) *nodeSecurity {
	return &nodeSecurity{TransportCredentials: insecure.NewCredentials(), config: config, address: address}
}

func (s *nodeSecurity) dialOptions() []grpc.DialOption {
	options := []grpc.DialOption{grpc.WithChainUnaryInterceptor(s.explain)}
	if s.config != nil {
		options = append(options, grpc.WithTransportCredentials(s))
	}
	return options
}

func (s *nodeSecurity) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (s *nodeSecurity) Clone() credentials.TransportCredentials { return s }

func (s *nodeSecurity) ClientHandshake(ctx context.Context, _ string,
	raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config := s.config()
	if config.ServerName == "" {
		config.ServerName = s.address // with a custom dialer it may have no port
		if host, _, err := net.SplitHostPort(s.address); err == nil {
			config.ServerName, _, _ = strings.Cut(host, "%")
		}
	}
	conn, err := certs.Connect(ctx, raw, config, s.record)
	if err != nil {
		s.record(err)
		return nil, nil, err
	}
	return conn, credentials.TLSInfo{State: conn.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}, nil
}

func (s *nodeSecurity) record(err error) {
	failure, _ := errors.AsType[*certs.Error](err)
	s.failure.Store(failure)
}

// explain gives a call that failed because of TLS an error that matches ErrTLS. Every client begins with a unary call.
func (s *nodeSecurity) explain(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, conn, opts...)
	st := status.Convert(err)
	if s.config == nil { // a node that requires TLS answers itself, and with no ErrorDetail
		if st.Code() != codes.Unauthenticated || len(st.Details()) > 0 {
			if s.failure.Load() != nil {
				s.failure.Store(nil)
			}
			return err
		}
		s.failure.Store(&certs.Error{Problem: st.Message()})
	} else if st.Code() != codes.Unavailable || len(st.Details()) > 0 {
		return err
	}
	if failure := s.failure.Load(); failure != nil {
		return tlsError{failure}
	}
	return err
}

type tlsError struct{ cause *certs.Error }

func (e tlsError) Error() string              { return "TLS: " + e.cause.Error() }
func (e tlsError) Unwrap() []error            { return []error{ErrTLS, e.cause} }
func (e tlsError) GRPCStatus() *status.Status { return status.New(codes.Unavailable, e.Error()) }

// allFailTLS reports whether TLS has failed with every node, so that waiting for one is pointless.
func (p *pool) allFailTLS() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.nodes {
		if n.security.failure.Load() == nil {
			return false
		}
	}
	return len(p.nodes) > 0
}
