package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/ostraka-db/ostraka/server/internal/audit"
	"github.com/ostraka-db/ostraka/server/internal/auth"
	"github.com/ostraka-db/ostraka/server/internal/forward"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/server/internal/tlsconn"
	"github.com/ostraka-db/ostraka/shard"
)

// The gRPC metadata that carries auth.Credentials.
const (
	authorizationKey = "authorization"
	nodeKey          = "ostraka-node"
	delegationKey    = "ostraka-caller"
)

// access applies the rules (rules.go) to every RPC and HTTP request, before any of its body is read. Handlers find the
// caller with auth.FromContext.
type access struct {
	guard   *auth.Guard
	audit   *audit.Log
	explain explainer
	metrics *metrics
}

// newAccess needs the gRPC listener and the audit log.
func (n *Node) newAccess() *access {
	guard := auth.NewGuard(auth.Config{State: n.control.KnownState, RequireTLS: n.tls.mode == tlsconn.Require,
		LoopbackOnly: tlsconn.IsLoopback(n.listener.Addr()), Passwords: n.passwords, Audit: n.audit})
	return &access{guard: guard, audit: n.audit, explain: explainer{n}, metrics: n.metrics}
}

// admit identifies a caller, and checks that it meets a need.
func (a *access) admit(ctx context.Context, c auth.Credentials, need auth.Need, action string) (*auth.Identity, error) {
	peer := tlsconn.PeerOf(ctx)
	id, err := a.guard.Identify(auth.Conn{Node: peer.Node, User: peer.User, TLS: peer.TLS, Loopback: peer.Loopback,
		Addr: peer.Addr, Slot: peer.Login()}, c)
	if err == nil {
		err = id.Login(ctx)
	}
	if err != nil {
		return nil, err
	}
	if id.Meets(auth.User) {
		peer.Admit()
	}
	return id, id.Require(need, action)
}

// admitRPC is admit for an RPC. The error is a status. The identity is nil if anyone may call.
func (a *access) admitRPC(ctx context.Context, method string) (id *auth.Identity, err error) {
	r, known := rules[method]
	if !known {
		return nil, a.refuse(method, fmt.Errorf("%w: %s has no access rule", reqerr.ErrUnsupported, method))
	}
	c := credentialsOf(firstValue(ctx, authorizationKey))
	c.Node = shard.NodeID(firstValue(ctx, nodeKey))
	if r.need != auth.Node { // what nodes say to each other is on nobody's behalf, whatever has caused it
		c.Delegation = firstValue(ctx, delegationKey)
	}
	id, err = a.admit(ctx, c, r.need, actionOf(method))
	if r.need == auth.Anyone { // credentials only lift the bounds on the connection
		return nil, nil
	}
	if err == nil && firstValue(ctx, forward.MetadataKey) != "" {
		err = id.Require(auth.Node, "forwarding")
	}
	return id, a.refuse(method, err)
}

// refuse counts a refusal and returns it as a status. err may be nil.
func (a *access) refuse(method string, err error) error {
	if err = a.explain.status(err); err != nil {
		a.metrics.ended(method, err, 0)
	}
	return err
}

func firstValue(ctx context.Context, key string) string {
	if values := metadata.ValueFromIncomingContext(ctx, key); len(values) > 0 {
		return values[0]
	}
	return ""
}

// credentialsOf parses an Authorization header. Schemes other than Basic, such as a proxy may add, are ignored.
func credentialsOf(authorization string) (c auth.Credentials) {
	if authorization != "" {
		c.User, c.Password, _ = (&http.Request{Header: http.Header{"Authorization": {authorization}}}).BasicAuth()
	}
	return c
}

// actionOf shortens "/ostraka.v1.KV/Get" to "KV/Get".
func actionOf(method string) string { return method[strings.LastIndexByte(method, '.')+1:] }

// guardedServer is a gRPC server all of whose services are behind the rules.
type guardedServer struct {
	*grpc.Server
	access *access
}

func (a *access) newServer(options ...grpc.ServerOption) guardedServer {
	return guardedServer{grpc.NewServer(append(options, grpc.StreamInterceptor(a.stream))...), a} // it runs first
}

// RegisterService wraps the unary handlers. An interceptor would run only after the whole request was read.
func (s guardedServer) RegisterService(service *grpc.ServiceDesc, impl any) {
	guarded := *service
	guarded.Methods = slices.Clone(service.Methods)
	for i, m := range guarded.Methods {
		guarded.Methods[i].Handler = s.access.unary("/"+service.ServiceName+"/"+m.MethodName, m.Handler)
	}
	s.Server.RegisterService(&guarded, impl)
}

