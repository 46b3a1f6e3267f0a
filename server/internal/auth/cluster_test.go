package auth_test

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/ostraka-db/ostraka/client"
	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/simnet"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server"
	"github.com/ostraka-db/ostraka/server/internal/password"
)

// The tests of this package run whole nodes with TLS, in virtual time, and talk to them as a user would.

// revocationTime is what docs/security.md promises.
const revocationTime = 2 * time.Second

// roles are those of every cluster. Each has a user of the same name, whose password is the name and "-secret".
var roles = []raftfsm.Role{
	{Name: "app", Read: []string{"app/"}, Write: []string{"app/"}},
	{Name: "reader", Read: []string{"app/"}},
	{Name: "writer", Write: []string{"app/"}},
	{Name: "other", Read: []string{"other/"}, Write: []string{"other/"}},
	{Name: "monitor", Rights: raftfsm.RightMonitor},
	{Name: "admin", Rights: raftfsm.RightAdmin},
	{Name: "backup", Rights: raftfsm.RightBackup},
}

type cluster struct {
	*testing.T
	ctx     context.Context
	ca      *certs.CA
	network *simnet.Network
	clients *simnet.Host
	configs []server.Config
	nodes   []*server.Node
	stops   []func()
}

// withCluster runs a test on three nodes with two shards, whose users are on. A shard has two replicas, so that
// one node must forward even its watches and stale reads.
func withCluster(t *testing.T, test func(*cluster)) {
	withOpenCluster(t, func(c *cluster) {
		c.change(func(a raftfsm.Auth) raftfsm.Auth { a.Enabled = true; return a })
		test(c)
	})
}

// withOpenCluster is withCluster before users are turned on.
func withOpenCluster(t *testing.T, test func(*cluster)) {
	dir := certs.Dir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		c := &cluster{T: t, ctx: ctx, network: simnet.New(1, simnet.Link{Delay: time.Millisecond})}
		ids := []string{"n1", "n2", "n3"}
		c.must(dir.Ensure(ids, ids, nil))
		c.ca, c.clients = value(certs.ReadCA(dir.CA().Cert, dir.CA().Key)), c.network.Host("clients")
		bootstrap := &pb.BootstrapRequest{Shards: 2, Replicas: 2}
		for i, id := range ids {
			host := c.network.Host(id)
			bootstrap.Nodes = append(bootstrap.Nodes, &pb.NodeSpec{Id: id, Address: id + ":1"})
			c.configs = append(c.configs, server.Config{ID: id, DataDir: "/data", Listen: id + ":1",
				HTTPListen: id + ":2", PProf: true, FS: disk.NewMem(), Memory: storage.NewMemory(), Bind: host.Listen,
				Dial: host.Dial, SegmentBytes: 2 << 20, Logger: slog.New(slog.DiscardHandler),
				TLS: server.TLSConfig{CertsDir: string(dir)}})
			c.nodes, c.stops = append(c.nodes, nil), append(c.stops, nil)
			c.start(i)
			t.Cleanup(func() { c.stops[i]() })
		}
		c.want("a bootstrap by another user", c.as("app", 0).call(pb.Admin_Bootstrap_FullMethodName, bootstrap), denied)
		value(pb.NewAdminClient(c.as("root", 0)).Bootstrap(ctx, bootstrap))
		c.change(func(a raftfsm.Auth) raftfsm.Auth {
			for _, r := range roles {
				a = a.WithRole(r).WithUser(newUser(r.Name, r.Name))
			}
			return a
		})
		test(c)
	})
}

// skipIfShort leaves short runs, which have the race detector, to the tests that change users under open streams.
func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
}

func (c *cluster) start(i int) {
	node := value(server.New(c.configs[i]))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx) }()
	c.nodes[i], c.stops[i] = node, sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			c.Error(err)
		}
	})
	synctest.Wait()
}

func newUser(name string, roles ...string) raftfsm.User {
	return raftfsm.User{Name: name, Roles: roles, PasswordHash: hashOf(name + "-secret")}
}

func hashOf(secret string) string {
	cheap := password.NewVerifier(password.Config{Cost: password.Cost{MemoryKiB: 8, Passes: 1}})
	return value(cheap.Hash(context.Background(), secret, ""))
}

// change changes users and roles, and waits until the nodes that run have the change.
func (c *cluster) change(edit func(raftfsm.Auth) raftfsm.Auth) {
	var state *raftfsm.ClusterState
	c.until("the change is committed", func() bool {
		for _, n := range c.nodes {
			if host := n.Host(); state == nil && host != nil && host.Meta() != nil {
				state, _ = host.Meta().Update(c.ctx, func(s *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
					return s.WithAuth(edit(s.Auth))
				})
			}
		}
		return state != nil
	})
	for _, n := range c.nodes {
		c.until("every node has the change", func() bool {
			return n.Draining() || n.Map() != nil && n.Map().Epoch() >= state.Map.Epoch()
		})
	}
}

