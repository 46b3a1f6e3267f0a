package client

import (
	"context"
	"fmt"
	"math"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// SetResult is the result of [Client.Set].
type SetResult struct {
	// Version is the key's new version.
	Version uint64
	// Previous is the key's value before the write; nil unless [ReturnPrevious] was given and the key existed.
	Previous *Value
	// State provides a token for reading this write.
	State
}

var setOp = declareWrite("set", (*ostrakapb.OpResult).GetSet, (*ostrakapb.SetResponse).GetVersion, setOutcome)

func setOutcome(r *ostrakapb.SetResponse) (OpResult, error) {
	previous := previousOf(r.GetPrevious())
	if !r.GetDone() {
		return OpResult{Value: previous}, &ConditionError{Version: r.GetVersion(), Previous: previous}
	}
	return OpResult{Value: previous}, nil
}

func previousOf(p *ostrakapb.Previous) *Value {
	if !p.GetFound() {
		return nil
	}
	return &Value{Value: p.GetValue(), Version: p.GetVersion()}
}

// setMessage is a Set on the wire, in one piece of memory.
type setMessage struct {
	op      ostrakapb.Op
	kind    ostrakapb.Op_Set
	request ostrakapb.SetRequest
}

func (m *setMessage) init(key, value []byte, opts []SetOption) Op {
	m.op.Op, m.kind.Set, m.request.Key, m.request.Value = &m.kind, &m.request, key, value
	var err error
	for i := 0; i < len(opts) && err == nil; i++ {
		err = opts[i].set(&m.request)
	}
	return Op{operation: setOp, key: key, value: value, otherBytes: len(m.request.Lease), message: &m.op,
		header: &m.request.Header, returnsValues: m.request.ReturnPrevious, err: err}
}

// Set writes a key within a [Batch]; see [Client.Set].
func Set(key, value []byte, opts ...SetOption) Op { return new(setMessage).init(key, value, opts) }

// Set writes a key. It clears the key's TTL unless [WithTTL], [WithLease] or [KeepTTL] is given.
//
// Errors: [*ConditionError], [ErrUnavailable], [ErrOutcomeUnknown], [ErrLimit], [ErrInvalid]; [ErrLeaseLost] with
// WithLease.
func (c *Client) Set(ctx context.Context, key, value []byte, opts ...SetOption) (SetResult, error) {
	m := spareSets.take()
	defer spareSets.give(m)
	op := m.message.init(key, value, opts)
	if op.err == nil && m.message.request.Lease != nil {
		op.err = c.needLevel(ctx, leasesLevel, "leases")
	}
	result, err := m.call.runWrite(ctx, c, &op)
	if err != nil {
		return SetResult{}, err
	}
	done, err := setOutcome(result.GetSet())
	if err != nil {
		return SetResult{}, err
	}
	version := result.GetSet().GetVersion()
	return SetResult{Version: version, Previous: done.Value, State: c.stateOf(m.call.shard(), version, 0, 0)}, nil
}

// DeleteResult is the result of [Client.Delete].
type DeleteResult struct {
	// Deleted reports whether the key existed.
	Deleted bool
	// Previous is the deleted value; nil unless [ReturnPrevious] was given and the key existed.
	Previous *Value
	// State provides a token for reading this write. The token is empty if there was nothing to delete.
	State
}

var deleteOp = declareWrite("delete", (*ostrakapb.OpResult).GetDelete,
	func(r *ostrakapb.DeleteResponse) uint64 { return max(r.GetVersion(), r.GetDeletedVersion()) }, deleteOutcome)

func deleteOutcome(r *ostrakapb.DeleteResponse) (OpResult, error) {
	result := OpResult{Value: previousOf(r.GetPrevious()), Deleted: r.GetDeleted()}
	if !r.GetConditionMet() {
		return result, &ConditionError{Version: r.GetVersion(), Previous: result.Value}
	}
	return result, nil
}

// Delete removes a key within a [Batch]; see [Client.Delete].
func Delete(key []byte, opts ...DeleteOption) Op {
	req := &ostrakapb.DeleteRequest{Key: key}
	var err error
	for i := 0; i < len(opts) && err == nil; i++ {
		err = opts[i].delete(req)
	}
	return Op{operation: deleteOp, key: key, header: &req.Header, returnsValues: req.ReturnPrevious, err: err,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_Delete{Delete: req}}}
}

