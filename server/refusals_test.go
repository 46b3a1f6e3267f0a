package server

import (
	"context"
	"fmt"
	"math"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// sampleOps returns a valid operation of every kind that kv.proto has, by the name of its unary method.
func sampleOps(key string) map[string]*ostrakapb.Op {
	ops := make(map[string]*ostrakapb.Op)
	methods := ostrakapb.File_ostraka_v1_kv_proto.Services().ByName("KV").Methods()
	fields := new(ostrakapb.Op).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		for j := range methods.Len() {
			if methods.Get(j).Input() != fields.Get(i).Message() {
				continue
			}
			op := new(ostrakapb.Op)
			request := op.ProtoReflect().Mutable(fields.Get(i)).Message()
			if f := request.Descriptor().Fields().ByName("key"); f != nil {
				request.Set(f, protoreflect.ValueOfBytes([]byte(key)))
			}
			if f := request.Descriptor().Fields().ByName("ttl_ms"); f != nil {
				request.Set(f, protoreflect.ValueOfInt64(60_000))
			}
			if atomic := op.GetAtomic(); atomic != nil {
				atomic.ThenOps = getOps(0, key)
			}
			ops[string(methods.Get(j).Name())] = op
		}
	}
	return ops
}

// callUnary sends an operation to its unary method.
func callUnary(ctx context.Context, f *fakeServer, method string, op *ostrakapb.Op) error {
	m := op.ProtoReflect()
	request := m.Get(m.WhichOneof(m.Descriptor().Oneofs().Get(0))).Message().Interface()
	output := ostrakapb.File_ostraka_v1_kv_proto.Services().ByName("KV").Methods().ByName(protoreflect.Name(method)).Output()
	return f.conn.Invoke(ctx, "/ostraka.v1.KV/"+method, request, dynamicpb.NewMessage(output))
}

// everyWayIn sends a request to each method of KV, and returns why each was refused; nil where it was not.
func everyWayIn(ctx context.Context, t *testing.T, f *fakeServer) map[string]*ostrakapb.ErrorDetail {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	got := make(map[string]*ostrakapb.ErrorDetail)
	note := func(method string, err error, inside *ostrakapb.ErrorDetail) {
		if got[method] = inside; err != nil {
			got[method] = detailOf(t, err)
		}
	}
	key := tagged(t, f)
	for method := range sampleOps("") {
		op := sampleOps(key(method))[method]
		note(method, callUnary(ctx, f, method, op), nil)
	}
	batch, err := f.kv.Batch(ctx, &ostrakapb.BatchRequest{Ops: getOps(0, key("k"))})
	note("Batch", err, first(batch.GetResults()).GetError())
	_, err = f.kv.Scan(ctx, &ostrakapb.ScanRequest{Shard: 1})
	note("Scan", err, nil)
	_, err = f.kv.Position(ctx, &ostrakapb.PositionRequest{Shard: 1, UsedKeys: [][]byte{[]byte(key("k"))}})
	note("Position", err, nil)
	if s, err := f.kv.Pipeline(ctx); err == nil {
		s.Send(&ostrakapb.PipelineRequest{Calls: []*ostrakapb.PipelineCall{{Number: 1, Op: getOps(0, key("k"))[0]}}})
		r, err := s.Recv()
		note("Pipeline", err, first(r.GetAnswers()).GetResult().GetError())
	}
	if s, err := f.kv.ScanView(ctx); err == nil {
		s.Send(&ostrakapb.ScanRequest{Shard: 1})
		_, err := s.Recv()
		note("ScanView", err, nil)
	}
	if s, err := f.kv.Watch(ctx); err == nil {
		s.Send(&ostrakapb.WatchRequest{Shard: 1, Create: []*ostrakapb.WatchCreate{{Watch: 1, Credit: endless}}})
		r, err := s.Recv()
		note("Watch", err, first(r.GetEnds()).GetError())
	}
	if want := len(ostrakapb.KV_ServiceDesc.Methods) + len(ostrakapb.KV_ServiceDesc.Streams); len(got) != want {
		t.Fatalf("%d of %d methods were called", len(got), want)
	}
	return got
}

func first[T any](list []T) (item T) {
	if len(list) > 0 {
		return list[0]
	}
	return item
}

