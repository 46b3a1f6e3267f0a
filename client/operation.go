package client

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// operation declares one kind of ostrakapb.Op. Retries, batches and the near cache read the declaration and know no
// kind by name, so an operation is added in one place: its declaration, its [Op] constructor and its method stand
// together in read.go, write.go or commands.go. TestEveryOperationIsDeclared compares them with the proto file.
type operation struct {
	name  string
	write bool
	// answeredBy reports whether a result is of this kind.
	answeredBy func(*ostrakapb.OpResult) bool
	// inBatch decodes a result within an atomic batch. Its error counts only if the batch failed at this operation.
	// nil: the operation has no Op constructor.
	inBatch func(*ostrakapb.OpResult) (OpResult, error)

	// version, of a write, is that of the key afterwards, or of its deletion; 0: the result does not say.
	version func(*ostrakapb.OpResult) uint64

	// readFields and shown, of a read, are what its request demands of a replica and what its result shows.
	readFields func(*ostrakapb.Op) readFields
	shown      func(*ostrakapb.OpResult) shownState
}

// operations are all that are declared.
var operations []*operation

func declare[R any](name string, response func(*ostrakapb.OpResult) *R, inBatch func(*R) (OpResult, error)) *operation {
	op := &operation{name: name, answeredBy: func(r *ostrakapb.OpResult) bool { return response(r) != nil }}
	if inBatch != nil {
		op.inBatch = func(r *ostrakapb.OpResult) (OpResult, error) { return inBatch(response(r)) }
	}
	operations = append(operations, op)
	return op
}

func declareWrite[R any](name string, response func(*ostrakapb.OpResult) *R, version func(*R) uint64,
	inBatch func(*R) (OpResult, error)) *operation {
	op := declare(name, response, inBatch)
	op.write, op.version = true, func(r *ostrakapb.OpResult) uint64 { return version(response(r)) }
	return op
}

func declareRead[R any, P interface {
	*R
	shownState
}](name string, response func(*ostrakapb.OpResult) *R, fields func(*ostrakapb.Op) readFields,
	inBatch func(*R) (OpResult, error)) *operation {
	op := declare(name, response, inBatch)
	op.readFields, op.shown = fields, func(r *ostrakapb.OpResult) shownState { return P(response(r)) }
	return op
}

// wrongResult is the error for a result of another kind, or of one that this build does not know.
func (op *operation) wrongResult(result *ostrakapb.OpResult) error {
	cause := ErrUnsupported
	if op.write {
		cause = ErrOutcomeUnknown
	}
	return fmt.Errorf("%w: the node answered %s with a result of type %T", cause, op.name, result.GetResult())
}

// Op is one operation of a [Batch]. Each constructor does what the [Client] method of the same name does.
type Op struct {
	operation *operation
	key       []byte
	// value is subject to the limit on values. otherBytes is whatever else is sent of keys and values.
	value      []byte
	otherBytes int
	message    *ostrakapb.Op
	// header points to the header field of the request in message, which stays nil in a batch.
	header **ostrakapb.Header
	// setHeader takes its place where the request's type is not known.
	setHeader func(*ostrakapb.Header)
	// returnsValues: it is a write whose result has values.
	returnsValues bool
	// err is that of an invalid argument or option.
	err error
}

func (op *Op) bytes() int { return len(op.key) + len(op.value) + op.otherBytes }

// payload turns the Op into a request of its own, with header h.
func (op *Op) payload(h *ostrakapb.Header) keyPayload {
	if op.setHeader != nil {
		op.setHeader(h)
	} else {
		*op.header = h
	}
	return keyPayload{op: op.operation, key: op.key, slot: shard.SlotOf(op.key), message: op.message, header: h,
		headerField: op.header, bytes: op.bytes()}
}

// invokeUnary runs an operation by the unary method that takes its request. Large operations go this way, and all to a
// node without the Pipeline stream. The method and the result's field are found by their message types.
func invokeUnary(ctx context.Context, conn grpc.ClientConnInterface, op *ostrakapb.Op) (*ostrakapb.OpResult, error) {
	message, result := op.ProtoReflect(), new(ostrakapb.OpResult)
	requestField := message.WhichOneof(message.Descriptor().Oneofs().ByName("op"))
	if requestField == nil {
		return nil, status.Error(codes.Unimplemented, "the operation is of no known kind")
	}
	method, path := ostrakapb.UnaryMethod(requestField.Message())
	resultField := result.ProtoReflect().Descriptor().Fields().ByName(requestField.Name())
	if method == nil || resultField == nil || resultField.Message() != method.Output() {
		return nil, status.Errorf(codes.Unimplemented, "operation %s has no unary method", requestField.Name())
	}
	request := message.Get(requestField).Message().Interface()
	response := result.ProtoReflect().Mutable(resultField).Message().Interface()
	return result, conn.Invoke(ctx, path, request, response)
}
