// Package ingest carries records from a reader into a cluster: the engine of `ostraka import`.
//
// It owns the order, the retries and the place up to which everything is acknowledged. It knows nothing of files'
// formats (that is records) or of terminals (that is the command).
//
//	reader ──► chunk ──► batches side by side ──► all acknowledged ──► checkpoint ──► next chunk
//	   └─ reads the next chunk meanwhile
//
// A chunk is what is in flight at once, bounded in records and bytes. It is finished as a whole before the next one
// is sent, which costs some throughput at its end and buys three things: the checkpoint is a single position; a key
// that comes twice ends with its last line's value, since two chunks never overlap and a chunk sends only the last
// of each key; and memory is bounded whatever the input holds.
//
// Records with a lease are attached to it again. Each chunk sends them last, since the lease may be in the same chunk.
// If the lease does not exist, they get its remaining TTL instead.
//
// Collections and the keys of Redis databases are written first, by Redis commands: see commands.go.
//
// A write that failed as not done, or whose outcome is unknown, is sent again: a plain set may be repeated without
// harm. Run starts one goroutine for reading and one for each batch, and all have ended when it returns.
package ingest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
	"github.com/ostraka-db/ostraka/proto/redis"
)

const (
	// chunkBytesMax bounds the memory of a chunk, unless one record alone is larger.
	chunkBytesMax = 16 << 20
	// recordOverhead is roughly what a record costs beyond its bytes.
	recordOverhead = 128
)

// Pauses between the attempts of a batch.
const (
	pauseMin = 50 * time.Millisecond
	pauseMax = time.Second
)

// ErrTimeout: the cluster acknowledged nothing for Options.RetryFor.
var ErrTimeout = errors.New("no write was acknowledged within --retry-for")

// Source is where records come from: a *records.Reader.
type Source interface {
	Next() (records.Record, error)
	Position() records.Position
}

// Sink is where they go: a *client.Client.
type Sink interface {
	MultiSet(ctx context.Context, items []client.SetItem) []error
	DoAll(ctx context.Context, p *redis.Program, reply func(raw []byte, err error))
}

// Options of a Run. All but the functions must be set.
type Options struct {
	// Batch is the number of records of one call, Concurrency the number of calls at once.
	Batch, Concurrency int
	// RetryFor bounds the time that a batch goes without an acknowledgement.
	RetryFor time.Duration
	// TTL is given to records that have none of their own; 0: none.
	TTL time.Duration
	// Skip is told of each record that cannot be read, or that the cluster refuses for good, and the import goes
	// on. nil: the first of them ends it. Called from Run's goroutine.
	Skip func(*records.LineError)
	// Acknowledged is told that everything before a position is in the cluster. An error ends the import. Called
	// from Run's goroutine.
	Acknowledged func(records.Position, Counts) error
	// End cancels Run's ctx, which must unblock a source that waits for input: Run calls it before it waits for the
	// reading goroutine. nil: the source never blocks.
	End context.CancelFunc
}

// Counts say what became of the records so far.
type Counts struct {
	Records int64 `json:"records"`
	Skipped int64 `json:"skipped"`
	// Detached are those of Records whose lease does not exist, and which got a TTL of their own instead.
	Detached int64 `json:"detached,omitempty"`
}

// Plus returns the sum of two Counts.
func (c Counts) Plus(d Counts) Counts {
	return Counts{c.Records + d.Records, c.Skipped + d.Skipped, c.Detached + d.Detached}
}

// Run imports all records of a source. Where it fails, what Acknowledged was told last holds.
//
// Errors: a *records.LineError, ErrTimeout with the cluster's last answer, ctx's, or those of the cluster, of the
// source and of Acknowledged.
func Run(ctx context.Context, source Source, sink Sink, o Options) (Counts, error) {
	ctx, cancel := context.WithCancel(ctx)
	chunks := make(chan *chunk)
	var reading sync.WaitGroup
	reading.Go(func() { readChunks(ctx, source, o, chunks) })
	defer reading.Wait()
	defer cancel()
	if o.End != nil {
		defer o.End()
	}

	var done Counts
	for c := range chunks {
		if err := c.send(ctx, sink, o); err != nil {
			return done, err
		}
		for _, bad := range c.bad {
			o.Skip(bad)
		}
		done.Records += c.records - int64(len(c.refused))
		done.Skipped += int64(len(c.bad) + len(c.refused))
		done.Detached += c.detached.Load()
		if o.Acknowledged != nil {
			if err := o.Acknowledged(c.end, done); err != nil {
				return done, err
			}
		}
		if c.failed != nil {
			return done, c.failed
		}
	}
	return done, ctx.Err()
}

// chunk is a stretch of the source.
type chunk struct {
	// items may have a TTL beside a lease: that is for want of the lease.
	items []client.SetItem
	// lines are those on which the items end.
	lines []int64
	// at is the item of each key: a key's later record takes its earlier one's place.
	at    map[string]int
	steps []step
	bytes int
	// records counts the good ones, those that were replaced included.
	records int64
	bad     []*records.LineError
	// end is the position before which everything belongs to this chunk or an earlier one.
	end records.Position
	// failed is what ended the reading after this chunk; nil: nothing did.
	failed error

	detached atomic.Int64
	mu       sync.Mutex
	// refused are items that the cluster will never take.
	refused []*records.LineError
}

// readChunks runs on its own goroutine until the source or ctx ends.
func readChunks(ctx context.Context, source Source, o Options, chunks chan<- *chunk) {
	defer close(chunks)
	for more := true; more; {
		var c *chunk
		c, more = readChunk(source, o)
		select {
		case chunks <- c:
		case <-ctx.Done():
			return
		}
	}
}

