package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// errCrossSlot: the keys of an atomic batch are of several slots. It comes as a *crossSlotError.
var errCrossSlot = errors.New("the keys of an atomic batch must be of one slot: a hash tag, as in {a}b, puts them together")

// crossSlotError names two of the keys. It is errCrossSlot.
type crossSlotError struct{ first, other []byte }

func (e *crossSlotError) Error() string {
	return fmt.Sprintf("%v: %.80q is of slot %d, %.80q of slot %d", errCrossSlot, e.first, shard.SlotOf(e.first), e.other, shard.SlotOf(e.other))
}

func (e *crossSlotError) Is(target error) bool { return target == errCrossSlot }

// errBatchesLevel: as errSessionsLevel.
var errBatchesLevel = errors.New("the cluster's format level, as this node knows it, does not allow atomic batches")

// atomicKeyBytesMax bounds a key in an error: it travels in a header.
const atomicKeyBytesMax = 1 << 10

func (e *crossSlotError) keys() [][]byte {
	return [][]byte{bytes.Clone(e.first[:min(len(e.first), atomicKeyBytesMax)]), bytes.Clone(e.other[:min(len(e.other), atomicKeyBytesMax)])}
}

// Atomic implements ostrakapb.KVServer.
func (s *kvService) Atomic(ctx context.Context, r *ostrakapb.AtomicRequest) (*ostrakapb.AtomicResponse, error) {
	return write(ctx, s, r, atomicOp, atomicResponse)
}

func atomicOp(op *store.Op, r *ostrakapb.AtomicRequest) error {
	if n := len(r.GetCompare()) + len(r.GetThenOps()) + len(r.GetElseOps()); n > store.BatchOpsMax {
		return &limitError{limit: limitBatchOps, max: store.BatchOpsMax, got: n}
	}
	b := new(store.Batch)
	for i, c := range r.GetCompare() {
		compared, err := comparison(c)
		if err != nil {
			return within("compare", i, err)
		}
		b.If = append(b.If, compared)
	}
	var err error
	if b.Then, err = atomicOps("then_ops", r.GetThenOps()); err != nil {
		return err
	}
	if b.Else, err = atomicOps("else_ops", r.GetElseOps()); err != nil {
		return err
	}
	if len(b.Then)+len(b.Else) == 0 {
		return reqerr.Field("then_ops", "there is nothing to do")
	}
	if first, other, crosses := raftfsm.CrossSlot(b); crosses {
		return &crossSlotError{first, other}
	}
	op.Kind, op.Key, op.Batch = store.OpBatch, b.FirstKey(), b
	return nil
}

// within places an error in one of a batch's lists.
func within(list string, i int, err error) error { return fmt.Errorf("%s[%d]: %w", list, i, err) }

func comparison(c *ostrakapb.Comparison) (store.Comparison, error) {
	compared := store.Comparison{Key: c.GetKey()}
	switch e := c.GetExpected().(type) {
	case *ostrakapb.Comparison_Exists:
		compared.Condition = store.CondAbsent
		if e.Exists {
			compared.Condition = store.CondExists
		}
	case *ostrakapb.Comparison_Version:
		compared.Condition, compared.Version = store.CondVersion, store.Version(e.Version)
	case *ostrakapb.Comparison_Value:
		compared.Condition, compared.Value = store.CondValue, e.Value
	default:
		return compared, reqerr.Field("expected", "is missing, or of a kind this node does not know")
	}
	return compared, nil
}

func atomicOps(list string, asked []*ostrakapb.Op) ([]store.Op, error) {
	ops := make([]store.Op, len(asked))
	for i, one := range asked {
		if err := oneOfBatch(&ops[i], one); err != nil {
			return nil, within(list, i, err)
		}
	}
	return ops, nil
}

func oneOfBatch(op *store.Op, asked *ostrakapb.Op) error {
	switch o := asked.GetOp().(type) {
	case *ostrakapb.Op_Get:
		op.Kind, op.Key = store.OpGet, o.Get.GetKey()
		return nil
	case *ostrakapb.Op_Ttl:
		return reqerr.Field("ttl", "not offered in an atomic batch: get tells it")
	case *ostrakapb.Op_Atomic:
		return reqerr.Field("atomic", "a batch can't hold another")
	}
	_, err := mutationOf(asked, op)
	return err
}

