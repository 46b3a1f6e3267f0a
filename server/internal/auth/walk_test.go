package auth_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/store"
)

// identity is a kind of caller.
type identity struct {
	kind string
	// user is what the cluster must take it for. It is empty if the caller must get the verdict refused instead.
	user    string
	refused verdict
	pair    *certs.Pair
	headers headers
}

func (c *cluster) identities() []identity {
	otherCA := value(certs.NewCA(time.Hour))
	all := []identity{
		{kind: "no credentials", refused: unauthenticated},
		{kind: "no credentials but a node's ID", refused: unauthenticated, headers: headers{"ostraka-node": "n2"}},
		{kind: "a wrong password", refused: unauthenticated, headers: basic("app", "guess")},
		{kind: "an unknown user's certificate", refused: unauthenticated, pair: c.pair("stranger")},
		{kind: "a client certificate with a node's name", refused: unauthenticated, pair: c.pair("n2"),
			headers: headers{"ostraka-node": "n2"}},
		{kind: "root of another CA", refused: noConnection, pair: value(otherCA.Client("root", time.Hour))},
		{kind: "a node of another CA", refused: noConnection,
			pair: value(otherCA.Node("n2", []string{"n2"}, time.Hour))},
		{kind: "an expired certificate", refused: noConnection, pair: value(c.ca.Client("root", -time.Hour))},
		{kind: "root", user: "root", pair: c.pair("root")},
		{kind: "root posing as a node", user: "root", pair: c.pair("root"), headers: headers{"ostraka-node": "n2"}},
		{kind: "a node", user: "node", pair: value(c.ca.Node("n9", []string{"n9"}, time.Hour))},
		{kind: "app by password", user: "app", headers: basic("app", "app-secret")},
		{kind: "admin by password", user: "admin", headers: basic("admin", "admin-secret")},
	}
	for _, r := range roles {
		all = append(all, identity{kind: r.Name, user: r.Name, pair: c.pair(r.Name)})
	}
	return all
}

// expect returns the verdict on a request that these users, separated by spaces, may make.
func (id identity) expect(users string) verdict {
	switch {
	case id.refused == noConnection, id.user == "" && users != anyone:
		return id.refused
	case users == anyone, users == anyUser, slices.Contains(strings.Fields(users), id.user):
		return allowed
	}
	return denied
}

// Who may make a request. Keys are under "app/".
const (
	anyone   = "*"
	anyUser  = "+"
	readers  = "root app reader backup"
	writers  = "root app writer"
	updaters = "root app" // who may both read and write
	monitors = "root node admin monitor backup"
	admins   = "root node admin"
	backups  = "root node backup"
	nodes    = "node"
)

// mayCall is written from the docs, not derived from the node's own table. A service's row covers all its methods.
var mayCall = map[string]string{
	"Health": anyone, "ServerReflection": anyUser, "Raft": nodes, "Members": nodes, "Moves": nodes, "Rounds": nodes,
	"Backup": backups,

	"KV/Get": readers, "KV/TTL": readers, "KV/Scan": readers, "KV/ScanView": readers, "KV/Watch": readers,
	"KV/Position": readers, "KV/Set": writers, "KV/Delete": writers, "KV/Expire": writers, "KV/Persist": writers,
	"KV/Touch": writers, "KV/Batch": writers, "KV/Atomic": writers, "KV/Pipeline": writers,
	"KV/CompareAndSet": updaters, "KV/Increment": updaters, "KV/Append": updaters,
	"Commands/Run": writers, "Commands/Query": readers, "Replies/Stream": readers, "Transactions/Txn": writers,

	"Admin/Map": anyUser, "Admin/Status": monitors, "Admin/Usage": monitors, "Admin/Bootstrap": admins,
	"Admin/Replace": admins, "Admin/Verify": admins, "Admin/Upgrade": admins, "Admin/Configure": admins,

	"Cluster/Jobs": monitors, "Cluster/Quorums": monitors, "Cluster/DecideClock": admins, "Cluster/Change": admins,
	"Cluster/CancelJob": admins, "Cluster/SetBalancing": admins, "Cluster/SwapRestore": admins,
	"Cluster/Observe": nodes,

	"Auth/WhoAmI": anyUser, "Auth/ChangeOwnPassword": anyUser, "Auth/List": admins, "Auth/Change": admins,
	"Auth/Import": admins, "Auth/Export": backups, "Auth/Await": nodes,
}

