package client

import (
	"context"
	"fmt"
	"slices"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Batch is what Atomic does: if all comparisons hold, or there are none, the operations of Then, else those of Else.
//
// All keys must share a slot. A hash tag puts them together: of "{order-7}:total" and "{order-7}:items", only "order-7" is
// hashed. At most 1024 operations and comparisons, and 16 MiB of keys and values, unless the cluster is configured otherwise. The values that are appended
// to may come to 64 MiB.
type Batch struct {
	If         []Comparison
	Then, Else []Op
}

// Comparison holds a key against what is expected of it, as it is before the batch.
type Comparison struct{ message *ostrakapb.Comparison }

// Exists holds if there is such a key.
func Exists(key []byte) Comparison {
	return Comparison{&ostrakapb.Comparison{Key: key, Expected: &ostrakapb.Comparison_Exists{Exists: true}}}
}

// Absent holds if there is no such key.
func Absent(key []byte) Comparison {
	return Comparison{&ostrakapb.Comparison{Key: key, Expected: new(ostrakapb.Comparison_Exists)}}
}

// VersionIs holds if the key has this version, which an earlier answer told; 0: if there is no such key.
func VersionIs(key []byte, version uint64) Comparison {
	return Comparison{&ostrakapb.Comparison{Key: key, Expected: &ostrakapb.Comparison_Version{Version: version}}}
}

// ValueIs holds if the key exists and has this value.
func ValueIs(key, value []byte) Comparison {
	return Comparison{&ostrakapb.Comparison{Key: key, Expected: &ostrakapb.Comparison_Value{Value: value}}}
}

// BatchResult is what a batch that was done came to.
type BatchResult struct {
	// Met: all comparisons held, and Then was done. False: Else was.
	Met bool
	// Version of every key that the batch has written; 0: it wrote none.
	Version uint64
	// Results has one for each operation that was done, in order.
	Results []OpResult
	// State has a Token of what was written; an empty one where nothing was.
	State
}

// OpResult is what one operation of a batch came to.
type OpResult struct {
	// Value is, of Get, the key's state; nil: it does not exist. With ReturnPrevious, its state before the operation.
	Value *Value
	// Number is the new value of an Increment, and the length of an Append's in bytes.
	Number int64
	// Deleted: the key of a Delete existed, and is gone.
	Deleted bool
}

// BatchError says which part of a batch kept all of it from being done. errors.Is and errors.As find the reason behind it, which is
// what the operation would have failed with by itself: ErrConditionNotMet, also of a comparison where there is no Else,
// ErrNotInteger, ErrOverflow, ErrNotFound, ErrLimit.
type BatchError struct {
	// Part is "if", "then" or "else", Index the place in it, from 0, and Key the key there.
	Part  string
	Index int
	Key   []byte
	Err   error
}

func (e *BatchError) Error() string {
	return fmt.Sprintf("%s[%d], key %.80q: %v", e.Part, e.Index, e.Key, e.Err)
}
func (e *BatchError) Unwrap() error { return e.Err }

var atomicOp = declareWrite("atomic", (*ostrakapb.OpResult).GetAtomic, (*ostrakapb.AtomicResponse).GetVersion, nil)

// Atomic does several operations on keys of one slot together, or none of them. Nobody sees anything between, and each operation sees what
// those before it have done. It is done once, however often the client has to send it, as every write is.
//
// Errors: a *BatchError where a comparison does not hold and there is no Else, or an operation can't be done; a *CrossSlotError
// (ErrCrossSlot); ErrUnsupported as long as the cluster's format level is below 3; ErrUnavailable, ErrLimit, ErrInvalid. Nothing was
// written then. ErrOutcomeUnknown.
func (c *Client) Atomic(ctx context.Context, b Batch) (BatchResult, error) {
	req, size, err := c.atomicRequest(b)
	if err == nil {
		err = c.needLevel(ctx, batchesLevel, "batches")
	}
	if err != nil {
		return BatchResult{}, fmt.Errorf("atomic: %w", err)
	}
	k := new(keyCall)
	result, err := k.run(ctx, c, &Op{operation: atomicOp, key: b.key(), otherBytes: size, header: &req.Header,
		returnsValues: b.returnsValues(), message: &ostrakapb.Op{Op: &ostrakapb.Op_Atomic{Atomic: req}}})
	if err != nil {
		return BatchResult{}, err
	}
	resp := result.GetAtomic()
	ops, _ := b.branch(resp.GetMet())
	for _, op := range ops {
		if resp.GetDone() && op.operation.write {
			c.near.wrote(k.shard(), op.key, atomicOp.version(result))
		}
	}
	done, err := b.result(resp)
	if err == nil {
		done.State = c.stateOf(k.shard(), done.Version, 0, 0)
	}
	return done, err
}

// branch returns the operations that run if the comparisons are met or not, and their name in a BatchError.
func (b *Batch) branch(met bool) ([]Op, string) {
	if met {
		return b.Then, "then"
	}
	return b.Else, "else"
}

// key is the first, whose slot is that of all.
func (b *Batch) key() []byte {
	switch {
	case len(b.If) > 0:
		return b.If[0].message.GetKey()
	case len(b.Then) > 0:
		return b.Then[0].key
	case len(b.Else) > 0:
		return b.Else[0].key
	}
	return nil
}

func (b *Batch) returnsValues() bool {
	returns := func(op Op) bool { return op.returnsValues || !op.operation.write }
	return slices.ContainsFunc(b.Then, returns) || slices.ContainsFunc(b.Else, returns)
}

// atomicRequest checks a batch and returns it with the bytes that it takes, about.
func (c *Client) atomicRequest(b Batch) (*ostrakapb.AtomicRequest, int, error) {
	req, size := &ostrakapb.AtomicRequest{Header: new(ostrakapb.Header)}, 0
	first := b.key()
	check := func(part string, i int, key []byte, bytes int, err error) error {
		if size += bytes + opOverheadBytes; err == nil {
			err = c.checkSizes(key, nil)
		}
		if err == nil && shard.SlotOf(key) != shard.SlotOf(first) {
			return &CrossSlotError{Keys: [2][]byte{first, key}}
		}
		if err != nil {
			return &BatchError{Part: part, Index: i, Key: key, Err: err}
		}
		return nil
	}
	for i, one := range b.If {
		if err := check("if", i, one.message.GetKey(), len(one.message.GetKey())+len(one.message.GetValue()), nil); err != nil {
			return nil, 0, err
		}
		req.Compare = append(req.Compare, one.message)
	}
	for _, part := range []struct {
		name string
		ops  []Op
		to   *[]*ostrakapb.Op
	}{{"then", b.Then, &req.ThenOps}, {"else", b.Else, &req.ElseOps}} {
		for i, op := range part.ops {
			if err := check(part.name, i, op.key, op.bytes(), op.err); err != nil {
				return nil, 0, err
			}
			*part.to = append(*part.to, op.message)
		}
	}
	if len(req.ThenOps)+len(req.ElseOps) == 0 {
		return nil, 0, &InvalidError{Field: "then", Message: "there is nothing to do"}
	}
	return req, size, nil
}

func (b *Batch) result(resp *ostrakapb.AtomicResponse) (BatchResult, error) {
	ops, part := b.branch(resp.GetMet())
	results := resp.GetResults()
	switch unmet, failed := int(resp.GetUnmet()), int(resp.GetFailed()); {
	case resp.GetDone() && len(results) == len(ops):
	case !resp.GetDone() && len(results) == 1 && failed < len(ops):
		return BatchResult{}, &BatchError{Part: part, Index: failed, Key: ops[failed].key, Err: ops[failed].cause(results[0])}
	case !resp.GetDone() && !resp.GetMet() && unmet < len(b.If):
		return BatchResult{}, &BatchError{Part: "if", Index: unmet, Key: b.If[unmet].message.GetKey(), Err: ErrConditionNotMet}
	default:
		return BatchResult{}, fmt.Errorf("atomic: %w: the node answered %d operations with %d results",
			ErrOutcomeUnknown, len(ops), len(results))
	}
	done := BatchResult{Met: resp.GetMet(), Version: resp.GetVersion(), Results: make([]OpResult, len(ops))}
	for i, result := range results {
		if !ops[i].operation.answeredBy(result) {
			return BatchResult{}, fmt.Errorf("atomic: %s[%d]: %w", part, i, atomicOp.wrongResult(result))
		}
		done.Results[i], _ = ops[i].operation.inBatch(result)
	}
	return done, nil
}

// cause returns why a batch failed at op.
func (op *Op) cause(result *ostrakapb.OpResult) error {
	if detail := result.GetError(); detail != nil {
		return understandDetail(detail, true).err
	}
	if !op.operation.answeredBy(result) {
		return op.operation.wrongResult(result)
	}
	_, err := op.operation.inBatch(result)
	return err
}
