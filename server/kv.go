package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/metadata"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/latency"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Why a node takes no call on keys at all.
var (
	// errDamaged: that may take long, where the shard can't do without the replica.
	errDamaged = errors.New("the replica on this node is damaged, and is to be replaced")
)

// kvService answers for the keys of the shards that have a replica here. A call passes
//
//	check (sizes, fields) ─► admit (deadline, node) ─► route (slot → shard → replica) ─► replica
//
// and up to the last step nothing has been done, so every refusal before it is "not done". Which error
// becomes which status is status.go's.
type kvService struct {
	ostrakapb.UnimplementedKVServer
	node     nodeView
	replicas replicaSet
	explain  explainer
	// stopping is closed when the node is about to stop: streams tell their clients.
	stopping chan struct{}
	// panicked hears of a call of a stream that panicked, count of one that failed; gate does that for the others.
	panicked  func(what string, stack []byte)
	count     func(*ostrakapb.ErrorDetail)
	watches   *watchHubs
	durations *opDurations
	// reads counts for all streams what became of reads that had to wait for room.
	reads raftfsm.DelayCounts
}

func newKVService(node nodeView) *kvService {
	return &kvService{node: node, replicas: hostReplicas{node}, explain: explainer{node}, stopping: make(chan struct{}),
		panicked: func(string, []byte) {}, count: func(*ostrakapb.ErrorDetail) {},
		durations: newOpDurations(latency.NewHistogram("unregistered", "")),
		watches:   &watchHubs{goes: func(f func()) { go f() }}}
}

// Set implements ostrakapb.KVServer.
func (s *kvService) Set(ctx context.Context, r *ostrakapb.SetRequest) (*ostrakapb.SetResponse, error) {
	return write(ctx, s, r, setOp, setResponse)
}

// Delete implements ostrakapb.KVServer.
func (s *kvService) Delete(ctx context.Context, r *ostrakapb.DeleteRequest) (*ostrakapb.DeleteResponse, error) {
	return write(ctx, s, r, deleteOp, deleteResponse)
}

// CompareAndSet implements ostrakapb.KVServer.
func (s *kvService) CompareAndSet(ctx context.Context, r *ostrakapb.CompareAndSetRequest) (*ostrakapb.CompareAndSetResponse, error) {
	return write(ctx, s, r, compareAndSetOp, compareAndSetResponse)
}

// Increment implements ostrakapb.KVServer.
func (s *kvService) Increment(ctx context.Context, r *ostrakapb.IncrementRequest) (*ostrakapb.IncrementResponse, error) {
	return write(ctx, s, r, incrementOp, incrementResponse)
}

// Append implements ostrakapb.KVServer.
func (s *kvService) Append(ctx context.Context, r *ostrakapb.AppendRequest) (*ostrakapb.AppendResponse, error) {
	return write(ctx, s, r, appendOp, appendResponse)
}

// Expire implements ostrakapb.KVServer.
func (s *kvService) Expire(ctx context.Context, r *ostrakapb.ExpireRequest) (*ostrakapb.ExpireResponse, error) {
	return write(ctx, s, r, expireOp, expireResponse)
}

// Persist implements ostrakapb.KVServer.
func (s *kvService) Persist(ctx context.Context, r *ostrakapb.PersistRequest) (*ostrakapb.PersistResponse, error) {
	return write(ctx, s, r, persistOp, persistResponse)
}

// Touch implements ostrakapb.KVServer.
func (s *kvService) Touch(ctx context.Context, r *ostrakapb.TouchRequest) (*ostrakapb.TouchResponse, error) {
	return write(ctx, s, r, touchOp, touchResponse)
}

// write carries one mutation out and translates its result.
func write[Q interface{ GetHeader() *ostrakapb.Header }, R any](ctx context.Context, s *kvService, request Q,
	fill func(*store.Op, Q) error, response func(*store.Op, store.Result) R) (answer R, err error) {
	op := new(store.Op)
	if err := fill(op, request); err != nil {
		return answer, err
	}
	session, open, err := sessionOf(request.GetHeader(), request.GetHeader())
	if err != nil {
		return answer, err
	}
	if err := s.check(op); err != nil {
		return answer, err
	}
	id, r, err := s.route(ctx, op.Key)
	if err != nil {
		return answer, err
	}
	if err := s.admitWrite(r, op, &session, open); err != nil {
		return answer, reqerr.AtShard(id, err)
	}
	result, err := r.Write(ctx, op, session)
	if err := settled(id, op, result, err); err != nil {
		return answer, err
	}
	return response(op, result), nil
}

