package forward

import (
	"fmt"
	"sync"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// bytesMax bounds the cost of a node's unanswered forwarded requests.
	bytesMax = 256 << 20
	// callCost is added to the size of each request. It stands for a goroutine, and bounds the number of requests.
	callCost = 8 << 10
	// scanCost is the cost of one page of a scan, whose size is not known beforehand.
	scanCost = 256 << 10
)

// budget bounds forwarded work. What is over a bound is refused at once.
//
// A shard gets no more once it holds as much as is free. So one that does not answer takes at most about half of the
// budget, and any number of them leave some for the others.
type budget struct {
	mu      sync.Mutex
	bytes   int
	byShard map[shard.ID]int
	streams int
}

func (b *budget) usage() (bytes, streams int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bytes, b.streams
}

// admit takes the cost of some requests for one shard from the budget, until release is called.
func (r *Router) admit(id shard.ID, requests, cost int) (release func(), err error) {
	b := &r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if free := bytesMax - b.bytes; cost > free || b.byShard[id] >= free {
		r.refused.Add(uint64(requests))
		return nil, fmt.Errorf("%w: this node has too many forwarded requests waiting", raftfsm.ErrOverloaded)
	}
	r.requests.Add(uint64(requests))
	b.bytes += cost
	b.byShard[id] += cost
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.bytes -= cost
		if b.byShard[id] -= cost; b.byShard[id] == 0 {
			delete(b.byShard, id)
		}
	}, nil
}

// admitStream counts one stream to a shard, until release is called. All of them fit on one connection.
func (r *Router) admitStream() (release func(), err error) {
	b := &r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.streams >= r.cfg.Limits.StreamsMax {
		r.refused.Add(1)
		return nil, fmt.Errorf("%w: this node forwards %d streams, which is streams_per_connection_max",
			raftfsm.ErrOverloaded, b.streams)
	}
	r.requests.Add(1)
	b.streams++
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.streams--
	}, nil
}
