package memory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ostraka-db/ostraka/bench/internal/local"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
	"github.com/ostraka-db/ostraka/client"
)

// node is a cluster of one process, with all keys in one shard.
type node struct {
	*local.Process
	cluster *local.Cluster
	o       options
}

func startNode(ctx context.Context, o options) (*node, error) {
	c, err := local.Start(ctx, local.Options{Binary: o.binary, Dir: o.dir, Nodes: 1, Replicas: 1, Shards: 1})
	if err != nil {
		return nil, err
	}
	return &node{c.Nodes()[0], c, o}, nil
}

// fill writes all keys.
func (n *node) fill(ctx context.Context) error {
	const batch, callers = 500, 4
	c, err := client.New(ctx, n.cluster.Endpoints())
	if err != nil {
		return err
	}
	defer c.Close()
	writers, ctx := errgroup.WithContext(ctx)
	writers.SetLimit(callers)
	for from := 0; from < n.o.keys && ctx.Err() == nil; from += batch {
		writers.Go(func() error {
			items := make([]client.SetItem, min(batch, n.o.keys-from))
			for i := range items {
				items[i] = client.SetItem{Key: make([]byte, keyBytes), Value: make([]byte, n.o.valueBytes)}
				keyOf(items[i].Key, from+i)
				fillValue(items[i].Value, from+i)
			}
			return retry(ctx, func() error { return errors.Join(c.MultiSet(ctx, items)...) })
		})
	}
	return writers.Wait()
}

// diskBytes is the size of the node's files.
func (n *node) diskBytes() (sum int64) {
	_ = filepath.WalkDir(n.DataDir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			if info, err := entry.Info(); err == nil {
				sum += info.Size()
			}
		}
		return nil // files come and go meanwhile
	})
	return sum
}

// watchDisk samples diskBytes until the function that it returns is called, which gives the largest sample.
func (n *node) watchDisk() (peak func() int64) {
	result := make(chan int64)
	go func() {
		for most := int64(0); ; {
			select {
			case result <- most:
				return
			case <-time.After(5 * glance):
				most = max(most, n.diskBytes())
			}
		}
	}()
	return func() int64 { return <-result }
}

