package exec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// ReadKind says what a Read returns.
type ReadKind uint8

const (
	ReadValue ReadKind = iota // a key's value and metadata
	ReadMeta                  // its metadata alone
	ReadQuery                 // the replies to a program
	// ReadKinds is the number of kinds.
	ReadKinds
)

// Read is a read of one key, or a query that the key routes.
type Read struct {
	Kind ReadKind
	// coversShard is set for a query about all keys of its shard, which must see exactly the slots of the map.
	coversShard bool
	// ReplyBytesMax lowers the limit of a ReadQuery, unless it is 0.
	ReplyBytesMax uint32
	Key           []byte
	// Program is the encoded redis.Program of a ReadQuery, and rights are its caller's; see checkProgram.
	Program []byte
	rights  []byte
	// Number and Deadline are for the front end that queues the read in a Dispatcher.
	Number   uint64
	Deadline time.Time
	// demand is set if the read asks for more than its level.
	demand *raftfsm.Demand
}

// ReadResult is what a Read found.
type ReadResult struct {
	Found  bool
	Leased bool
	// Value holds the replies of a ReadQuery.
	Value      []byte
	ValueBytes int
	// Collection is set by a ReadMeta of one.
	Collection Collection
	Version    store.Version
	TTL        time.Duration // 0 if the key does not expire
	// State is zero where a ReadValue that is not stale found its key: Version says as much, for less.
	State State
}

// State identifies the state of a shard that a read saw.
type State struct {
	Seen raftfsm.Seen
	// Age is set for a stale read: it saw every write acknowledged longer ago than this. 0 if unknown.
	Age time.Duration
}

// Read carries out one read, and waits for other nodes if its demand requires that.
func (c *Call) Read(ctx context.Context, route Route, r Read, d raftfsm.Demand) (result ReadResult, err error) {
	to, err := c.prepareRead(route, &r, d)
	if err != nil {
		return result, err
	}
	view, err := to.open(ctx, d)
	if err != nil {
		return result, err
	}
	err = view.Read(&r, nil, &result)
	return result, err
}

func (c *Call) prepareRead(route Route, r *Read, d raftfsm.Demand) (target, error) {
	if r.Kind >= ReadKinds {
		return target{}, fmt.Errorf("%w: read kind %d", reqerr.ErrUnsupported, r.Kind)
	}
	if d != (raftfsm.Demand{Level: d.Level}) {
		r.demand = new(d)
	}
	q := request{route: route, stale: d.Level == raftfsm.Stale, access: Access{Key: r.Key},
		query: r.Kind == ReadQuery, program: r.Program}
	to, err := c.prepare(&q)
	r.rights, r.coversShard = q.rights, q.coversShard
	return to, err
}

// View is a shard's store, opened for reads at one level. It is for one goroutine at a time.
type View struct {
	shard  shard.ID
	reader Reader
	limits *Limits
	// slotsVersion is the shard's in the node's map.
	slotsVersion uint64
	stale        bool
	age          time.Duration
}

// open waits until the store may be read at the level of d. Each read must still check its own demand.
func (t target) open(ctx context.Context, d raftfsm.Demand) (View, error) {
	reader, err := t.replica.Open(ctx, d)
	if err != nil {
		return View{}, readError(t.shard, err)
	}
	v := View{shard: t.shard, reader: reader, limits: t.limits, slotsVersion: t.slotsVersion,
		stale: d.Level == raftfsm.Stale}
	if age, known := reader.Age(); known {
		v.age = max(age, 1)
	}
	return v, nil
}

// readError never reports an unknown outcome. A read may log that a key has expired, but its caller asked for no change
// and can always retry.
func readError(id shard.ID, err error) error {
	if errors.Is(err, raftfsm.ErrOutcomeUnknown) {
		err = fmt.Errorf("%w: %v", raftfsm.ErrNotConfirmed, err)
	}
	return reqerr.AtShard(id, err)
}

// Read reads a key into result. The value is appended to dst; result.Value keeps dst's memory for reuse even if the key
// is missing.
func (v *View) Read(r *Read, dst []byte, result *ReadResult) error {
	var meta store.Meta
	var err error
	*result = ReadResult{Value: dst}
	if r.demand != nil {
		err = v.meets(r)
	}
	switch {
	case err != nil:
	case r.Kind == ReadMeta:
		meta, result.Found, err = v.reader.Peek(r.Key)
	case r.Kind == ReadQuery:
		result.Value, err = v.query(r, dst)
	default:
		result.Value, meta, result.Found, err = v.reader.Get(r.Key, dst)
		if err == nil && meta.Paged != nil {
			result.Value, err = v.appendString(dst, meta.Paged)
		}
	}
	if err != nil {
		return readError(v.shard, err)
	}
	if result.Found {
		result.Version, result.TTL = meta.Version, v.reader.TTL(meta)
		result.Leased, result.Collection = meta.Lease != "", v.limits.collectionOf(&meta)
		result.ValueBytes = meta.StringBytes()
	}
	if !result.Found || v.stale || r.Kind == ReadMeta {
		result.State = v.state(meta.Version)
	}
	return nil
}

func (v *View) appendString(dst []byte, p *store.PagedString) ([]byte, error) {
	if err := reqerr.CheckLimit(store.LimitValueBytes, p.Length, v.limits.Sizes.ValueBytesMax); err != nil {
		return dst, fmt.Errorf("%w; read the string in parts, with GETRANGE", err)
	}
	return v.reader.AppendString(dst, p)
}

func (v *View) query(r *Read, dst []byte) ([]byte, error) {
	limit := int(min(cmp.Or(r.ReplyBytesMax, replyBytesMax), replyBytesMax))
	replies, err := v.reader.Query(r.Key, r.Program, r.rights, v.limits.Sizes.ValueBytesMax, limit, dst)
	if err == nil && r.coversShard {
		err = v.reader.CheckSlots(v.slotsVersion)
	}
	return replies, err
}

// Collection is what the native protocol shows of a collection, or of a paged string above the value limit. It is zero
// for a key with a value.
type Collection struct {
	Type   string
	Length int64
}

func (l *Limits) collectionOf(m *store.Meta) Collection {
	if !m.Typed || m.Paged != nil && m.Paged.Length <= l.Sizes.ValueBytesMax {
		return Collection{}
	}
	return Collection{Type: m.Type.String(), Length: m.Length}
}

// meets checks a read's demand. If the slot is not served here, that is the better answer: the demand may be meant for
// the slot's new owner.
func (v *View) meets(r *Read) error {
	err := v.reader.Meets(r.demand)
	if err != nil && !v.stale {
		if _, _, moved := v.reader.Peek(r.Key); errors.Is(moved, shard.ErrStaleEpoch) {
			return moved
		}
	}
	return err
}

func (v *View) state(latest store.Version) State {
	return State{Seen: v.reader.Seen(latest), Age: v.age}
}

// Prefetch is called before each read of a group, in order. Every so often it prefetches the keys of the next reads.
func (v *View) Prefetch(reads []Read, i int) {
	next := reads[i:]
	if i%store.WarmMax != 0 || len(next) < 2 {
		return
	}
	keys := make([][]byte, min(len(next), store.WarmMax))
	for i := range keys {
		keys[i] = next[i].Key
	}
	v.reader.Warm(keys)
}

// OnWait sets a function that Read calls before it waits for the log or for other nodes.
func (v *View) OnWait(f func()) { v.reader.OnWait(f) }