// methods asks a node for its services by gRPC reflection.
func (c *cluster) methods() (methods []string) {
	stream := value(reflectionpb.NewServerReflectionClient(c.as("root", 0)).ServerReflectionInfo(c.ctx))
	c.must(stream.Send(&reflectionpb.ServerReflectionRequest{
		MessageRequest: new(reflectionpb.ServerReflectionRequest_ListServices)}))
	for _, s := range value(stream.Recv()).GetListServicesResponse().GetService() {
		service := value(protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.GetName())))
		all := service.(protoreflect.ServiceDescriptor).Methods()
		for i := range all.Len() {
			methods = append(methods, fmt.Sprintf("/%s/%s", s.GetName(), all.Get(i).Name()))
		}
	}
	c.must(stream.CloseSend())
	if len(methods) < 50 {
		c.Fatalf("reflection lists only %q", methods)
	}
	return methods
}

var appKey = []byte("app/{t}k")

func setOp(r *pb.SetRequest) *pb.Op { return &pb.Op{Op: &pb.Op_Set{Set: r}} }
func getOp(key []byte) *pb.Op       { return &pb.Op{Op: &pb.Op_Get{Get: &pb.GetRequest{Key: key}}} }

func pipelined(op *pb.Op) *pb.PipelineRequest {
	return &pb.PipelineRequest{Calls: []*pb.PipelineCall{{Number: 1, Op: op}}}
}

func watchOf(shard uint32, start, end string) *pb.WatchRequest {
	return &pb.WatchRequest{Shard: shard,
		Create: []*pb.WatchCreate{{Watch: 1, Start: []byte(start), End: []byte(end), Credit: 1 << 20}}}
}

// sampleRequest concerns keys under "app/", or is empty if the method is not about keys.
func sampleRequest(method string) proto.Message {
	set := setOp(&pb.SetRequest{Key: appKey})
	switch method {
	case pb.KV_Batch_FullMethodName:
		return &pb.BatchRequest{Ops: []*pb.Op{set}}
	case pb.KV_Atomic_FullMethodName:
		return &pb.AtomicRequest{ThenOps: []*pb.Op{set}}
	case pb.Transactions_Txn_FullMethodName:
		return &pb.TxnRequest{ThenOps: []*pb.Op{set}}
	case pb.KV_Pipeline_FullMethodName:
		return pipelined(set)
	case pb.Commands_Run_FullMethodName:
		return runOf(0, "set app/{t}k v").GetRun()
	case pb.Commands_Query_FullMethodName, pb.Replies_Stream_FullMethodName:
		return &pb.QueryRequest{Key: appKey, Program: runOf(0, "get app/{t}k").GetRun().GetProgram()}
	case pb.KV_Scan_FullMethodName, pb.KV_ScanView_FullMethodName:
		return &pb.ScanRequest{Start: []byte("app/"), End: []byte("app0")}
	case pb.KV_Watch_FullMethodName:
		return watchOf(1, "app/", "app0")
	case pb.KV_Position_FullMethodName:
		return &pb.PositionRequest{Shard: 1, UsedKeys: [][]byte{appKey}}
	}
	m := newMessage(describe(method).Input()).ProtoReflect()
	if f := m.Descriptor().Fields().ByName("key"); f != nil {
		m.Set(f, protoreflect.ValueOfBytes(appKey))
	}
	if f := m.Descriptor().Fields().ByName("ttl_ms"); f != nil {
		m.Set(f, protoreflect.ValueOfInt64(60_000))
	}
	return m.Interface()
}

func TestEveryRPCAgainstEveryIdentity(t *testing.T) {
	skipIfShort(t)
	withCluster(t, func(c *cluster) {
		methods := c.methods()
		for i, id := range c.identities() {
			k := c.dial(i%len(c.nodes), id.pair, id.headers)
			for _, method := range methods {
				name := method[strings.LastIndexByte(method, '.')+1:]
				service, _, _ := strings.Cut(name, "/")
				users := mayCall[service] + mayCall[name]
				if users == "" {
					c.Fatalf("%s needs a row in mayCall, and one in the node's rules", name)
				}
				c.want(name+" for "+id.kind, k.call(method, sampleRequest(method)), id.expect(users))
			}
		}
	})
}