func (c *cluster) setUser(u raftfsm.User) {
	c.change(func(a raftfsm.Auth) raftfsm.Auth { return a.WithUser(u) })
}

func (c *cluster) removeUser(name string) {
	c.change(func(a raftfsm.Auth) raftfsm.Auth { return a.WithoutUser(name) })
}

func (c *cluster) until(what string, done func() bool) {
	c.Helper()
	for !done() {
		if c.ctx.Err() != nil {
			c.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func (c *cluster) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func value[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// tlsConfig presents a pair, which may be nil, even if the node would not accept its CA.
func (c *cluster) tlsConfig(pair *certs.Pair) *tls.Config {
	config := &tls.Config{RootCAs: c.ca.Pool()}
	if pair != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return new(pair.TLS()), nil
		}
	}
	return config
}

func (c *cluster) pair(user string) *certs.Pair { return value(c.ca.Client(user, time.Hour)) }

// caller is a connection to one node.
type caller struct {
	*grpc.ClientConn
	pb.KVClient
	ctx context.Context
}

// headers go with every call.
type headers map[string]string

func (h headers) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return h, nil
}
func (headers) RequireTransportSecurity() bool { return false }

func basic(user, secret string) headers {
	return headers{"authorization": "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+secret))}
}

func (c *cluster) dial(node int, pair *certs.Pair, h headers) caller {
	conn := value(grpc.NewClient(fmt.Sprintf("passthrough:///n%d:1", node+1), grpc.WithContextDialer(c.clients.Dial),
		grpc.WithTransportCredentials(credentials.NewTLS(c.tlsConfig(pair))), grpc.WithPerRPCCredentials(h)))
	c.Cleanup(func() { conn.Close() })
	return caller{conn, pb.NewKVClient(conn), c.ctx}
}

// as connects with a user's certificate, and byPassword with its password.
func (c *cluster) as(user string, node int) caller { return c.dial(node, c.pair(user), nil) }

func (c *cluster) byPassword(user string, node int) caller {
	return c.dial(node, nil, basic(user, user+"-secret"))
}

// client connects the Go client with a user's certificate.
func (c *cluster) client(user string, options ...client.Option) *client.Client {
	kv := value(client.New(c.ctx, []string{"n1:1"}, append(options, client.WithDialer(c.clients.Dial),
		client.WithTLS(c.tlsConfig(c.pair(user))), client.WithTimeout(time.Minute))...))
	c.Cleanup(func() { kv.Close() })
	return kv
}

// verdict is how a node's access control has answered a request.
type verdict string

const (
	allowed         verdict = "allowed" // though it may have failed for another reason
	denied          verdict = "denied"
	unauthenticated verdict = "unauthenticated"
	noConnection    verdict = "refused in the TLS handshake"
	noRule          verdict = "without a rule"
)

func verdictOf(err error) verdict {
	switch s := status.Convert(err); {
	case s.Code() == codes.PermissionDenied:
		return denied
	case s.Code() == codes.Unauthenticated:
		return unauthenticated
	case s.Code() == codes.Unavailable && len(s.Details()) == 0:
		return noConnection
	case strings.Contains(s.Message(), "no access rule"):
		return noRule
	}
	return allowed
}

// verdictIn finds the refusal of an operation inside a response.
func verdictIn(response proto.Message) verdict {
	v := allowed
	_ = protorange.Range(response.ProtoReflect(), func(p protopath.Values) error {
		if m, ok := p.Index(-1).Value.Interface().(protoreflect.Message); ok {
			switch d, _ := m.Interface().(*pb.ErrorDetail); d.GetReason() {
			case pb.Reason_REASON_PERMISSION_DENIED:
				v = denied
			case pb.Reason_REASON_UNAUTHENTICATED:
				v = unauthenticated
			}
		}
		return nil
	})
	return v
}

func (c *cluster) want(what string, got, want verdict) {
	c.Helper()
	if got != want {
		c.Errorf("%s is %s, want %s", what, got, want)
	}
}

func describe(method string) protoreflect.MethodDescriptor {
	name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
	return value(protoregistry.GlobalFiles.FindDescriptorByName(name)).(protoreflect.MethodDescriptor)
}

func newMessage(d protoreflect.MessageDescriptor) proto.Message {
	return value(protoregistry.GlobalTypes.FindMessageByName(d.FullName())).New().Interface()
}

// call sends one request to a method of any kind, and judges by the first response.
func (k caller) call(method string, request proto.Message) verdict {
	ctx, cancel := context.WithTimeout(k.ctx, 20*time.Second)
	defer cancel()
	d := describe(method)
	stream, err := k.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return verdictOf(err)
	}
	_ = stream.SendMsg(request) // RecvMsg reports the error
	if !d.IsStreamingClient() || !d.IsStreamingServer() {
		_ = stream.CloseSend()
	}
	response := newMessage(d.Output())
	if err := stream.RecvMsg(response); err != nil {
		return verdictOf(err)
	}
	return verdictIn(response)
}
