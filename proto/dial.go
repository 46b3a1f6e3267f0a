package ostrakapb

import (
	"context"
	"net"
	"net/http"
	"net/url"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// Dial returns a connection to the node at address ("host:port"), with DialOptions and then more. Like
// grpc.NewClient it connects on first use, and again after the connection broke. A host name is resolved at each
// connection attempt; an IPv6 address may have a zone, as in "[fe80::1%eth0]:7400".
//
// dialer receives the address unchanged. If it is nil, gRPC dials TCP and honors HTTPS_PROXY and NO_PROXY; a call that
// cannot connect through a proxy then fails with an error that names the proxy.
func Dial(address string, dialer func(context.Context, string) (net.Conn, error),
	more ...grpc.DialOption) (*grpc.ClientConn, error) {
	options := append(DialOptions(),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableServiceConfig(),
	)
	if dialer != nil {
		options = append(options, grpc.WithContextDialer(dialer))
	} else if p := proxyFor(address); p != "" {
		options = append(options, grpc.WithChainUnaryInterceptor(p.unary), grpc.WithChainStreamInterceptor(p.stream))
	}
	// gRPC parses the target as a URL, in which the % of a zone would begin an escape.
	return grpc.NewClient("passthrough:///"+url.PathEscape(address), append(options, more...)...)
}

// proxy is the host and port of an HTTP proxy, without the credentials that its URL may have.
type proxy string

// proxyFor returns the proxy that gRPC uses for an address, found the way gRPC finds it; empty: none.
func proxyFor(address string) proxy {
	u, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}})
	if err != nil || u == nil {
		return ""
	}
	return proxy(u.Host)
}

func (p proxy) unary(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return p.explain(conn, invoke(ctx, method, req, reply, conn, opts...))
}

func (p proxy) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, opts...)
	return stream, p.explain(conn, err)
}

// explain names the proxy in the error of a call that found no connection. A node's own errors pass unchanged.
func (p proxy) explain(conn *grpc.ClientConn, err error) error {
	if err == nil || conn.GetState() == connectivity.Ready {
		return err
	}
	s := status.Convert(err)
	if code := s.Code(); code != codes.Unavailable && code != codes.DeadlineExceeded || len(s.Details()) > 0 {
		return err
	}
	return status.Errorf(s.Code(), "cannot connect through proxy %s, which HTTPS_PROXY sets "+
		"(to connect directly, add the nodes' hosts to NO_PROXY): %s", p, s.Message())
}