// Delete removes a key. A missing key is not an error: the result's Deleted is false.
//
// Errors: [*ConditionError], [ErrUnavailable], [ErrOutcomeUnknown], [ErrLimit], [ErrInvalid].
func (c *Client) Delete(ctx context.Context, key []byte, opts ...DeleteOption) (DeleteResult, error) {
	op, k := Delete(key, opts...), new(keyCall)
	result, err := k.runWrite(ctx, c, &op)
	if err != nil {
		return DeleteResult{}, err
	}
	if op.message.GetDelete().GetCondition() != nil { // without one, a node need not set condition_met
		if _, err := deleteOutcome(result.GetDelete()); err != nil {
			return DeleteResult{}, err
		}
	}
	return c.deleteResultOf(k.shard(), result.GetDelete()), nil
}

func (c *Client) deleteResultOf(id shard.ID, resp *ostrakapb.DeleteResponse) DeleteResult {
	return DeleteResult{Deleted: resp.GetDeleted(), Previous: previousOf(resp.GetPrevious()),
		State: c.stateOf(id, resp.GetDeletedVersion(), 0, 0)}
}

var compareAndSetOp = declareWrite("compare-and-set", (*ostrakapb.OpResult).GetCompareAndSet,
	(*ostrakapb.CompareAndSetResponse).GetVersion, compareAndSetOutcome)

func compareAndSetOutcome(r *ostrakapb.CompareAndSetResponse) (OpResult, error) {
	switch {
	case r.GetSwapped():
		return OpResult{}, nil
	case r.GetFound():
		return OpResult{}, &ConditionError{Version: r.GetVersion()}
	}
	return OpResult{}, &ConditionError{}
}

// CompareAndSet replaces a key's value within a [Batch]; see [Client.CompareAndSet].
func CompareAndSet(key, old, new []byte) Op {
	req := &ostrakapb.CompareAndSetRequest{Key: key, Old: old, New: new}
	return Op{operation: compareAndSetOp, key: key, value: new, otherBytes: len(old), header: &req.Header,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_CompareAndSet{CompareAndSet: req}}}
}

// CompareAndSet sets a key to new if its value equals old, and returns its new version. It keeps the key's TTL. A
// missing key equals nothing, not even an empty value; to create a key, use [Client.Set] with [IfAbsent].
//
// Errors: [*ConditionError], [ErrUnavailable], [ErrOutcomeUnknown], [ErrLimit], [ErrInvalid].
func (c *Client) CompareAndSet(ctx context.Context, key, old, new []byte) (uint64, error) {
	return c.writeForVersion(ctx, CompareAndSet(key, old, new))
}

// IncrementResult is the result of [Client.Increment].
type IncrementResult struct {
	Value   int64
	Version uint64
}

var incrementOp = declareWrite("increment", (*ostrakapb.OpResult).GetIncrement,
	(*ostrakapb.IncrementResponse).GetVersion,
	func(r *ostrakapb.IncrementResponse) (OpResult, error) { return OpResult{Number: r.GetValue()}, nil })

// Increment adds to a counter within a [Batch]; see [Client.Increment].
func Increment(key []byte, delta int64) Op {
	req := &ostrakapb.IncrementRequest{Key: key, Delta: delta}
	return Op{operation: incrementOp, key: key, header: &req.Header,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_Increment{Increment: req}}}
}

// Increment adds delta to a key that holds a decimal int64. A missing key counts as 0. It keeps the key's TTL.
//
// Errors: [ErrNotInteger], [ErrOverflow], [ErrUnavailable], [ErrOutcomeUnknown], [ErrLimit], [ErrInvalid].
func (c *Client) Increment(ctx context.Context, key []byte, delta int64) (IncrementResult, error) {
	result, err := c.write(ctx, Increment(key, delta))
	return IncrementResult{Value: result.GetIncrement().GetValue(), Version: result.GetIncrement().GetVersion()}, err
}

// AppendResult is the result of [Client.Append].
type AppendResult struct {
	// Length is the value's new length in bytes.
	Length  int64
	Version uint64
}

var appendOp = declareWrite("append", (*ostrakapb.OpResult).GetAppend, (*ostrakapb.AppendResponse).GetVersion,
	func(r *ostrakapb.AppendResponse) (OpResult, error) { return OpResult{Number: r.GetLength()}, nil })

