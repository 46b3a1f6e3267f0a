package kvgrpc

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/latency"
	"github.com/ostraka-db/ostraka/store"
)

// The tests here look inside the package. Those of package server call it over gRPC, with interceptors and statuses.

func newService(cfg exec.Config) *Service {
	return New(Config{Executor: exec.New(cfg), Explainer: testExplainer{}, Durations: latency.NewHistogram("d", "help"),
		PipelineError: func(*pb.ErrorDetail) {}, PipelinePanic: func(what string, _ []byte) { panic(what) },
		Spawn: func(f func()) { go f() }})
}

type testExplainer struct{}

func (e testExplainer) Explain(err error) (codes.Code, *pb.ErrorDetail) {
	return codes.Unknown, e.Describe(err)
}

func (testExplainer) Describe(err error) *pb.ErrorDetail {
	d := &pb.ErrorDetail{Message: err.Error()}
	if errors.Is(err, raftfsm.ErrOverloaded) {
		d.Reason = pb.Reason_REASON_OVERLOADED
	}
	return d
}

func getOp(level pb.ReadLevel, key string) *pb.Op {
	return &pb.Op{Op: &pb.Op_Get{Get: &pb.GetRequest{Key: []byte(key), Level: level}}}
}

func setOp(key string, value []byte) *pb.Op {
	return &pb.Op{Op: &pb.Op_Set{Set: &pb.SetRequest{Key: []byte(key), Value: value}}}
}

func heapBytes() int {
	runtime.GC()
	runtime.GC() // empties pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Every field of Op, every kind in the store's table and every kind of read has one row, whose parts belong together.
func TestEveryOperationHasACompleteRow(t *testing.T) {
	fields := new(pb.Op).ProtoReflect().Descriptor().Fields()
	if len(operations) != fields.Len() {
		t.Errorf("%d rows for %d fields of Op", len(operations), fields.Len())
	}
	for i := range fields.Len() {
		field, op := fields.Get(i), new(pb.Op)
		op.ProtoReflect().Mutable(field)
		row := operationOf(op)
		if row == nil || row.read == nil && row.store == nil {
			t.Errorf("%s has no row in operationTable", field.Name())
			continue
		}
		method, path := pb.UnaryMethod(field.Message())
		// Restore is newer than the service, to which no method can be added.
		if row.method != "Restore" && path != "/"+cmp.Or(row.service, "ostraka.v1.KV")+"/"+row.method {
			t.Errorf("%s: %q is not its unary method", field.Name(), row.method)
			continue
		}
		for _, result := range emptyResults(t, row, op) {
			m := result.ProtoReflect()
			got := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
			if got == nil || got.Name() != field.Name() || method != nil && got.Message() != method.Output() {
				t.Errorf("%s is answered with %v", field.Name(), result)
			}
		}
	}
	for _, kind := range store.OpKinds() {
		if byStoreKind[kind] == nil {
			t.Errorf("the store's %v has no row in operationTable", kind)
		}
	}
	if i := slices.Index(byReadKind[:], nil); i >= 0 {
		t.Errorf("read kind %d has no row in operationTable", i)
	}
}

// emptyResults runs an empty request through the adapters of its row.
func emptyResults(t *testing.T, row *operation, op *pb.Op) (results []*pb.OpResult) {
	if row.read != nil {
		if byReadKind[row.read.kind] != row {
			t.Errorf("%s shares its kind of read with another row", row.method)
		}
		results = append(results, row.read.encode(new(exec.ReadResult)))
	}
	if row.store != nil {
		var decoded store.Op
		row.store.decode(&decoded, op) // an empty request may be invalid, but has a kind
		if byStoreKind[decoded.Kind] != row {
			t.Errorf("%s decodes to %v, which is not one of its kinds", row.method, decoded.Kind)
		}
		if row.read == nil && !decoded.Kind.Has(store.Standalone) {
			t.Errorf("%s cannot be run on its own", row.method)
		}
		result := store.Result{Batch: &store.BatchResult{Unmet: -1, Failed: -1}}
		results = append(results, row.store.encode(outcome{result, &decoded, testExplainer{}}))
	}
	return results
}

func TestUnknownOperationsAreErrors(t *testing.T) {
	unknown := new(pb.Op)
	unknown.ProtoReflect().SetUnknown([]byte{15<<3 | 2, 0})
	if _, err := enqueue(nil, unknown, new(envelope)); !errors.Is(err, errUnknownOperation) {
		t.Errorf("alone: %v", err)
	}
	if err := decodeAtomic(new(store.Op), &pb.AtomicRequest{ElseOps: []*pb.Op{unknown}}); !errors.Is(err, errUnknownOperation) {
		t.Errorf("in an atomic batch: %v", err)
	}
	if got := encodeOutcome(outcome{op: &store.Op{Kind: 200}, explainer: testExplainer{}}); got.GetError() == nil {
		t.Errorf("as a result: %v", got)
	}
}
