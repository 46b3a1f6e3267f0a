package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Call is a message to a shard's leader, which does what it asks for in the order of its fields. It may be repeated.
type Call struct {
	End *shardstate.RoundStep `msgpack:"e,omitempty"`
	// Round is that of Lock and Fetch. A Fetch without a round reads what is not locked.
	Round shardstate.Round `msgpack:"r"`
	Lock  []uint16         `msgpack:"l,omitempty"`
	Fetch *Fetch           `msgpack:"f,omitempty"`
	// Settle asks the home to end the rounds of a shard that has held its locks for long.
	Settle shard.ID `msgpack:"s,omitempty"`
	// Probe comes alone.
	Probe *Probe `msgpack:"p,omitempty"`
}

// Fetch asks for items. The first of Keys and of Slots is always answered, and others while there is room.
type Fetch struct {
	Keys  [][]byte `msgpack:"k,omitempty"`
	Slots []uint16 `msgpack:"s,omitempty"`
	Range *Range   `msgpack:"r,omitempty"`
	// Window asks for the keys that follow a place in the hash order.
	Window *store.Cursor `msgpack:"w,omitempty"`
	// Counts asks for those of all locked slots.
	Counts bool `msgpack:"c,omitempty"`
}

// Range is the keys [From, To). An empty To means no end.
type Range struct {
	From string `msgpack:"f"`
	To   string `msgpack:"t"`
}

// Answer is a shard's answer to a Call.
type Answer struct {
	// Refused are the slots that were not locked. Time and Version are the shard's at the lock.
	Refused []uint16      `msgpack:"x,omitempty"`
	Time    store.Time    `msgpack:"t,omitempty"`
	Version store.Version `msgpack:"v,omitempty"`
	// Reached is a version that the shard had after all steps of the call.
	Reached store.Version `msgpack:"r,omitempty"`
	// Offset is the wall clock minus shard time.
	Offset store.Time `msgpack:"o,omitempty"`
	// Full is set if the shard refuses writes that grow.
	Full *Full `msgpack:"m,omitempty"`

	// Items are written by shardstate.AppendItem. Keys and Slots say how many of a Fetch's they cover, and Next where
	// its range goes on.
	Items  []byte                     `msgpack:"i,omitempty"`
	Keys   int                        `msgpack:"k,omitempty"`
	Slots  int                        `msgpack:"s,omitempty"`
	Next   []byte                     `msgpack:"n,omitempty"`
	Counts map[uint16]store.KeyCounts `msgpack:"c,omitempty"`
	// WindowEnd is the hash at which the Window of a Fetch ends.
	WindowEnd uint64 `msgpack:"w,omitempty"`
	// TooLarge means that the items were left out, because they are more than a round may read.
	TooLarge bool `msgpack:"b,omitempty"`

	// Still answers a Probe, with Version: the shard has no locks, and is as the probe expects.
	Still bool `msgpack:"p,omitempty"`
}

// Full is an error that describes a node at its memory limit.
type Full struct {
	Node  shard.NodeID      `msgpack:"n"`
	Used  int64             `msgpack:"u"`
	Limit int64             `msgpack:"l"`
	State store.MemoryState `msgpack:"s"`
	// Evicting means that eviction is making room, so that growth should wait.
	Evicting bool `msgpack:"e,omitempty"`
}

func (f *Full) Error() string { return fmt.Sprintf("node %s is over its memory limit", f.Node) }

// Encode returns the bytes of a message.
func Encode[T Call | Answer](message *T) []byte {
	data, err := msgpack.Marshal(message)
	if err != nil {
		panic(err) // every field has a type that msgpack encodes
	}
	return data
}

// DecodeCall is the inverse of Encode.
func DecodeCall(data []byte) (*Call, error) {
	call := new(Call)
	if err := codec.Unmarshal(data, call); err != nil || call.End == nil {
		return call, err
	}
	if call.End.Kind != shardstate.RoundEnd {
		return nil, errors.New("a call's end is another step")
	}
	return call, call.End.Check()
}

// DecodeAnswer is the inverse of Encode.
func DecodeAnswer(data []byte) (*Answer, error) {
	answer := new(Answer)
	return answer, codec.Unmarshal(data, answer)
}

// fetchBytes is the size after which an answer takes no further items.
const fetchBytes = 512 << 10

// Read puts the items that f asks for into an answer.
func (f *Fetch) Read(s *store.Store, locks []shardstate.Lock, a *Answer) {
	items := s.NewFetcher(func(item *store.Item) {
		if len(a.Items) <= BytesMax {
			a.Items = shardstate.AppendItem(a.Items, item)
		}
	})
	for ; a.Keys < len(f.Keys) && items.Bytes < fetchBytes; a.Keys++ {
		items.Key(uint16(shard.SlotOf(f.Keys[a.Keys])), f.Keys[a.Keys])
	}
	for ; a.Slots < len(f.Slots) && items.Bytes < fetchBytes; a.Slots++ {
		items.Slot(f.Slots[a.Slots], BytesMax)
	}
	if f.Range != nil {
		a.Next = items.Range([]byte(f.Range.From), []byte(f.Range.To), fetchBytes)
	}
	if f.Window != nil {
		a.WindowEnd = items.Window(*f.Window, fetchBytes)
	}
	if f.Counts {
		a.Counts = make(map[uint16]store.KeyCounts)
		for _, lock := range locks {
			for _, slot := range lock.Slots {
				a.Counts[slot] = items.Counts(slot)
			}
		}
	}
	if a.TooLarge = len(a.Items) > BytesMax; a.TooLarge {
		a.Items, a.Keys, a.Slots = nil, 0, 0
	}
}

// Peers reaches the replicas of shards. Any goroutine may use it.
type Peers interface {
	// Map returns the newest map known here, or nil.
	Map() *shard.Map
	// Call has a node answer for a shard. With an error it returns the leader that the node has named, if any.
	Call(ctx context.Context, node shard.NodeID, id shard.ID, call *Call) (*Answer, shard.NodeID, error)
}

// Peer calls the leader of one shard, from one goroutine at a time.
type Peer struct {
	Peers Peers
	Shard shard.ID
	// Timeout is how long a small call may take.
	Timeout time.Duration
	// leader is the node that is asked next. It is kept, so that a silent node is not asked first each time.
	leader shard.NodeID
}

// slowBytesPerSecond is the least that a shard is expected to commit.
const slowBytesPerSecond = 4 << 20

// Call asks about as many nodes as the shard has replicas, until one answers or the time is up.
func (p *Peer) Call(ctx context.Context, call *Call) (answer *Answer, err error) {
	described, ok := p.Peers.Map().Shard(p.Shard)
	if !ok {
		return nil, fmt.Errorf("the map has no shard %d", p.Shard)
	}
	timeout := p.Timeout
	if call.End != nil && len(call.End.Parts) > 0 {
		timeout += time.Duration(len(call.End.Parts[0].Effects)) * time.Second / slowBytesPerSecond
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for range len(described.Replicas) + 1 {
		at := slices.IndexFunc(described.Replicas, func(r shard.Replica) bool { return r.Node == p.leader })
		if at < 0 {
			p.leader = described.Preferred
		}
		var named shard.NodeID
		if answer, named, err = p.Peers.Call(ctx, p.leader, p.Shard, call); err == nil {
			return answer, nil
		}
		if p.leader = named; named == "" {
			p.leader = described.Replicas[(at+1)%len(described.Replicas)].Node
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, fmt.Errorf("shard %d: %w", p.Shard, err)
}