// checkBatch is check for an atomic batch.
func (s *kvService) checkBatch(b *store.Batch) error {
	limits := s.node.Limits()
	if s.node.FormatLevel() < raftfsm.BatchesLevel {
		return errBatchesLevel
	}
	if n, most := b.Len(), limits.BatchOpsMax; n > most {
		return &limitError{limit: limitBatchOps, max: most, got: n}
	}
	if n, most := b.Bytes(), min(limits.BatchBytesMax, entryValuesMax); n > most {
		return &limitError{limit: limitBatchBytes, max: most, got: n}
	}
	b.ResultBytesMax = limits.BatchBytesMax
	sizes := limits.store()
	for i := range b.If {
		if err := errors.Join(sizes.CheckKey(b.If[i].Key), sizes.CheckValue(b.If[i].Value)); err != nil {
			return within("compare", i, err)
		}
	}
	for _, part := range []struct {
		list string
		ops  []store.Op
	}{{"then_ops", b.Then}, {"else_ops", b.Else}} {
		for i := range part.ops {
			part.ops[i].ValueBytesMax = limits.ValueBytesMax
			if err := checkSizes(&part.ops[i], sizes); err != nil {
				return within(part.list, i, err)
			}
		}
	}
	return nil
}

// admitAppends refuses a batch that appends to more than limitAppended, by what its leader holds now: what is on its way to the log already changes
// that by no more than the log's queue carries. When the entry is applied it would be too late, since replicas of older builds know no such limit.
func (s *kvService) admitAppends(r replica, b *store.Batch) error {
	if r.Leader() != s.node.NodeID() {
		return nil // it is refused for that
	}
	var held reader
	counted, sum := make(map[string]bool), 0
	for _, ops := range [][]store.Op{b.Then, b.Else} {
		for i := range ops {
			key := ops[i].Key
			if ops[i].Kind != store.OpAppend || counted[string(key)] {
				continue
			}
			var err error
			if held == nil {
				held, err = r.open(context.Background(), raftfsm.Demand{Level: raftfsm.Stale}) // it waits for nothing
			}
			if err != nil {
				return err
			}
			m, _, err := held.Peek(key)
			if err != nil {
				return err
			}
			counted[string(key)] = true
			if sum += m.ValueBytes; sum > entryValuesMax {
				return &limitError{limit: limitAppended, max: entryValuesMax, got: sum}
			}
		}
	}
	return nil
}

func atomicResponse(op *store.Op, r store.Result) *ostrakapb.AtomicResponse {
	did, ops := r.Batch, op.Batch.Then
	answer := &ostrakapb.AtomicResponse{Met: did.Unmet < 0, Done: r.Status == store.StatusOK, Version: uint64(r.Version)}
	if !answer.Met {
		answer.Unmet, ops = uint32(did.Unmet), op.Batch.Else
	}
	if did.Failed >= 0 {
		answer.Failed, ops = uint32(did.Failed), ops[did.Failed:did.Failed+1]
	}
	for i, result := range did.Results {
		answer.Results = append(answer.Results, resultInBatch(op.Batch, &ops[i], result))
	}
	return answer
}

func resultInBatch(b *store.Batch, op *store.Op, r store.Result) *ostrakapb.OpResult {
	err := refusal(op, r)
	if r.Status == store.StatusAnswerFull {
		err = &limitError{limit: limitBatchBytes, max: b.ResultBytesMax}
	}
	switch {
	case err != nil:
		return &ostrakapb.OpResult{Result: &ostrakapb.OpResult_Error{Error: describeError(err)}}
	case op.Kind == store.OpGet:
		return &ostrakapb.OpResult{Result: &ostrakapb.OpResult_Get{Get: &ostrakapb.GetResponse{
			Found: r.Existed, Value: r.Previous, Version: uint64(r.Version), TtlMs: r.Number}}}
	}
	return resultOf(op, r)
}