// readChunk reads until a chunk is full. more is false when it is the last.
func readChunk(source Source, o Options) (c *chunk, more bool) {
	c = &chunk{at: make(map[string]int), end: source.Position()}
	for len(c.items)+len(c.steps)+len(c.bad) < o.Batch*o.Concurrency && c.bytes < chunkBytesMax {
		record, err := source.Next()
		if errors.Is(err, io.EOF) {
			c.end = source.Position() // with empty lines at the end
			return c, false
		}
		if err == nil {
			err = c.add(record, source.Position().Line, o.TTL)
		}
		bad, isBad := errors.AsType[*records.LineError](err)
		switch {
		case isBad && o.Skip != nil:
			c.bad = append(c.bad, bad)
			c.bytes += recordOverhead
		case err != nil:
			c.failed = err
			return c, false
		}
		c.end = source.Position()
	}
	return c, true
}

func (c *chunk) add(r records.Record, line int64, ttl time.Duration) error {
	if r.TTL = cmp.Or(r.TTL, ttl); r.NeedsRedis() {
		return c.addStep(r, line)
	}
	item := client.SetItem{Key: r.Key, Value: r.Value, TTL: r.TTL, Lease: r.Lease}
	c.records++
	c.bytes += len(r.Key) + len(r.Value) + len(r.Lease) + recordOverhead
	if i, again := c.at[string(r.Key)]; again {
		c.items[i], c.lines[i] = item, line
		return nil
	}
	c.at[string(r.Key)] = len(c.items)
	c.items = append(c.items, item)
	c.lines = append(c.lines, line)
	return nil
}

// send writes the items, and returns when all are acknowledged or refused for good.
func (c *chunk) send(ctx context.Context, sink Sink, o Options) error {
	if err := c.sendSteps(ctx, sink, o); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	leased := c.sortLeased()
	for _, part := range [][2]int{{0, leased}, {leased, len(c.items)}} {
		var batches sync.WaitGroup
		for from := part[0]; from < part[1]; from += o.Batch {
			batches.Go(func() {
				if err := c.sendBatch(ctx, sink, o, from, min(from+o.Batch, part[1])); err != nil {
					cancel(err) // the first error wins, and ends the others
				}
			})
		}
		batches.Wait()
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	for _, refused := range c.refused {
		o.Skip(refused)
	}
	return nil
}

// sortLeased puts the items that have a lease behind the others, and returns where they begin.
func (c *chunk) sortLeased() (from int) {
	for i := range c.items {
		if c.items[i].Lease == nil {
			c.items[i], c.items[from] = c.items[from], c.items[i]
			c.lines[i], c.lines[from] = c.lines[from], c.lines[i]
			from++
		}
	}
	return from
}

// sendBatch writes items [from, to) until each is settled.
func (c *chunk) sendBatch(ctx context.Context, sink Sink, o Options, from, to int) error {
	attempt := func(pending []int) ([]int, error) { return c.attempt(ctx, sink, o, pending) }
	return settle(ctx, o, indexes(from, to), c.lines[from], c.lines[to-1], attempt)
}

func indexes(from, to int) []int {
	all := make([]int, 0, to-from)
	for i := from; i < to; i++ {
		all = append(all, i)
	}
	return all
}

// settle repeats attempt until nothing is pending. first and last are lines, for a message.
func settle(ctx context.Context, o Options, pending []int, first, last int64,
	attempt func(pending []int) (again []int, err error)) error {
	pause, progress := pauseMin, time.Now()
	for {
		again, err := attempt(pending)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case len(again) == 0:
			return err
		case err != nil && !retryable(err):
			return err
		case len(again) < len(pending):
			pause, progress = pauseMin, time.Now()
		case time.Since(progress) > o.RetryFor:
			return fmt.Errorf("%w (%s), lines %d to %d: %w", ErrTimeout, o.RetryFor, first, last, err)
		}
		pending = again
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		pause = min(2*pause, pauseMax)
	}
}

// attempt sends the pending items once and returns those to send again, with the last of their errors; or an error
// that must end the import.
func (c *chunk) attempt(ctx context.Context, sink Sink, o Options, pending []int) (again []int, last error) {
	items := make([]client.SetItem, len(pending))
	for i, p := range pending {
		if items[i] = c.items[p]; items[i].Lease != nil {
			items[i].TTL = 0
		}
	}
	for i, err := range sink.MultiSet(ctx, items) {
		if err == nil {
			continue
		}
		if errors.Is(err, client.ErrLeaseLost) {
			c.items[pending[i]].Lease = nil
			c.detached.Add(1)
			again, last = append(again, pending[i]), err
			continue
		}
		if retryable(err) {
			again, last = append(again, pending[i]), err
			continue
		}
		line := c.lines[pending[i]]
		if !aboutTheRecord(err) {
			return pending[i:], fmt.Errorf("line %d: %w", line, err)
		}
		if err := c.refuse(o, items[i].Key, line, err); err != nil {
			return pending[i:], err
		}
	}
	return again, last
}

// refuse notes a record that the cluster will never take, or returns the error that ends the import.
func (c *chunk) refuse(o Options, key []byte, line int64, err error) error {
	refused := &records.LineError{First: line, Last: line, Err: fmt.Errorf("key %s: %w", records.Excerpt(key), err)}
	if o.Skip == nil {
		return refused
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refused = append(c.refused, refused)
	return nil
}

// retryable: sending a plain set again may succeed, and can do no harm. One whose lease was not there goes without it.
func retryable(err error) bool {
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrOutcomeUnknown) ||
		errors.Is(err, client.ErrLeaseLost)
}

// aboutTheRecord: another record may well be taken.
func aboutTheRecord(err error) bool {
	return errors.Is(err, client.ErrLimit) || errors.Is(err, client.ErrInvalid)
}
