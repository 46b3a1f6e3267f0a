package client

import (
	"context"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Value is a key's value and metadata.
type Value struct {
	Value []byte
	// Version is the shard's write counter at the key's last write. It starts at 1.
	Version uint64
	// TTL is the time to live that was left when the node answered, in whole milliseconds; 0 means no expiry.
	TTL time.Duration
	// State identifies the state of the shard that was read. It is zero for a previous value.
	State
	// leased: the key is attached to a lease.
	leased bool
}

var getOp = declareRead("get", (*ostrakapb.OpResult).GetGet,
	func(op *ostrakapb.Op) readFields {
		r := op.GetGet()
		return readFields{&r.Level, &r.AtLeastVersion, &r.AtLeastIndex, &r.MaxAgeUs}
	},
	func(r *ostrakapb.GetResponse) (OpResult, error) {
		if !r.GetFound() {
			return OpResult{}, nil
		}
		return OpResult{Value: &Value{Value: r.GetValue(), Version: r.GetVersion(), TTL: fromMillis(r.GetTtlMs())}}, nil
	})

// getMessage is a Get on the wire, in one piece of memory.
type getMessage struct {
	op      ostrakapb.Op
	kind    ostrakapb.Op_Get
	request ostrakapb.GetRequest
}

func (m *getMessage) init(key []byte, level ostrakapb.ReadLevel) Op {
	m.op.Op, m.kind.Get, m.request.Key, m.request.Level = &m.kind, &m.request, key, level
	return Op{operation: getOp, key: key, message: &m.op, header: &m.request.Header}
}

// Get reads a key within a [Batch]. A missing key does not fail the batch: the result's Value is nil.
func Get(key []byte) Op {
	return new(getMessage).init(key, ostrakapb.ReadLevel_READ_LEVEL_LINEARIZABLE)
}

// Get reads a key. The read is linearizable unless an option says otherwise.
//
// Errors: [ErrNotFound], with Value.State set; [ErrWrongType], [ErrUnavailable], [ErrLimit], [ErrInvalid]; [ErrTooOld]
// with [OrFail] or [AtLeast].
func (c *Client) Get(ctx context.Context, key []byte, opts ...ReadOption) (Value, error) {
	o := newReadOptions(opts)
	demand, err := c.demandOf(o)
	if err != nil {
		return Value{}, err
	}
	near, v, ok := c.near.get(ctx, o, key, demand)
	if ok {
		return v, nil
	}
	m := spareGets.take()
	defer spareGets.give(m)
	op := m.message.init(key, o.level)
	result, err := m.call.runRead(ctx, c, &op, o, demand)
	if err != nil {
		return Value{}, err
	}
	v, err = c.valueOf(m.call.shard(), result.GetGet())
	if err == nil {
		near.put(key, &v)
	}
	return v, err
}

func (c *Client) valueOf(id shard.ID, resp *ostrakapb.GetResponse) (Value, error) {
	state := c.stateOf(id, max(resp.GetSeenVersion(), resp.GetVersion()), resp.GetSeenIndex(), resp.GetAgeUs())
	if !resp.GetFound() {
		return Value{State: state}, ErrNotFound
	}
	return Value{Value: resp.GetValue(), Version: resp.GetVersion(), TTL: fromMillis(resp.GetTtlMs()), State: state,
		leased: resp.GetLeased()}, nil
}

// KeyInfo is a key's metadata, as returned by [Client.TTL].
type KeyInfo struct {
	// TTL is the remaining time to live; 0 means no expiry.
	TTL     time.Duration
	Version uint64
	// Size is the length of the value in bytes; 0 for a collection.
	Size int64
	// Type and Length are as in [Item].
	Type   string
	Length int64
	State
}

var ttlOp = declareRead("ttl", (*ostrakapb.OpResult).GetTtl,
	func(op *ostrakapb.Op) readFields {
		r := op.GetTtl()
		return readFields{&r.Level, &r.AtLeastVersion, &r.AtLeastIndex, &r.MaxAgeUs}
	}, nil)

// TTL reads a key's remaining time to live, version and size, without its value. Errors: as for [Client.Get].
func (c *Client) TTL(ctx context.Context, key []byte, opts ...ReadOption) (KeyInfo, error) {
	o := newReadOptions(opts)
	demand, err := c.demandOf(o)
	if err != nil {
		return KeyInfo{}, err
	}
	req, k := &ostrakapb.TTLRequest{Key: key, Level: o.level}, new(keyCall)
	op := Op{operation: ttlOp, key: key, header: &req.Header, message: &ostrakapb.Op{Op: &ostrakapb.Op_Ttl{Ttl: req}}}
	result, err := k.runRead(ctx, c, &op, o, demand)
	if err != nil {
		return KeyInfo{}, err
	}
	resp := result.GetTtl()
	state := c.stateOf(k.shard(), resp.GetSeenVersion(), resp.GetSeenIndex(), resp.GetAgeUs())
	if !resp.GetFound() {
		return KeyInfo{State: state}, ErrNotFound
	}
	return KeyInfo{TTL: fromMillis(resp.GetTtlMs()), Version: resp.GetVersion(), Size: resp.GetValueSize(),
		Type: resp.GetType(), Length: resp.GetLength(), State: state}, nil
}