// commandRows has a request for each row of the store's command table, and who may make it.
var commandRows = map[store.OpKind]struct {
	op    *pb.Op
	users string
}{
	store.OpSet:       {setOp(&pb.SetRequest{Key: appKey}), writers},
	store.OpAttach:    {setOp(&pb.SetRequest{Key: appKey, Lease: []byte("app/{t}lease")}), writers},
	store.OpGet:       {getOp(appKey), readers},
	store.OpDelete:    {&pb.Op{Op: &pb.Op_Delete{Delete: &pb.DeleteRequest{Key: appKey}}}, writers},
	store.OpExpire:    {&pb.Op{Op: &pb.Op_Expire{Expire: &pb.ExpireRequest{Key: appKey, TtlMs: 9000}}}, writers},
	store.OpPersist:   {&pb.Op{Op: &pb.Op_Persist{Persist: &pb.PersistRequest{Key: appKey}}}, writers},
	store.OpTouch:     {&pb.Op{Op: &pb.Op_Touch{Touch: &pb.TouchRequest{Key: appKey}}}, writers},
	store.OpIncrement: {&pb.Op{Op: &pb.Op_Increment{Increment: &pb.IncrementRequest{Key: appKey}}}, updaters},
	store.OpAppend:    {&pb.Op{Op: &pb.Op_Append{Append: &pb.AppendRequest{Key: appKey}}}, updaters},
	store.OpCompareAndSet: {&pb.Op{Op: &pb.Op_CompareAndSet{
		CompareAndSet: &pb.CompareAndSetRequest{Key: appKey}}}, updaters},
	store.OpBatch: {&pb.Op{Op: &pb.Op_Atomic{Atomic: &pb.AtomicRequest{
		ThenOps: []*pb.Op{setOp(&pb.SetRequest{Key: appKey})}}}}, writers},
	store.OpTxn: {&pb.Op{Op: &pb.Op_Txn{Txn: &pb.TxnRequest{
		ThenOps: []*pb.Op{setOp(&pb.SetRequest{Key: appKey})}}}}, writers},
	store.OpRun: {runOf(0, "set app/{t}k v"), writers},
	store.OpRestore: {&pb.Op{Op: &pb.Op_Restore{
		Restore: &pb.RestoreRequest{Key: appKey, Version: 1, Floor: 2}}}, admins},
}

// Each row travels in every message that can carry it. The identities take turns among the nodes, so that most requests
// are forwarded.
func TestEveryCommandAgainstEveryIdentity(t *testing.T) {
	skipIfShort(t)
	withCluster(t, func(c *cluster) {
		for i, id := range c.identities() {
			k := c.dial(i%len(c.nodes), id.pair, id.headers)
			for _, kind := range store.OpKinds() {
				row, ok := commandRows[kind]
				if !ok {
					c.Fatalf("the command %v needs a row in commandRows", kind)
				}
				what, want, ops := fmt.Sprint(kind, " for ", id.kind), id.expect(row.users), []*pb.Op{row.op}
				c.want("pipelined "+what, k.call(pb.KV_Pipeline_FullMethodName, pipelined(row.op)), want)
				if !kind.Has(store.Compound) && kind != store.OpRun {
					c.want("batched "+what, k.call(pb.KV_Batch_FullMethodName, &pb.BatchRequest{Ops: ops}), want)
				}
				if kind.Has(store.InBatch) {
					c.want("atomic "+what, k.call(pb.KV_Atomic_FullMethodName, &pb.AtomicRequest{ThenOps: ops}), want)
				}
			}
		}
	})
}

func (c *cluster) httpClient(id identity) *http.Client {
	transport := &http.Transport{TLSClientConfig: c.tlsConfig(id.pair),
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return c.clients.Dial(ctx, address)
		}}
	c.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

func TestHTTPAgainstEveryIdentity(t *testing.T) {
	skipIfShort(t)
	verdicts := map[int]verdict{http.StatusOK: allowed, http.StatusServiceUnavailable: allowed, // by /readyz
		http.StatusUnauthorized: unauthenticated, http.StatusForbidden: denied}
	withCluster(t, func(c *cluster) {
		for _, id := range c.identities() {
			web := c.httpClient(id)
			for path, users := range map[string]string{"/livez": anyone, "/readyz": anyone, "/metrics": monitors,
				"/debug/pprof/": admins, "/debug/pprof/cmdline": admins, "/debug/pprof/symbol": admins} {
				request := value(http.NewRequestWithContext(c.ctx, http.MethodGet, "https://n1:2"+path, nil))
				for name, text := range id.headers {
					request.Header.Set(name, text)
				}
				got := noConnection
				if response, err := web.Do(request); err == nil {
					got = verdicts[response.StatusCode]
					response.Body.Close()
				}
				c.want(path+" for "+id.kind, got, id.expect(users))
			}
		}
	})
}