// retry repeats a call while the node is unavailable or overloaded.
func retry(ctx context.Context, call func() error) error {
	for {
		if err := call(); ctx.Err() != nil || !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// restart kills the node and returns the seconds from the start of its next process to a linearizable read. That is all
// a user waits for: log and snapshot read and checked, a leader elected, the log behind the snapshot applied.
func (n *node) restart(ctx context.Context) (seconds float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if err := n.Kill(); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := n.Start(); err != nil {
		return 0, err
	}
	if err := n.AwaitListening(ctx); err != nil {
		return 0, err
	}
	if err := retry(ctx, func() error { return n.readLast(ctx) }); err != nil {
		return 0, err
	}
	seconds = time.Since(began).Seconds()
	status, err := n.cluster.AwaitStatus(ctx, local.Led)
	if err != nil {
		return 0, err
	}
	if keys := status.Shards[0].Replicas[0].Keys; keys != uint64(n.o.keys) {
		return 0, fmt.Errorf("%d keys after a restart, want %d", keys, n.o.keys)
	}
	return seconds, nil
}

// readLast reads a key, and gives up soon: a client that waits pauses ever longer between its tries, which would be
// measured.
func (n *node) readLast(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 40*time.Millisecond)
	defer cancel()
	c, err := client.New(ctx, n.cluster.Endpoints())
	if err != nil {
		return err
	}
	defer c.Close()
	key := make([]byte, keyBytes)
	keyOf(key, n.o.keys-1)
	_, err = c.Get(ctx, key)
	return err
}

// snapshotting tells whether the shard's snapshot is being written: its newest file stands aside. So do old ones, while
// they are removed.
func (n *node) snapshotting() (aside bool) {
	files, _ := filepath.Glob(filepath.Join(n.DataDir, "snap", "1", "*.snap*"))
	newest := 0
	for _, path := range files {
		var term, index int
		if _, err := fmt.Sscanf(filepath.Base(path), "%d-%d", &term, &index); err == nil && index > newest {
			newest, aside = index, filepath.Ext(path) == ".aside"
		}
	}
	return aside
}

// glance is how often a node is looked at.
const glance = 20 * time.Millisecond

// rest returns once the node has written no snapshot for longer than it waits with one after the last write.
func (n *node) rest(ctx context.Context) error {
	const quiet = 8 * time.Second
	for since := time.Now(); time.Since(since) < quiet && ctx.Err() == nil; time.Sleep(glance) {
		if n.snapshotting() {
			since = time.Now()
		}
	}
	return ctx.Err()
}

// busyFigure is what a snapshot costs a node whose callers overwrite random keys without a pause.
type busyFigure struct {
	Before  writesFigure `json:"before"`
	During  writesFigure `json:"during"`
	Seconds float64      `json:"seconds"` // of the snapshot
	Extra   float64      `json:"extra"`   // growth of resident memory during it, by keys and values
}

type writesFigure struct {
	PerSecond float64 `json:"per_second"`
	P999Ms    float64 `json:"p999_ms"`
}

// The phases of busy.
const (
	warmingUp = iota
	beforeSnapshot
	duringSnapshot
	over
)

// busy writes to a node at rest until that has caused a snapshot, and to its end.
func (n *node) busy(ctx context.Context) (f busyFigure, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	c, err := client.New(ctx, n.cluster.Endpoints())
	if err != nil {
		return f, err
	}
	defer c.Close()
	var phase atomic.Int32
	var latencies [over + 1][busyCallers][]time.Duration
	writers, ctx := errgroup.WithContext(ctx)
	for caller := range busyCallers {
		writers.Go(func() error {
			key, value := make([]byte, keyBytes), make([]byte, n.o.valueBytes)
			for phase.Load() != over {
				i := rand.IntN(n.o.keys)
				keyOf(key, i)
				fillValue(value, i)
				began := time.Now()
				if _, err := c.Set(ctx, key, value); err != nil {
					return err
				}
				own := &latencies[phase.Load()][caller]
				*own = append(*own, time.Since(began))
			}
			return nil
		})
	}
	time.Sleep(time.Second)
	phase.Store(beforeSnapshot)
	before, residentBefore := n.watch(ctx, false)
	phase.Store(duringSnapshot)
	during, resident := n.watch(ctx, true)
	phase.Store(over)
	if err := writers.Wait(); err != nil {
		return f, err
	}
	if residentBefore == 0 {
		return f, errors.New("a snapshot began within the first second of writes, so there is no baseline: use smaller values or more keys")
	}
	f = busyFigure{Before: writesOf(latencies[beforeSnapshot][:], before), During: writesOf(latencies[duringSnapshot][:], during),
		Seconds: during.Seconds(), Extra: (resident - residentBefore) / float64(n.o.keys*(keyBytes+n.o.valueBytes))}
	log.Printf("  %.0f and %.0f writes/s, p99.9 %.1f and %.1f ms; %.1f s, %.1f %% more memory", f.Before.PerSecond, f.During.PerSecond, f.Before.P999Ms, f.During.P999Ms, f.Seconds, 100*f.Extra)
	return f, nil
}

const busyCallers = 256

// watch returns for how long a snapshot was being written, or was not, and the most that the node had of resident
// memory meanwhile.
func (n *node) watch(ctx context.Context, snapshotting bool) (took time.Duration, most float64) {
	began := time.Now()
	for ; n.snapshotting() == snapshotting && ctx.Err() == nil; time.Sleep(glance) {
		resident, _ := proc.ResidentBytes(n.Pid()) // the callers tell of a node that is gone
		most = max(most, resident)
	}
	return time.Since(began), most
}

func writesOf(latencies [][]time.Duration, took time.Duration) writesFigure {
	all := slices.Concat(latencies...)
	return writesFigure{PerSecond: float64(len(all)) / took.Seconds(), P999Ms: percentile999(all) / 1e3}
}