func TestRequestsForAnotherClusterAreRefused(t *testing.T) {
	f := serve(t, newFakeNode(t))
	ctx := metadata.AppendToOutgoingContext(t.Context(), ostrakapb.ClusterIDKey, "another")
	for method, d := range everyWayIn(ctx, t, f) {
		if d.GetReason() != ostrakapb.Reason_REASON_WRONG_CLUSTER || d.GetOutcome() != notDone {
			t.Errorf("%s: %v", method, d)
		}
	}
	if r := f.replicas[1]; len(r.Ops) != 0 || r.Reads != 0 {
		t.Errorf("the replica saw %d writes and %d reads", len(r.Ops), r.Reads)
	}
	ctx = metadata.AppendToOutgoingContext(t.Context(), ostrakapb.ClusterIDKey, f.node.clusterID)
	for method, d := range everyWayIn(ctx, t, f) {
		if d != nil {
			t.Errorf("%s, for the node's own cluster: %v", method, d)
		}
	}
}

type denyAll struct{}

func (denyAll) Authorize(exec.Caller, exec.Access) error {
	return reqerr.Field("denied", "by the test")
}

func (denyAll) Prefixes(exec.Caller) (read, write []string, err error) { return nil, nil, nil }

// No method of KV, present or future, reaches a replica without asking the Authorizer.
func TestEveryMethodIsAuthorized(t *testing.T) {
	node := newFakeNode(t)
	node.authorizer = denyAll{}
	f := serve(t, node)
	for method, d := range everyWayIn(t.Context(), t, f) {
		if d.GetField() != "denied" {
			t.Errorf("%s: %v", method, d)
		}
	}
	if r := f.replicas[1]; len(r.Ops) != 0 || r.Reads != 0 {
		t.Errorf("the replica saw %d writes and %d reads", len(r.Ops), r.Reads)
	}
}

func TestNumbersOutOfRangeAreRefused(t *testing.T) {
	f := serve(t, newFakeNode(t))
	p, k := openPipeline(t, f), []byte("k")
	check := func(what string, d *ostrakapb.ErrorDetail, field string) {
		t.Helper()
		if d.GetReason() != ostrakapb.Reason_REASON_INVALID || d.GetField() != field || d.GetOutcome() != notDone {
			t.Errorf("%s: got %v, want a refusal of %s", what, d, field)
		}
	}
	for _, n := range []int64{-1, math.MinInt64, math.MaxInt64, math.MaxInt64/1000 + 1} {
		for method, op := range map[string]*ostrakapb.Op{
			"Set":    {Op: &ostrakapb.Op_Set{Set: &ostrakapb.SetRequest{Key: k, TtlMs: n}}},
			"Expire": {Op: &ostrakapb.Op_Expire{Expire: &ostrakapb.ExpireRequest{Key: k, TtlMs: n}}},
			"Get":    {Op: &ostrakapb.Op_Get{Get: &ostrakapb.GetRequest{Key: k, Level: 2, MaxAgeUs: n}}},
			"TTL":    {Op: &ostrakapb.Op_Ttl{Ttl: &ostrakapb.TTLRequest{Key: k, Level: 2, MaxAgeUs: n}}},
		} {
			what, field := fmt.Sprint(method, " ", n), "max_age_us"
			if method == "Set" || method == "Expire" {
				field = "ttl_ms"
				_, err := f.kv.Atomic(t.Context(), &ostrakapb.AtomicRequest{ThenOps: []*ostrakapb.Op{op}})
				check("atomic "+what, detailOf(t, err), field)
			}
			check("unary "+what, detailOf(t, callUnary(t.Context(), f, method, op)), field)
			check("batched "+what, batchOf(t, f, op)[0].GetError(), field)
			p.send(1, nil, op)
			check("pipelined "+what, p.answers(1)[1].GetError(), field)
		}
		_, err := f.kv.Scan(t.Context(), &ostrakapb.ScanRequest{Shard: 1, Level: 2, MaxAgeUs: n})
		check("scan", detailOf(t, err), "max_age_us")
		p.Send(&ostrakapb.PipelineRequest{Calls: []*ostrakapb.PipelineCall{{Number: 1, TimeoutUs: n, Op: sampleOps("k")["Set"]}}})
		check("timeout", p.answers(1)[1].GetError(), "timeout_us")
	}
	for id, r := range f.replicas {
		if len(r.Ops) != 0 || r.Reads != 0 {
			t.Errorf("shard %d saw %d writes and %d reads", id, len(r.Ops), r.Reads)
		}
	}
	longest := time.Duration(math.MaxInt64).Microseconds()
	p.Send(&ostrakapb.PipelineRequest{Calls: []*ostrakapb.PipelineCall{{Number: 1, TimeoutUs: longest, Op: getOps(0, "k")[0]}}})
	if got := p.answers(1)[1]; got.GetGet() == nil {
		t.Errorf("the longest timeout: %v", got)
	}

	w := watchOf(t, f, 1, &ostrakapb.WatchCreate{Watch: 1, Credit: -1}, &ostrakapb.WatchCreate{Watch: 2, Credit: math.MaxInt64})
	w.ask(&ostrakapb.WatchRequest{Credit: []*ostrakapb.WatchCredit{{Watch: 2, Bytes: math.MaxInt64}}})
	w.set(tagged(t, f)("k"), "v")
	w.until("a refusal and a change", func() bool { return w.ends[1] != nil && len(w.heard[2]) == 1 })
	check("watch", w.ends[1].GetError(), "credit")
	w.ask(&ostrakapb.WatchRequest{Credit: []*ostrakapb.WatchCredit{{Watch: 2, Bytes: -1}}})
	var err error
	for err == nil {
		err = w.hear()
	}
	check("credit", detailOf(t, err), "credit.bytes")
}

