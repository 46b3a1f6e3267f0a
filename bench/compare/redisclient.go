package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const (
	redisModule = "github.com/redis/go-redis/v9"
	// redisTimeout bounds one round trip.
	redisTimeout = 10 * time.Second
	// replicationWaitMillis is how long Redis waits for replicas before it reports fewer.
	replicationWaitMillis = 5000
)

// newRedisClient returns a client with a pool of connections. It retries nothing: a failure is a result.
func newRedisClient(address string, connections int) *goredis.Client {
	return goredis.NewClient(&goredis.Options{Addr: address, Protocol: 2, PoolSize: connections, PipelinePoolSize: -1,
		ReadTimeout: redisTimeout, MaxRetries: -1, DialerRetries: 1})
}

// replicationWait follows writes in the same round trip, and returns once they are replicated.
type replicationWait struct {
	name     string
	commands [][]any
	// promise describes the guarantee, and caveat briefly what it lacks; empty: nothing.
	promise, caveat string
	// confirms reports whether the last reply gives the guarantee.
	confirms func(*goredis.Cmd) bool
}

// waitAOF is for servers from 7.2 on. A replica can acknowledge a write before it has synced it, and unless it is asked
// again, reports the sync up to a second later. WAIT takes that first acknowledgement, so that WAITAOF asks again.
var waitAOF = &replicationWait{
	name:     "WAITAOF",
	commands: [][]any{{"WAIT", 1, replicationWaitMillis}, {"WAITAOF", 1, 1, replicationWaitMillis}},
	promise:  "SET, WAIT 1 and WAITAOF 1 1 in one round trip: synced at the primary and at one replica",
	confirms: func(reply *goredis.Cmd) bool {
		synced, err := reply.Int64Slice()
		return err == nil && len(synced) == 2 && synced[0] >= 1 && synced[1] >= 1
	},
}

// waitMemory is for older ones.
var waitMemory = &replicationWait{
	name:     "WAIT",
	commands: [][]any{{"WAIT", 1, replicationWaitMillis}},
	promise: "SET and WAIT 1 in one round trip: synced at the primary, and received by one replica. WAIT does NOT wait " +
		"for the replica's fsync: this server has no WAITAOF (7.2 and later do), so Redis promises less here",
	caveat: "WAIT 1: synced only at the primary",
	confirms: func(reply *goredis.Cmd) bool {
		replicas, err := reply.Int64()
		return err == nil && replicas >= 1
	},
}

var errNotReplicated = errors.New("redis: the write was not replicated")

// redisCall is one caller's request and its outcome. Without values it is a read.
type redisCall struct {
	keys, values [][]byte
	failed       int
	err          error
	done         chan struct{} // closed with the outcome, where calls are joined
}

// redisTarget is a bench.Target. Either each call has a connection of the pool to itself, or calls that wait at the
// same time are joined into one round trip with a single replicationWait, as clients with automatic pipelining do.
type redisTarget struct {
	client *goredis.Client
	wait   *replicationWait
	// queue is nil unless calls are joined. Closing it ends the senders.
	queue   chan *redisCall
	senders sync.WaitGroup
}

const (
	// joinedConnections share all joined calls.
	joinedConnections = 4
	// joinedCallsMax bounds the calls of a round trip, and the queue; further callers block.
	joinedCallsMax = 1024
)

func newPerCaller(address string, wait *replicationWait, callersMax int) *redisTarget {
	return &redisTarget{client: newRedisClient(address, callersMax), wait: wait}
}

func newJoined(address string, wait *replicationWait) *redisTarget {
	t := newPerCaller(address, wait, joinedConnections)
	t.queue = make(chan *redisCall, joinedCallsMax)
	for range joinedConnections {
		t.senders.Go(t.sendQueued)
	}
	return t
}

// close must follow the last call.
func (t *redisTarget) close() error {
	if t.queue != nil {
		close(t.queue)
		t.senders.Wait()
	}
	return t.client.Close()
}

func (t *redisTarget) Read(ctx context.Context, keys [][]byte) (int, error) {
	return t.do(ctx, &redisCall{keys: keys})
}

func (t *redisTarget) Write(ctx context.Context, keys, values [][]byte) (int, error) {
	return t.do(ctx, &redisCall{keys: keys, values: values})
}

func (t *redisTarget) do(ctx context.Context, call *redisCall) (int, error) {
	if t.queue == nil {
		t.roundTrip(ctx, call)
	} else {
		call.done = make(chan struct{})
		t.queue <- call
		<-call.done // within redisTimeout
	}
	return call.failed, call.err
}

func (t *redisTarget) sendQueued() {
	var calls []*redisCall
	for first := range t.queue {
		calls = append(calls[:0], first)
		for more := true; more && len(calls) < joinedCallsMax; {
			select {
			case call, open := <-t.queue:
				if more = open; open {
					calls = append(calls, call)
				}
			default:
				more = false
			}
		}
		t.roundTrip(context.Background(), calls...)
		for _, call := range calls {
			close(call.done)
		}
	}
}

// roundTrip sends calls in one pipeline and sets their outcomes. Writes count only if the wait behind them confirms it.
func (t *redisTarget) roundTrip(ctx context.Context, calls ...*redisCall) {
	pipeline, writes := t.client.Pipeline(), false
	for _, call := range calls {
		for i, key := range call.keys {
			if call.values == nil {
				pipeline.Get(ctx, string(key))
			} else {
				pipeline.Set(ctx, string(key), call.values[i], 0)
				writes = true
			}
		}
	}
	var wait *goredis.Cmd
	if writes {
		for _, command := range t.wait.commands {
			wait = pipeline.Do(ctx, command...)
		}
	}
	replies, _ := pipeline.Exec(ctx) // each reply has its own error, that of the connection too
	for _, call := range calls {
		for _, reply := range replies[:len(call.keys)] {
			if err := reply.Err(); err != nil && !errors.Is(err, goredis.Nil) {
				call.failed, call.err = call.failed+1, err
			}
		}
		replies = replies[len(call.keys):]
		if call.values != nil && !t.wait.confirms(wait) {
			call.failed, call.err = len(call.keys), fmt.Errorf("%w: %s", errNotReplicated, wait)
		}
	}
}