// Get implements ostrakapb.KVServer.
func (s *kvService) Get(ctx context.Context, r *ostrakapb.GetRequest) (*ostrakapb.GetResponse, error) {
	from, d, err := s.readKey(ctx, r.GetHeader(), r.GetKey(), r)
	if err != nil {
		return nil, err
	}
	return from.get(r.GetKey(), &d)
}

// TTL implements ostrakapb.KVServer.
func (s *kvService) TTL(ctx context.Context, r *ostrakapb.TTLRequest) (*ostrakapb.TTLResponse, error) {
	from, d, err := s.readKey(ctx, r.GetHeader(), r.GetKey(), r)
	if err != nil {
		return nil, err
	}
	return from.ttl(r.GetKey(), &d)
}

// readKey checks and routes a read of one key and returns its shard's memory, ready to be read, and what is demanded of it.
func (s *kvService) readKey(ctx context.Context, h *ostrakapb.Header, key []byte, asked readRequest) (from shardReader, d raftfsm.Demand, err error) {
	if d, err = demandOf(asked); err != nil {
		return from, d, err
	}
	if err := checkClient(h); err != nil {
		return from, d, err
	}
	if err := s.node.Limits().store().CheckKey(key); err != nil {
		return from, d, err
	}
	id, r, err := s.route(ctx, key)
	if err != nil {
		return from, d, err
	}
	from, err = openReader(ctx, id, r, d)
	return from, d, err
}

// shardReader reads one shard's memory and puts it into answers. Each read says what it demands of the state.
type shardReader struct {
	shard shard.ID
	from  reader
	// stale answers always tell how far the shard had come; of others a found key's version says enough, and spares the bytes.
	stale bool
	// ageMicros: see ostrakapb.GetResponse.
	ageMicros int64
}

// openReader opens a shard's memory for reads whose demands d joins.
func openReader(ctx context.Context, id shard.ID, r replica, d raftfsm.Demand) (shardReader, error) {
	from, err := r.open(ctx, d)
	if err != nil {
		return shardReader{}, readFailed(id, err)
	}
	opened := shardReader{shard: id, from: from, stale: d.Level == raftfsm.Stale}
	if age, known := from.Age(); known {
		opened.ageMicros = max(1, int64((age+time.Microsecond-1)/time.Microsecond))
	}
	return opened, nil
}

// warm is called before the read at place i of a group, in order: now and then it has the memory get ready for the next ones.
func (r shardReader) warm(group *readGroup, i int) {
	next := group.reads[i:]
	if i%store.WarmMax != 0 || len(next) < 2 {
		return
	}
	next = next[:min(len(next), store.WarmMax)]
	keys := make([][]byte, len(next))
	for i := range next {
		keys[i] = next[i].key
	}
	r.from.Warm(keys)
}

// readFailed places the error of a read. A read may have to log that a key expired; whether that came through
// is nothing to its caller, who asked for no change and may ask again.
func readFailed(id shard.ID, err error) error {
	if errors.Is(err, raftfsm.ErrOutcomeUnknown) {
		err = fmt.Errorf("%w: %v", raftfsm.ErrNotConfirmed, err)
	}
	return reqerr.AtShard(id, err)
}

// meets is the refusal of a read that demands a newer state; d may be nil.
func (r *shardReader) meets(d *raftfsm.Demand) error {
	if d == nil {
		return nil
	}
	if err := r.from.Meets(d); err != nil {
		return readFailed(r.shard, err)
	}
	return nil
}

