package client

import (
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"strings"

	"google.golang.org/grpc"
)

// WithPassword logs in as a user. Each node checks the password once per connection.
//
// Without TLS, a password is sent only to "localhost" and to loopback IP addresses: any other endpoint is
// [ErrInvalid], and any other node is unavailable. With [WithDialer], the dialer must keep such a connection on the
// machine or encrypt it.
func WithPassword(user, password string) Option {
	return func(c *config) { c.login = &login{user, password} }
}

type login struct{ user, password string }

// checkLogin returns ErrInvalid if the client has a password that it cannot send to all endpoints.
func (c *config) checkLogin(endpoints []string) error {
	switch {
	case c.login == nil:
		return nil
	case c.login.user == "" || strings.Contains(c.login.user, ":"):
		return &InvalidError{Field: "user", Message: "must not be empty or contain a colon"}
	case c.login.password == "" || len(c.login.password) > passwordBytesMax:
		return &InvalidError{Field: "password", Message: fmt.Sprintf("must have 1 to %d bytes", passwordBytesMax)}
	}
	for _, address := range endpoints {
		if !c.keepsSecrets(address) {
			return plaintextError(address)
		}
	}
	return nil
}

// passwordBytesMax is the nodes' limit. A much longer password would not fit a header.
const passwordBytesMax = 1024

// keepsSecrets reports whether a password may be sent to an address. It resolves no names, since the next lookup could
// give another answer. gRPC uses no proxy for the addresses that pass without TLS.
func (c *config) keepsSecrets(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	return c.tls != nil || host == "localhost" || net.ParseIP(host).IsLoopback()
}

func plaintextError(address string) error {
	return &InvalidError{Field: "password", Message: fmt.Sprintf("it is not sent to %s without TLS, since that is "+
		"not a loopback address: give the cluster's CA (--ca-cert, or in Go WithTLS)", address)}
}

// loginOptions make a connection to address send the password, if there is one.
func (c *config) loginOptions(address string) []grpc.DialOption {
	if c.login == nil {
		return nil
	}
	if !c.keepsSecrets(address) {
		return []grpc.DialOption{grpc.WithPerRPCCredentials(basicCredentials{err: plaintextError(address)})}
	}
	encoded := base64.StdEncoding.EncodeToString([]byte(c.login.user + ":" + c.login.password))
	metadata := map[string]string{"authorization": "Basic " + encoded}
	return []grpc.DialOption{grpc.WithPerRPCCredentials(basicCredentials{metadata: metadata})}
}

// basicCredentials implements credentials.PerRPCCredentials. With an error, no call is sent.
type basicCredentials struct {
	metadata map[string]string
	err      error
}

func (b basicCredentials) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return b.metadata, b.err
}

// RequireTransportSecurity is false because keepsSecrets has decided already.
func (basicCredentials) RequireTransportSecurity() bool { return false }
