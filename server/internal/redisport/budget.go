package redisport

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	defaultBufferBytes = 1 << 30
	defaultReplyBytes  = 256 << 20
	// bufferedBytesSmall is what a connection may hold whatever the others do.
	bufferedBytesSmall = 64 << 10
	// inputCopies is how often a command is in memory while it runs: as input, in a batch and in a request.
	inputCopies = 3
	// budgetPoll is how often a connection that waits for memory looks at the budget.
	budgetPoll = 20 * time.Millisecond
	// contendedMax is how long a paused connection may keep a reply while others wait for that memory.
	contendedMax = 2 * time.Second
)

// A budget bounds the memory of all connections together. Its value is the bytes of large input and unsent output.
// While that is over bytesMax, connections that hold more than bufferedBytesSmall are paused.
type budget struct {
	atomic.Int64
	bytesMax int64
	// overdraft has a token while a connection reads on in spite of that. One must, or the budget could fill up with
	// parts of commands.
	overdraft chan struct{}

	// replies has replyBytesMax for all replyRooms. awaited counts those that wait for it.
	replies       *semaphore.Weighted
	replyBytesMax int64
	awaited       atomic.Int32
}

func newBudget(bufferBytes, replyBytes int64) *budget {
	return &budget{bytesMax: bufferBytes, overdraft: make(chan struct{}, 1),
		replies: semaphore.NewWeighted(replyBytes), replyBytesMax: replyBytes}
}

func (b *budget) full() bool { return b.Load() > b.bytesMax }

// inputRoom is a connection's part of the budget for commands that have yet to run.
type inputRoom struct {
	budget    *budget
	bytes     int
	overdraws bool
}

// resize notes what the connection holds, and reports whether it may read more.
func (r *inputRoom) resize(bytes int) bool {
	if bytes <= bufferedBytesSmall {
		bytes = 0
	}
	if bytes == r.bytes {
		return true
	}
	if bytes < r.bytes && r.overdraws {
		<-r.budget.overdraft
		r.overdraws = false
	}
	r.budget.Add(inputCopies * int64(bytes-r.bytes))
	r.bytes = bytes
	return bytes == 0 || r.overdraws || !r.budget.full()
}

// await follows a resize that has failed. It reports whether the connection may read more before the timeout.
func (r *inputRoom) await(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !r.overdraws && r.budget.full() {
		select {
		case r.budget.overdraft <- struct{}{}:
			r.overdraws = true
		case <-time.After(budgetPoll):
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// replyRoom is a connection's part of the budget for the replies to its current read. It implements client.Room. A
// paused connection keeps it, so slow readers make further large reads wait.
type replyRoom struct {
	budget *budget
	bytes  int64
}

func (r *replyRoom) Take(bytes int) bool {
	if bytes <= bufferedBytesSmall {
		return true
	}
	if n := min(int64(bytes), r.budget.replyBytesMax); r.budget.replies.TryAcquire(n) {
		r.bytes = n
	}
	return r.bytes > 0
}

func (r *replyRoom) Await(ctx context.Context, bytes int) error {
	r.budget.awaited.Add(1)
	defer r.budget.awaited.Add(-1)
	n := min(int64(bytes), r.budget.replyBytesMax)
	err := r.budget.replies.Acquire(ctx, n)
	if err == nil {
		r.bytes = n
	}
	return err
}

func (r *replyRoom) Release() {
	if r.bytes > 0 {
		r.budget.replies.Release(r.bytes)
		r.bytes = 0
	}
}

// contended reports whether other connections wait for this room.
func (r *replyRoom) contended() bool { return r.bytes > 0 && r.budget.awaited.Load() > 0 }