// Only a replica that has confirmed that it is current may call a position invalid. Any other sends the client on.
func TestWatchAheadOfTheReplica(t *testing.T) {
	f := serve(t, newFakeNode(t))
	f.replicas[2].Current = true
	ahead := &ostrakapb.WatchCreate{Watch: 1, Credit: endless, Behind: &ostrakapb.Position{Version: 1}}
	wantReason(t, watchOf(t, f, 1, ahead).hear(), ostrakapb.Reason_REASON_NO_LEADER)
	w := watchOf(t, f, 2, ahead)
	w.until("the refusal", func() bool { return w.ends[1] != nil })
	if d := w.ends[1].GetError(); d.GetReason() != ostrakapb.Reason_REASON_INVALID || d.GetField() != "behind" {
		t.Errorf("got %v", d)
	}
}

func TestPositionsAheadOfARealShardAreRefused(t *testing.T) {
	_, address, conn := startNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	kv, k := ostrakapb.NewKVClient(conn), []byte("k")
	if _, err := ostrakapb.NewAdminClient(conn).Bootstrap(ctx,
		&ostrakapb.BootstrapRequest{Shards: 1, Nodes: []*ostrakapb.NodeSpec{{Id: "n1", Address: address}}}); err != nil {
		t.Fatal(err)
	}
	var ahead uint64
	whenLed(ctx, t, func() error {
		set, err := kv.Set(ctx, &ostrakapb.SetRequest{Key: k})
		ahead = set.GetVersion() + 1
		return err
	})
	for level := range ostrakapb.ReadLevel_name {
		_, err := kv.Get(ctx, &ostrakapb.GetRequest{Key: k, Level: ostrakapb.ReadLevel(level), AtLeastVersion: ahead})
		wantReason(t, err, ostrakapb.Reason_REASON_TOO_OLD)
		_, err = kv.Scan(ctx, &ostrakapb.ScanRequest{Shard: 1, Level: ostrakapb.ReadLevel(level), AtLeastIndex: 1 << 40})
		wantReason(t, err, ostrakapb.Reason_REASON_TOO_OLD)
	}
	whenLed(ctx, t, func() error { // a busy machine may not confirm in time
		stream, err := kv.Watch(ctx)
		if err != nil {
			return err
		}
		stream.Send(&ostrakapb.WatchRequest{Shard: 1, Create: []*ostrakapb.WatchCreate{{Watch: 1, Behind: &ostrakapb.Position{Version: ahead}}}})
		r, err := stream.Recv()
		if d := first(r.GetEnds()).GetError(); err == nil && d.GetField() != "behind" {
			t.Errorf("watch: %v", r)
		}
		return err
	})
}

func TestOperationsAreRecordedByKindOnEveryPath(t *testing.T) {
	f := serve(t, newFakeNode(t))
	p := openPipeline(t, f)
	count := func(method, code string) float64 {
		return sample(t, f.metrics, fmt.Sprintf(`ostraka_request_duration_seconds_count{code=%q,method=%q,service="ostraka.v1.KV"}`, code, method))
	}
	for method := range sampleOps("") {
		op, invalid := sampleOps(method)[method], sampleOps("")[method]
		if err := callUnary(t.Context(), f, method, op); err != nil {
			t.Fatal(err)
		}
		p.send(1, nil, op, op, invalid, op)
		p.answers(4)
		ok, refused := 4.0, 1.0
		if method != "Atomic" { // not offered in a batch
			batchOf(t, f, op, invalid, op)
			ok, refused = 6, 2
		}
		if got := [2]float64{count(method, "OK"), count(method, "InvalidArgument")}; got != [2]float64{ok, refused} {
			t.Errorf("%s: recorded %v, want %v done and %v refused", method, got, ok, refused)
		}
	}
}