// Append appends to a value within a [Batch]; see [Client.Append].
func Append(key, value []byte) Op {
	req := &ostrakapb.AppendRequest{Key: key, Value: value}
	return Op{operation: appendOp, key: key, value: value, header: &req.Header,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_Append{Append: req}}}
}

// Append appends bytes to a key's value. A missing key counts as empty. It keeps the key's TTL.
//
// Errors: [ErrUnavailable], [ErrOutcomeUnknown], [ErrLimit], [ErrInvalid].
func (c *Client) Append(ctx context.Context, key, value []byte) (AppendResult, error) {
	result, err := c.write(ctx, Append(key, value))
	return AppendResult{Length: result.GetAppend().GetLength(), Version: result.GetAppend().GetVersion()}, err
}

var expireOp = declareWrite("expire", (*ostrakapb.OpResult).GetExpire, (*ostrakapb.ExpireResponse).GetVersion,
	mustExist)

// Expire sets a key's time to live within a [Batch]; see [Client.Expire].
func Expire(key []byte, ttl time.Duration) Op {
	millis, err := toMillis(ttl)
	req := &ostrakapb.ExpireRequest{Key: key, TtlMs: millis}
	return Op{operation: expireOp, key: key, header: &req.Header, err: err,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_Expire{Expire: req}}}
}

// Expire sets a key's time to live, and returns its new version.
//
// Errors: [ErrNotFound], [ErrUnavailable], [ErrOutcomeUnknown], [ErrLimit], [ErrInvalid].
func (c *Client) Expire(ctx context.Context, key []byte, ttl time.Duration) (uint64, error) {
	return c.writeForVersion(ctx, Expire(key, ttl))
}

var persistOp = declareWrite("persist", (*ostrakapb.OpResult).GetPersist, (*ostrakapb.PersistResponse).GetVersion,
	mustExist)

// Persist removes a key's TTL within a [Batch]; see [Client.Persist].
func Persist(key []byte) Op {
	req := &ostrakapb.PersistRequest{Key: key}
	return Op{operation: persistOp, key: key, header: &req.Header,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_Persist{Persist: req}}}
}

// Persist removes a key's TTL and returns its new version. Errors: as for [Client.Expire].
func (c *Client) Persist(ctx context.Context, key []byte) (uint64, error) {
	return c.writeForVersion(ctx, Persist(key))
}

var touchOp = declareWrite("touch", (*ostrakapb.OpResult).GetTouch, (*ostrakapb.TouchResponse).GetVersion, mustExist)

// Touch gives a key a new version within a [Batch]; see [Client.Touch].
func Touch(key []byte) Op {
	req := &ostrakapb.TouchRequest{Key: key}
	return Op{operation: touchOp, key: key, header: &req.Header,
		message: &ostrakapb.Op{Op: &ostrakapb.Op_Touch{Touch: req}}}
}

// Touch gives a key a new version and returns it. Value and TTL are unchanged. Errors: as for [Client.Expire].
func (c *Client) Touch(ctx context.Context, key []byte) (uint64, error) {
	return c.writeForVersion(ctx, Touch(key))
}

// mustExist decodes the response of a write that fails on a missing key.
func mustExist[R interface{ GetFound() bool }](r R) (OpResult, error) {
	if !r.GetFound() {
		return OpResult{}, ErrNotFound
	}
	return OpResult{}, nil
}

// writeForVersion runs a write that fails as it would within a batch, and otherwise returns the key's new version.
func (c *Client) writeForVersion(ctx context.Context, op Op) (uint64, error) {
	result, err := c.write(ctx, op)
	if err != nil {
		return 0, err
	}
	if _, err := op.operation.inBatch(result); err != nil {
		return 0, err
	}
	return op.operation.version(result), nil
}

func fromMillis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// ttlMax is the longest whole number of milliseconds that a time.Duration holds.
const ttlMax = math.MaxInt64 / time.Millisecond * time.Millisecond

// toMillis rounds up, so that a key lives at least as long as was asked.
func toMillis(ttl time.Duration) (int64, error) {
	if ttl <= 0 || ttl > ttlMax {
		return 0, &InvalidError{Field: "ttl", Message: fmt.Sprintf("must be positive and at most 292 years, got %s", ttl)}
	}
	ms := ttl.Milliseconds()
	if fromMillis(ms) < ttl {
		ms++
	}
	return ms, nil
}
