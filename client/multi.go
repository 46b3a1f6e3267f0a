package client

import (
	"cmp"
	"context"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// GetResult is one key's part of a MultiGet. Err is as from Get; Value is valid where it is nil.
type GetResult struct {
	Value
	Err error
}

// MultiGet reads keys of any shards, with few requests to each node, and returns a result for each key in
// order. It is not atomic: each key is read at its own moment. Errors are per key, as from Get.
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
	m := c.newMulti(kind{name: "multi-get", stale: o.stale(), strict: o.strict}, len(keys))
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
		r.op.Op, r.kind.Get, r.get.Key, r.get.Level, r.to = &r.kind, &r.get, key, o.level, &results[i]
		m.add(key, nil, nil, &r.op)
	}
	m.run(ctx)
	for i := range m.parts {
		p, r := &m.parts[i], &(*reads)[i]
		if r.to.Err = p.err; p.err == nil {
			r.to.Value, r.to.Err = c.valueOf(p.route.id, p.result.GetGet())
		}
		if r.to.Err == nil {
			r.near.put(r.get.Key, &r.to.Value)
		}
	}
	return results
}

// SetItem is one key to be written by MultiSet.
type SetItem struct {
	Key, Value []byte
	// TTL is the key's life from now; 0: no expiry.
	TTL time.Duration
	// Lease attaches the key to another, as WithLease does; nil: none. It contradicts a TTL.
	Lease []byte
}

// MultiSet writes keys of any shards, with few requests to each node, and returns an error, or nil, for each
// item in order. It is not atomic: each item is a Set of its own, and some may be done where others fail. Two
// items of one key are written in an order that is not defined. Errors are as from Set.
func (c *Client) MultiSet(ctx context.Context, items []SetItem) []error {
	m := c.newMulti(kind{name: "multi-set", write: true}, len(items))
	defer m.release()
	sets := spareWrites.take(len(items))
	defer spareWrites.give(sets)
	for i, item := range items {
		s := &(*sets)[i]
		s.op.Op, s.kind.Set, s.set.Key, s.set.Value, s.set.Header = &s.kind, &s.set, item.Key, item.Value, &s.header
		var err error
		if item.TTL != 0 {
			s.set.TtlMs, err = toMillis(item.TTL)
		}
		if s.set.Lease = item.Lease; len(item.Lease) > 0 {
			err = cmp.Or(err, c.needLevel(ctx, leasesLevel, "leases"))
		}
		m.add(item.Key, item.Value, err, &s.op).header = &s.header
	}
	m.run(ctx)
	errs := make([]error, len(items))
	for i := range m.parts {
		errs[i] = m.parts[i].err
	}
	return errs
}

// MultiDelete deletes keys of any shards, with few requests to each node, and returns for each key in order
// what became of it, and an error or nil. It is not atomic. Errors are as from Delete.
func (c *Client) MultiDelete(ctx context.Context, keys [][]byte) ([]DeleteResult, []error) {
	m := c.newMulti(kind{name: "multi-delete", write: true}, len(keys))
	defer m.release()
	for _, key := range keys {
		req := &ostrakapb.DeleteRequest{Key: key, Header: new(ostrakapb.Header)}
		m.add(key, nil, nil, &ostrakapb.Op{Op: &ostrakapb.Op_Delete{Delete: req}}).header = req.Header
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
