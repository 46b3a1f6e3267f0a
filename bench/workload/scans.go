package workload

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

const (
	// scanKeys is how many keys a scan worker keeps, and scanBatch how many it adds and deletes in a step.
	scanKeys  = 48
	scanBatch = 4
	// scanPauseMax bounds the pauses within a scan, which give slots time to move between its pages.
	scanPauseMax = 100 * time.Millisecond
)

// scanModel is what one worker knows of its keys. Each is written once, with its name as the value, and deleted once.
type scanModel struct {
	// present are the keys that a scan must return, oldest first.
	present []string
	// inDoubt are those that it may return: their write or delete has an unknown outcome.
	inDoubt map[string]bool
}

// scanWorker returns a worker's step, which adds keys, deletes the oldest ones, and scans all.
func (l *Load) scanWorker() func(c *client.Client, id, n int, random *rand.Rand) {
	m := &scanModel{inDoubt: make(map[string]bool)}
	return func(c *client.Client, id, n int, random *rand.Rand) {
		prefix := fmt.Sprintf("scan-%d-", id)
		for i := range scanBatch {
			key := fmt.Sprintf("%s%d-%d", prefix, n, i)
			if !l.addScanKey(c, m, key, l.clients[random.IntN(len(l.clients))]) {
				break
			}
		}
		for len(m.present) > scanKeys && l.deleteScanKey(c, m) {
		}
		// Another client scans, whose map may be older than the writer's.
		l.scan(l.clients[random.IntN(len(l.clients))], m, prefix, random)
	}
}

// addScanKey writes a key, which reader must then find at any replica, given the write's token. It reports whether the
// write was acknowledged.
func (l *Load) addScanKey(c *client.Client, m *scanModel, key string, reader *client.Client) bool {
	var set client.SetResult
	switch l.call(func(ctx context.Context) (err error) {
		set, err = c.Set(ctx, []byte(key), []byte(key))
		return err
	}) {
	case unknown:
		m.inDoubt[key] = true
		return false
	case notDone:
		return false
	}
	m.present = append(m.present, key)
	l.call(func(ctx context.Context) error {
		_, err := reader.Get(ctx, []byte(key), client.Stale(), client.AtLeast(set.Token()))
		if errors.Is(err, client.ErrNotFound) {
			l.report("a read with the token of the write of %s did not find it", key)
		}
		return err
	})
	return true
}

// deleteScanKey deletes the oldest key, and reports whether that was acknowledged.
func (l *Load) deleteScanKey(c *client.Client, m *scanModel) bool {
	key := m.present[0]
	how := l.call(func(ctx context.Context) error {
		_, err := c.Delete(ctx, []byte(key))
		return err
	})
	if how == unknown {
		m.inDoubt[key] = true
	}
	if how != notDone {
		m.present = m.present[1:]
	}
	return how == acknowledged
}

// scan reads a worker's keys in small pages, and checks them if it gets to the end.
func (l *Load) scan(c *client.Client, m *scanModel, prefix string, random *rand.Rand) {
	opts := []client.ScanOption{client.PageSize(2 + random.IntN(16))}
	// A snapshot may be lost by design, which a faultless run must not meet.
	if random.IntN(4) == 0 && !l.cfg.Faultless {
		opts = append(opts, client.Consistent())
	}
	var items []client.Item
	complete := false
	l.call(func(ctx context.Context) error {
		for item, err := range c.Scan(ctx, client.Prefix([]byte(prefix)), opts...) {
			if errors.Is(err, client.ErrScanLost) && len(opts) > 1 {
				return nil
			}
			if err != nil {
				return err
			}
			if items = append(items, item); random.IntN(scanKeys/4) == 0 {
				pauseFor(ctx, time.Duration(random.Int64N(int64(scanPauseMax))))
			}
		}
		complete = true
		return nil
	})
	if !complete {
		return
	}
	l.scans.Add(1)
	if err := m.check(items); err != nil {
		l.report("a scan of %s %v", prefix, err)
	}
}

// check returns how a scan's result differs from the model.
func (m *scanModel) check(items []client.Item) error {
	missing := make(map[string]bool, len(m.present))
	for _, key := range m.present {
		missing[key] = true
	}
	for i, item := range items {
		switch key := string(item.Key); {
		case i > 0 && bytes.Compare(items[i-1].Key, item.Key) >= 0:
			return fmt.Errorf("returned %s after %s", key, items[i-1].Key)
		case !missing[key] && !m.inDoubt[key]:
			return fmt.Errorf("returned %s, which was deleted or never written", key)
		case string(item.Value) != key:
			return fmt.Errorf("returned %s with the value %q", key, item.Value)
		}
		delete(missing, string(item.Key))
	}
	for key := range missing {
		return fmt.Errorf("missed %d of %d keys, %s among them", len(missing), len(m.present), key)
	}
	return nil
}

// Scans is how many scans were checked.
func (l *Load) Scans() int64 { return l.scans.Load() }