// lookUp reads a key into an answer that is empty; its value goes to dst's room. Value has its bytes even where nothing was found.
func (r *shardReader) lookUp(key, dst []byte, d *raftfsm.Demand, into *ostrakapb.GetResponse) error {
	if err := r.meets(d); err != nil {
		return err
	}
	value, meta, ok, err := r.from.Get(key, dst)
	if err != nil {
		return readFailed(r.shard, err)
	}
	into.Value = value
	if ok {
		into.Found, into.Version, into.TtlMs = true, uint64(meta.Version), r.from.TTL(meta).Milliseconds()
		into.Leased = meta.Lease != ""
		if !r.stale {
			return nil
		}
	}
	seen := r.from.Seen(meta.Version)
	into.SeenVersion, into.SeenIndex, into.AgeUs = uint64(seen.Version), seen.Index, r.ageMicros
	return nil
}

func (r *shardReader) get(key []byte, d *raftfsm.Demand) (*ostrakapb.GetResponse, error) {
	answer := new(ostrakapb.GetResponse)
	if err := r.lookUp(key, nil, d, answer); err != nil {
		return nil, err
	}
	return answer, nil
}

func (r *shardReader) ttl(key []byte, d *raftfsm.Demand) (*ostrakapb.TTLResponse, error) {
	if err := r.meets(d); err != nil {
		return nil, err
	}
	meta, ok, err := r.from.Peek(key)
	if err != nil {
		return nil, readFailed(r.shard, err)
	}
	seen := r.from.Seen(meta.Version)
	answer := &ostrakapb.TTLResponse{SeenVersion: uint64(seen.Version), SeenIndex: seen.Index, AgeUs: r.ageMicros}
	if ok {
		answer.Found, answer.Version, answer.TtlMs, answer.ValueSize = true, uint64(meta.Version), r.from.TTL(meta).Milliseconds(), int64(meta.ValueBytes)
	}
	return answer, nil
}

// admit returns the map to route by, unless the call is too late or the node takes none. A draining node serves each
// shard until it has handed it over; from then on the shard's replica here names the new leader.
func (s *kvService) admit(ctx context.Context, cluster string) (*shard.Map, error) {
	if err := reqerr.Overdue(ctx); err != nil {
		return nil, err
	}
	m := s.node.Map()
	if m == nil {
		return nil, reqerr.NoMap(s.node)
	}
	if own := s.node.ClusterID(); cluster != "" && cluster != own {
		return nil, fmt.Errorf("%w: node %s belongs to cluster %s, the request is for cluster %.64q",
			errWrongCluster, s.node.NodeID(), own, cluster)
	}
	return m, nil
}

// errWrongCluster refuses a caller that expects another cluster, such as one that was at this address before.
var errWrongCluster = errors.New("wrong cluster")

// expectedCluster returns the cluster ID that the caller named, if any.
func expectedCluster(ctx context.Context) string {
	if ids := metadata.ValueFromIncomingContext(ctx, ostrakapb.ClusterIDKey); len(ids) > 0 {
		return ids[0]
	}
	return ""
}

func (s *kvService) route(ctx context.Context, key []byte) (shard.ID, replica, error) {
	m, err := s.admit(ctx, expectedCluster(ctx))
	if err != nil {
		return 0, nil, err
	}
	id := m.ShardOf(shard.SlotOf(key))
	r, err := s.find(m, id)
	return id, r, err
}

// find returns the replica of a shard here. Where there is none the caller's map is out of date, or it just
// asked the wrong node: it is told the epoch and the shard's preferred leader.
func (s *kvService) find(m *shard.Map, id shard.ID) (replica, error) {
	if r, ok := s.replicas.replica(id); ok {
		return r, nil
	}
	if _, planned := m.ReplicaOn(id, s.node.NodeID()); planned {
		why := reqerr.ErrStarting
		if _, lost := s.node.LostReplicas()[id]; lost {
			why = errDamaged
		}
		return nil, reqerr.AtShard(id, why)
	}
	described, known := m.Shard(id)
	if !known {
		return nil, &reqerr.ShardError{Shard: id, Err: fmt.Errorf("%w: there is no such shard at epoch %d", shard.ErrStaleEpoch, m.Epoch())}
	}
	return nil, &reqerr.ShardError{Shard: id, Hint: described.Preferred,
		Err: fmt.Errorf("%w: node %s holds no replica at epoch %d", shard.ErrStaleEpoch, s.node.NodeID(), m.Epoch())}
}
