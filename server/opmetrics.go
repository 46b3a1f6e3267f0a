package server

import (
	"strings"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/latency"
	"github.com/ostraka-db/ostraka/store"
)

// opDurations are the series under which operations of batches and pipelines are recorded: those of their unary methods.
type opDurations struct {
	all    *latency.Histogram
	byKind [store.OpBatch + 1]*latency.Method
	ttl    *latency.Method
}

func newOpDurations(h *latency.Histogram) *opDurations {
	d := &opDurations{all: h}
	d.ttl = d.named("TTL")
	for kind, name := range map[store.OpKind]string{store.OpGet: "Get", store.OpSet: "Set", store.OpAttach: "Set",
		store.OpDelete: "Delete", store.OpCompareAndSet: "CompareAndSet", store.OpIncrement: "Increment",
		store.OpAppend: "Append", store.OpExpire: "Expire", store.OpPersist: "Persist", store.OpTouch: "Touch",
		store.OpBatch: "Atomic"} {
		d.byKind[kind] = d.named(name)
	}
	return d
}

func (d *opDurations) named(method string) *latency.Method {
	return d.all.Method(ostrakapb.KV_ServiceDesc.ServiceName, method)
}

func (d *opDurations) ofRead(r *keyRead) *latency.Method {
	if r.valueless {
		return d.ttl
	}
	return d.byKind[store.OpGet]
}

// ofOp is for operations that are refused before they are queued.
func (d *opDurations) ofOp(op *ostrakapb.Op) *latency.Method {
	m := op.ProtoReflect()
	field := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
	if field == nil {
		return d.named("Unknown")
	}
	return d.named(strings.TrimSuffix(string(field.Message().Name()), "Request"))
}
