package ingest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/collections"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// step is a record that is written by Redis commands: a part of a collection, or a key of another database.
type step struct {
	key      []byte
	database int
	slot     shard.Slot
	line     int64
	commands []byte
	count    int
}

func (c *chunk) addStep(r records.Record, line int64) error {
	commands, count, err := collections.Commands(r)
	if err != nil {
		return &records.LineError{First: line, Last: line, Err: err}
	}
	if i, earlier := c.at[string(r.Key)]; earlier && r.Database == 0 { // items are sent after steps, and would win
		last := len(c.items) - 1
		c.items[i], c.lines[i], c.at[string(c.items[last].Key)] = c.items[last], c.lines[last], i
		c.items, c.lines = c.items[:last], c.lines[:last]
		delete(c.at, string(r.Key))
	}
	c.records++
	c.bytes += len(commands) + recordOverhead
	c.steps = append(c.steps, step{r.Key, r.Database, shard.SlotIn(r.Database, r.Key), line, commands, count})
	return nil
}

// sendSteps writes the steps in lanes side by side. A slot's steps stay in one lane and in order, and neighbouring
// slots mostly share a shard, so that one request carries many.
func (c *chunk) sendSteps(ctx context.Context, sink Sink, o Options) error {
	slices.SortStableFunc(c.steps, func(a, b step) int {
		return cmp.Or(cmp.Compare(a.database, b.database), cmp.Compare(a.slot, b.slot))
	})
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var lanes sync.WaitGroup
	for from, to := 0, 0; from < len(c.steps); from = to {
		first := &c.steps[from]
		for to = from + 1; to < len(c.steps) && c.steps[to].database == first.database; to++ {
			if to-from >= o.Batch && c.steps[to].slot != c.steps[to-1].slot {
				break
			}
		}
		pending := indexes(from, to)
		lanes.Go(func() {
			attempt := func(pending []int) ([]int, error) { return c.attemptSteps(ctx, sink, o, pending) }
			if err := settle(ctx, o, pending, first.line, c.steps[pending[len(pending)-1]].line, attempt); err != nil {
				cancel(err)
			}
		})
	}
	lanes.Wait()
	return context.Cause(ctx)
}

// attemptSteps is attempt for steps of one database. It stops at the first that fails, since later ones build on it.
func (c *chunk) attemptSteps(ctx context.Context, sink Sink, o Options, pending []int) (again []int, err error) {
	for len(pending) > 0 {
		done, err := c.runSteps(ctx, sink, pending)
		if pending = pending[done:]; err == nil {
			break
		}
		failed := &c.steps[pending[0]]
		if _, isReply := errors.AsType[resp.Error](err); !isReply && !aboutTheRecord(err) {
			return pending, fmt.Errorf("line %d: %w", failed.line, err)
		}
		if err := c.refuse(o, failed.key, failed.line, err); err != nil {
			return pending, err
		}
		pending = pending[1:]
	}
	return nil, nil
}

// runSteps returns how many steps were written before the first error.
func (c *chunk) runSteps(ctx context.Context, sink Sink, pending []int) (done int, failure error) {
	p := redis.Program{Database: c.steps[pending[0]].database}
	for _, i := range pending {
		p.Commands = append(p.Commands, c.steps[i].commands...)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := 0
	sink.DoAll(ctx, &p, func(raw []byte, err error) {
		if failure != nil {
			return
		}
		if failure = cmp.Or(err, errorIn(raw)); failure != nil {
			cancel()
		} else if replies++; replies == c.steps[pending[done]].count {
			done, replies = done+1, 0
		}
	})
	return done, failure
}

func errorIn(raw []byte) error {
	v, _, _ := resp.Parse(raw)
	if v.Kind != resp.KindError || collections.IsRepetition(resp.Error(v.Bytes)) {
		return nil
	}
	return v.Err()
}