func (a *access) unary(method string, handler grpc.MethodHandler) grpc.MethodHandler {
	r := rules[method]
	return func(srv any, ctx context.Context, decode func(any) error, next grpc.UnaryServerInterceptor) (any, error) {
		id, err := a.admitRPC(ctx, method)
		if err != nil {
			return nil, err
		}
		var request proto.Message
		response, err := handler(srv, auth.NewContext(ctx, id), func(into any) error {
			if err := decode(into); err != nil {
				return err
			}
			if q, ok := into.(interface{ GetForwarded() bool }); ok && q.GetForwarded() {
				if err := id.Require(auth.Node, "forwarding"); err != nil {
					return a.refuse(method, err)
				}
			}
			request, _ = into.(proto.Message)
			return nil
		}, next)
		if r.change && request != nil {
			a.logChange(id, method, request, err)
		}
		return response, err
	}
}

func (a *access) logChange(id *auth.Identity, method string, request proto.Message, err error) {
	if q, ok := request.(interface{ GetDryRun() bool }); ok && q.GetDryRun() {
		return
	}
	if err != nil {
		err = errors.New(status.Convert(err).Message())
	}
	a.audit.Change(id.Caller(), actionOf(method), audit.Describe(request), err)
}

func (a *access) stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	r := rules[info.FullMethod]
	id, err := a.admitRPC(s.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	if r.need == auth.Anyone || r.need == auth.Node {
		return handler(srv, s)
	}
	id = id.ForStream(r.need, actionOf(info.FullMethod))
	return handler(srv, &guardedStream{s, auth.NewContext(s.Context(), id), id, r})
}

// guardedStream applies changes of users and roles to an open stream.
type guardedStream struct {
	grpc.ServerStream
	ctx  context.Context
	id   *auth.Identity
	rule rule
}

func (s *guardedStream) Context() context.Context { return s.ctx }

func (s *guardedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		_ = s.id.Login(s.ctx) // if it fails, the message's requests are told to retry
	}
	return err
}

// SendMsg sends nothing that the caller may no longer see. An idle watch gets here with each heartbeat.
func (s *guardedStream) SendMsg(m any) error {
	if !s.rule.perOperation {
		if err := s.id.Login(s.ctx); err != nil {
			return err
		}
		if err := s.id.Recheck(); err != nil {
			return err
		}
	}
	return s.ServerStream.SendMsg(m)
}

// nodeCredentials goes on all of a node's calls to nodes. It names the node and, for a call with the context of a
// handler, that handler's caller, so that no forwarded call runs with the node's own rights.
type nodeCredentials shard.NodeID

func nodeDialOptions(self string) []grpc.DialOption {
	return []grpc.DialOption{grpc.WithPerRPCCredentials(nodeCredentials(self))}
}

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (c nodeCredentials) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	md := map[string]string{nodeKey: string(c)}
	if id := auth.FromContext(ctx); id != nil {
		_ = id.Login(ctx) // if it fails, the other node asks for a retry
		if delegation := id.Delegation(); delegation != "" {
			md[delegationKey] = delegation
		}
	}
	return md, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (nodeCredentials) RequireTransportSecurity() bool { return false }

// admitHTTP is admit for an HTTP request.
func (a *access) admitHTTP(r *http.Request, need auth.Need) (*auth.Identity, error) {
	return a.admit(r.Context(), credentialsOf(r.Header.Get("Authorization")), need, r.Method+" "+r.URL.Path)
}

// requireHTTP serves a page only to callers who meet a need, and puts their identity into the request's context. While
// users are off it refuses nobody, but in that identity an anonymous caller may still lack access to keys.
func (a *access) requireHTTP(need auth.Need, page http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		need := need
		if !a.guard.Enabled() {
			need = auth.Anyone
		}
		id, err := a.admitHTTP(r, need)
		switch {
		case err == nil:
			page.ServeHTTP(w, r.WithContext(auth.NewContext(r.Context(), id)))
		case errors.Is(err, reqerr.ErrUnauthenticated):
			if peer := tlsconn.PeerOf(r.Context()); peer.TLS || peer.Loopback { // ask for no password in the clear
				w.Header().Set("WWW-Authenticate", `Basic realm="Ostraka", charset="UTF-8"`)
			}
			http.Error(w, err.Error(), http.StatusUnauthorized)
		case errors.Is(err, reqerr.ErrDenied):
			http.Error(w, err.Error(), http.StatusForbidden)
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
}
