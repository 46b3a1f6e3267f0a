package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	"github.com/ostraka-db/ostraka/bench/history"
	"github.com/ostraka-db/ostraka/client"
)

func (p *period) randomRegister(random *rand.Rand) string {
	return fmt.Sprintf("register-%d-%d", p.number, random.IntN(registerKeys))
}

// register does one random operation on a key of the current period, or writes a unique key.
func (l *Load) register(c *client.Client, id, n int, random *rand.Rand) {
	p := l.periods.enter()
	defer l.periods.leave(p)
	key := p.randomRegister(random)
	value := fmt.Sprintf("%d.%d", id, n)
	in := history.Input{Key: key}
	var out history.Output
	var do func(ctx context.Context) error
	switch random.IntN(12) {
	case 0, 1, 2, 3:
		in.Kind = history.Read
		do = func(ctx context.Context) error {
			got, err := c.Get(ctx, []byte(key), l.cfg.Reads...)
			out.Found, out.Value = err == nil, string(got.Value)
			return err
		}
	case 4, 5, 6:
		in.Kind, in.Value = history.Write, value
		do = func(ctx context.Context) error {
			_, err := c.Set(ctx, []byte(key), []byte(value))
			return err
		}
	case 7:
		in.Kind = history.Delete
		do = func(ctx context.Context) error {
			got, err := c.Delete(ctx, []byte(key))
			out.Found = got.Deleted
			return err
		}
	case 8:
		in.Kind, in.Value, in.Old = history.CompareAndSet, value, p.lastOf(key)
		do = func(ctx context.Context) error {
			_, err := c.CompareAndSet(ctx, []byte(key), []byte(in.Old), []byte(value))
			out.Swapped = err == nil
			return err
		}
	case 9:
		in.Kind, in.Key, in.Value = history.Increment, fmt.Sprintf("counter-%d-%d", p.number, random.IntN(2)), "1"
		do = func(ctx context.Context) error {
			got, err := c.Increment(ctx, []byte(in.Key), 1)
			out.Value = strconv.FormatInt(got.Value, 10)
			return err
		}
	case 10:
		in.Kind, in.Value = history.Append, ","+value
		do = func(ctx context.Context) error {
			got, err := c.Append(ctx, []byte(key), []byte(in.Value))
			out.Length = int(got.Length)
			return err
		}
	default:
		l.unique(c, id, n)
		return
	}
	call := p.recorder.Now()
	switch l.call(do) {
	case acknowledged:
	case unknown:
		out = history.Output{Unknown: true}
	case notDone:
		return
	}
	if in.Kind == history.Write && !out.Unknown {
		p.wrote(key, value)
	}
	p.recorder.Add(id, call, in, out)
}

// readPinned reads a key of the current period.
func (l *Load) readPinned(c *client.Client, id, _ int, random *rand.Rand) {
	p := l.periods.enter()
	defer l.periods.leave(p)
	in := history.Input{Kind: history.Read, Key: p.randomRegister(random)}
	var out history.Output
	call := p.recorder.Now()
	if l.callWithin(pinnedTimeout, func(ctx context.Context) error {
		got, err := c.Get(ctx, []byte(in.Key), l.cfg.Reads...)
		out.Found, out.Value = err == nil, string(got.Value)
		return err
	}) == acknowledged {
		p.recorder.Add(id, call, in, out)
	}
}

// uniques are keys that only one operation writes.
type uniques struct {
	mu           sync.Mutex
	acknowledged map[string]written
	fresh        []string // of those: not read back yet
}

type written struct {
	value string
	// shard applied the write at version. The key may have moved since.
	shard   uint32
	version uint64
}

func (l *Load) unique(c *client.Client, id, n int) {
	key, value := fmt.Sprintf("unique-%d-%d", id, n), strconv.Itoa(n)
	var got client.SetResult
	if l.call(func(ctx context.Context) (err error) {
		got, err = c.Set(ctx, []byte(key), []byte(value))
		return err
	}) != acknowledged {
		return
	}
	shard, err := shardOfWrite(got.Token())
	if err != nil {
		l.report("%s: %v", key, err)
	}
	l.uniques.mu.Lock()
	defer l.uniques.mu.Unlock()
	l.uniques.acknowledged[key] = written{value, shard, got.Version}
	l.uniques.fresh = append(l.uniques.fresh, key)
}

// checkScan requires one scan to return them all.
func (u *uniques) checkScan(ctx context.Context, c *client.Client, report func(string, ...any)) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	missing := maps.Clone(u.acknowledged)
	for item, err := range c.Scan(ctx, client.Prefix([]byte(uniquePrefix)), client.KeysOnly()) {
		if err != nil {
			return err
		}
		delete(missing, string(item.Key))
	}
	if len(missing) > 0 {
		report("a scan missed %d of %d acknowledged writes, %s among them", len(missing), len(u.acknowledged),
			slices.Min(slices.Collect(maps.Keys(missing))))
	}
	return nil
}

// check reads them back: all, or those that were not yet.
func (u *uniques) check(ctx context.Context, c *client.Client, all bool, report func(string, ...any)) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if all {
		u.fresh = slices.Collect(maps.Keys(u.acknowledged))
	}
	var keys [][]byte
	for _, key := range u.fresh {
		keys = append(keys, []byte(key))
	}
	u.fresh = nil
	lost := 0
	for ; len(keys) > 0; keys = keys[min(500, len(keys)):] {
		batch := keys[:min(500, len(keys))]
		for i, got := range c.MultiGet(ctx, batch) {
			switch {
			case got.Err != nil && !errors.Is(got.Err, client.ErrNotFound):
				return got.Err
			case got.Err != nil || string(got.Value.Value) != u.acknowledged[string(batch[i])].value:
				if lost++; lost <= 5 {
					report("the acknowledged write of %s is lost: %q, %v", batch[i], got.Value.Value, got.Err)
				}
			}
		}
	}
	if lost > 5 {
		report("%d of %d acknowledged writes are lost", lost, len(u.acknowledged))
	}
	return nil
}
