package client

import (
	"cmp"
	"context"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// GetResult is the result of [Client.MultiGet] for one key. Value is valid if Err is nil.
type GetResult struct {
	Value
	Err error
}

// MultiGet reads keys of any shards, in few requests per node, and returns one result per key, in order. It is not
// atomic: each key is read at its own point in time. Errors are per key, as for [Client.Get].
func (c *Client) MultiGet(ctx context.Context, keys [][]byte, opts ...ReadOption) []GetResult {
	o := newReadOptions(opts)
	results := make([]GetResult, len(keys))
	demand, err := c.demandOf(o)
	if err != nil {
		for i := range results {
			results[i].Err = err
		}
		return results
	}
	m := c.newMultiCall(kind{name: "multi-get", stale: o.stale(), strict: o.strict}, len(keys))
	defer m.release()
	m.demand = demand
	reads := spareReads.take(len(keys))
	defer spareReads.give(reads)
	for i, key := range keys {
		r := &(*reads)[len(m.parts)]
		var ok bool
		if r.near, results[i].Value, ok = c.near.get(ctx, o, key, demand); ok {
			continue
		}
		r.to = &results[i]
		op := r.message.init(key, o.level)
		m.add(&op, nil)
	}
	m.run(ctx)
	for i := range m.parts {
		p, r := &m.parts[i], &(*reads)[i]
		if r.to.Err = p.err; p.err == nil {
			r.to.Value, r.to.Err = c.valueOf(p.route.id, p.result.GetGet())
		}
		if r.to.Err == nil {
			r.near.put(p.key, &r.to.Value)
		}
	}
	return results
}

// SetItem is one key for [Client.MultiSet] to write.
type SetItem struct {
	Key, Value []byte
	// TTL is the key's time to live, rounded up to whole milliseconds; 0 means no expiry.
	TTL time.Duration
	// Lease attaches the key to a lease, as [WithLease] does; nil means none. It cannot be combined with a TTL.
	Lease []byte
}

// MultiSet writes keys of any shards, in few requests per node, and returns one error or nil per item, in order. It
// is not atomic: some items may be written while others fail. Items with the same key are written in no defined
// order. Errors are as for [Client.Set].
func (c *Client) MultiSet(ctx context.Context, items []SetItem) []error {
	m := c.newMultiCall(kind{name: "multi-set", write: true}, len(items))
	defer m.release()
	sets := spareWrites.take(len(items))
	defer spareWrites.give(sets)
	for i, item := range items {
		s := &(*sets)[i]
		op, req := s.message.init(item.Key, item.Value, nil), &s.message.request
		if item.TTL != 0 {
			req.TtlMs, op.err = toMillis(item.TTL)
		}
		if req.Lease = item.Lease; len(item.Lease) > 0 {
			op.err = cmp.Or(op.err, c.needLevel(ctx, leasesLevel, "leases"))
		}
		m.add(&op, &s.header)
	}
	m.run(ctx)
	errs := make([]error, len(items))
	for i := range m.parts {
		errs[i] = m.parts[i].err
	}
	return errs
}

// MultiDelete deletes keys of any shards, in few requests per node, and returns one result and one error or nil per
// key, in order. It is not atomic. Errors are as for [Client.Delete].
func (c *Client) MultiDelete(ctx context.Context, keys [][]byte) ([]DeleteResult, []error) {
	m := c.newMultiCall(kind{name: "multi-delete", write: true}, len(keys))
	defer m.release()
	for _, key := range keys {
		op := Delete(key)
		m.add(&op, new(ostrakapb.Header))
	}
	m.run(ctx)
	results, errs := make([]DeleteResult, len(keys)), make([]error, len(keys))
	for i := range m.parts {
		p := &m.parts[i]
		if errs[i] = p.err; p.err == nil {
			results[i] = c.deleteResultOf(p.route.id, p.result.GetDelete())
		}
	}
	return results, errs
}
