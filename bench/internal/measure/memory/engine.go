package memory

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/proc"
	"github.com/ostraka-db/ostraka/bench/internal/stats"
	"github.com/ostraka-db/ostraka/store"
)

// storeFigure is what one filled store costs.
type storeFigure struct {
	RSSBytesPerKey  float64           `json:"rss_bytes_per_key"` // see residentGrowth
	Memory          store.MemoryStats `json:"memory"`
	InsertNs        float64           `json:"insert_ns"`
	OverwriteNs     float64           `json:"overwrite_ns"`
	GetNs           float64           `json:"get_ns"`
	GetFloorNs      float64           `json:"get_floor_ns"` // see bareArrays
	GetAloneFloorNs float64           `json:"get_alone_floor_ns"`
	GetManyNs       float64           `json:"get_many_ns"` // of each, store.WarmMax at a time
	OverwriteManyNs float64           `json:"overwrite_many_ns"`
	ScanMillion     float64           `json:"scan_million_keys_per_second"`
	GCCPUMs         float64           `json:"gc_cpu_ms"`   // of one cycle
	GCPauseMs       float64           `json:"gc_pause_ms"` // the longest
	HeapMB          float64           `json:"heap_mb"`
	Snapshots       []snapshotFigure  `json:"snapshots"` // by round
}

// snapshotFigure is a snapshot that is written to a file beside overwrites.
type snapshotFigure struct {
	FreezeUs     float64 `json:"freeze_us"`
	MBs          float64 `json:"mb_per_second"`
	Writes       float64 `json:"writes_per_second"`
	Extra        float64 `json:"extra"` // memory, by keys and values, at most
	BeforeP999Us float64 `json:"write_p999_us_before"`
	DuringP999Us float64 `json:"write_p999_us_during"`
	// FloorP999Us is while a file as large is written that has nothing to do with the store.
	FloorP999Us float64 `json:"write_p999_us_floor"`
}

type loadFigure struct {
	Seconds        float64 `json:"seconds"`
	MBs            float64 `json:"mb_per_second"`
	RSSBytesPerKey float64 `json:"rss_bytes_per_key"`
}

type churnFigure struct {
	LiveMB   float64 `json:"live_mb"`
	RSSRatio float64 `json:"rss_ratio"` // by keys and values
	Ops      int     `json:"ops"`

	Memory store.MemoryStats `json:"memory"`
	Keys   int64             `json:"keys"`
	HeapMB float64           `json:"heap_mb"`
}

// residentAtStart is this program's own code and tables, which are no part of a store.
var residentAtStart, _ = proc.ResidentBytes(os.Getpid())

// residentGrowth is by how many bytes the whole process has grown, after a collection.
func residentGrowth() (float64, error) {
	debug.FreeOSMemory()
	now, err := proc.ResidentBytes(os.Getpid())
	return now - residentAtStart, err
}

func newStore() *store.Store {
	s := store.New(store.MaxLimits())
	for slot := range uint16(store.SlotCount) {
		s.Own(slot)
	}
	return s
}

// timed times n operations and returns nanoseconds for each.
func timed(n int, op func(i int)) float64 {
	start := time.Now()
	for i := range n {
		op(i)
	}
	return float64(time.Since(start).Nanoseconds()) / float64(n)
}

func fillAndMeasure(o options) (f storeFigure, err error) {
	s := newStore()
	op := store.Op{Kind: store.OpSet, Key: make([]byte, keyBytes), Value: make([]byte, o.valueBytes)}
	f.InsertNs = timed(o.keys, func(i int) {
		fillValue(op.Value, i)
		s.Apply(keyOf(op.Key, i), &op)
	})
	rss, err := residentGrowth()
	if err != nil {
		return f, err
	}
	f.RSSBytesPerKey, f.Memory = rss/float64(o.keys), s.MemoryStats()

	if err := f.operations(s, o); err != nil {
		return f, err
	}
	f.collect()
	f.Snapshots = make([]snapshotFigure, o.rounds)
	for i := range f.Snapshots {
		if err := f.Snapshots[i].measure(s, o); err != nil {
			return f, err
		}
	}
	return f, nil
}

// operations times scans, and gets and overwrites of random keys, in turns: a shared machine's memory is not as fast in
// one second as in the next.
func (f *storeFigure) operations(s *store.Store, o options) error {
	const turns, groups = 15, 10_000
	bare, unmap, err := newBareArrays(o.keys, o.valueBytes)
	if err != nil {
		return err
	}
	dst := make([]byte, 0, o.valueBytes)
	op := store.Op{Kind: store.OpSet, Value: make([]byte, o.valueBytes)}
	get := func(p store.Place) {
		if _, _, ok := s.Get(p.Slot, p.Key, dst); !ok {
			panic("a key is missing")
		}
	}
	overwrite := func(p store.Place) {
		op.Key = p.Key
		s.ApplyInto(new(store.Result), p.Slot, &op)
	}
	cold := func([]store.Place) {}
	kinds := []struct {
		ns   *float64
		warm func([]store.Place)
		do   func(store.Place)
	}{
		{&f.GetFloorNs, cold, func(p store.Place) { bare.get(p.Key, dst) }},
		{&f.GetAloneFloorNs, cold, func(p store.Place) { bare.getAlone(p.Key, dst) }},
		{&f.GetNs, cold, get}, {&f.GetManyNs, s.Warm, get},
		{&f.OverwriteNs, cold, overwrite}, {&f.OverwriteManyNs, s.WarmForWrites, overwrite},
	}
	var keys [store.WarmMax][keyBytes]byte
	var places [store.WarmMax]store.Place
	took := make([][]float64, len(kinds))
	var scans []float64
	for turn := range byte(turns) {
		scans = append(scans, scanPrefixes(s, turn<<4, (turn+1)<<4))
		f.ScanMillion = stats.Median(scans)
		for i, kind := range kinds {
			took[i] = append(took[i], timed(groups, func(int) {
				for j := range places {
					places[j] = store.Place{Slot: keyOf(keys[j][:], rand.IntN(o.keys)), Key: keys[j][:]}
				}
				kind.warm(places[:])
				for _, p := range places {
					kind.do(p)
				}
			}))
			*kind.ns = stats.Median(took[i]) / store.WarmMax
		}
	}
	return unmap()
}

// scanPrefixes scans the keys that begin with each byte in [from, to), and returns millions of them a second.
func scanPrefixes(s *store.Store, from, to byte) float64 {
	scanned, start := 0, time.Now()
	for first := from; first < to; first++ {
		s.Scan([]byte{first}, []byte{first + 1}, 0, 0, func(_, _ []byte, _ store.Meta) bool {
			scanned++
			return true
		})
	}
	return float64(scanned) / time.Since(start).Seconds() / 1e6
}

// collect measures garbage collections.
func (f *storeFigure) collect() {
	const cycles = 5
	cpu := []metrics.Sample{{Name: "/cpu/classes/gc/total:cpu-seconds"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(cpu)
	before := cpu[0].Value.Float64()
	var stats debug.GCStats
	for range cycles {
		runtime.GC()
	}
	metrics.Read(cpu)
	debug.ReadGCStats(&stats)
	f.GCCPUMs = (cpu[0].Value.Float64() - before) * 1000 / cycles
	f.GCPauseMs = float64(slices.Max(stats.Pause[:cycles]).Nanoseconds()) / 1e6
	f.HeapMB = float64(cpu[1].Value.Uint64()) / 1e6
}

// measure overwrites keys all the time, takes a snapshot in the midst of it and writes that out on another goroutine.
func (f *snapshotFigure) measure(s *store.Store, o options) error {
	const window = 2 * time.Second
	if err := os.RemoveAll(o.snapshotPath()); err != nil { // of the round before
		return err
	}
	random := rand.New(rand.NewPCG(3, 4))
	op := store.Op{Kind: store.OpSet, Key: make([]byte, keyBytes), Value: make([]byte, o.valueBytes)}
	pace := newPace(o.writeRate)
	write := func() time.Duration {
		i := random.IntN(o.keys)
		fillValue(op.Value, i)
		slot := keyOf(op.Key, i)
		pace.wait()
		start := time.Now()
		s.Apply(slot, &op)
		return time.Since(start)
	}
	reserved := s.MemoryStats().Reserved
	most := reserved
	// beside writes for as long as a job takes, which is done on another goroutine.
	beside := func(job func()) (latencies []time.Duration, took time.Duration) {
		latencies = make([]time.Duration, 0, 1<<20)
		var done atomic.Bool
		start := time.Now()
		go func() {
			job()
			done.Store(true)
		}()
		for !done.Load() {
			if latencies = append(latencies, write()); len(latencies)%1024 == 0 {
				most = max(most, s.MemoryStats().Reserved)
			}
		}
		return latencies, time.Since(start)
	}
	before, _ := beside(func() { time.Sleep(window) })
	var err error
	floor, _ := beside(func() { err = writeNoise(o.snapshotPath(), s.Stats().Bytes) })
	if err := errors.Join(err, os.Remove(o.snapshotPath())); err != nil {
		return err
	}
	start := time.Now()
	v := s.Freeze()
	defer v.Close()
	f.FreezeUs = float64(time.Since(start).Nanoseconds()) / 1e3
	var bytes int64
	during, took := beside(func() { bytes, err = writeSnapshot(v, o.snapshotPath()) })
	f.MBs, f.Writes = float64(bytes)/1e6/took.Seconds(), float64(len(during))/took.Seconds()
	f.BeforeP999Us, f.FloorP999Us, f.DuringP999Us = percentile999(before), percentile999(floor), percentile999(during)
	f.Extra = float64(most-reserved) / float64(s.Stats().Bytes)
	return err
}

func writeNoise(path string, bytes int64) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = io.CopyN(file, rand.NewChaCha8([32]byte{}), bytes)
	return errors.Join(err, file.Close())
}

func percentile999(latencies []time.Duration) float64 {
	return float64(stats.Percentile(latencies, 99.9).Nanoseconds()) / 1e3
}

// pace spreads writes over time.
type pace struct {
	next time.Time
	gap  time.Duration
}

func newPace(rate int) *pace {
	if rate == 0 {
		return &pace{}
	}
	return &pace{next: time.Now(), gap: time.Second / time.Duration(rate)}
}

// wait spins rather than sleeps: a timer is coarser than the gaps. It lets others run meanwhile.
func (p *pace) wait() {
	if p.gap == 0 {
		return
	}
	for time.Now().Before(p.next) {
		runtime.Gosched()
	}
	p.next = p.next.Add(p.gap)
	if late := time.Now(); p.next.Before(late.Add(-time.Millisecond)) {
		p.next = late // a stall is not made up for by a burst
	}
}

func writeSnapshot(v *store.View, path string) (int64, error) {
	file, err := os.Create(path)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	out := bufio.NewWriterSize(file, 256<<10)
	var items []byte
	for _, slot := range v.Slots() {
		if err := writeSlot(out, v, slot, &items); err != nil {
			return 0, err
		}
	}
	if err := out.Flush(); err != nil {
		return 0, err
	}
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// loadAndMeasure reads the snapshot that fill left, as a restart does.
func loadAndMeasure(o options) (f loadFigure, err error) {
	file, err := os.Open(o.snapshotPath())
	if err != nil {
		return f, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return f, err
	}
	start := time.Now()
	s, err := readSnapshot(bufio.NewReaderSize(file, 256<<10))
	if err != nil {
		return f, err
	}
	took := time.Since(start)
	if s.Stats().Keys != int64(o.keys) {
		return f, fmt.Errorf("%d keys, want %d", s.Stats().Keys, o.keys)
	}
	rss, err := residentGrowth()
	runtime.KeepAlive(s)
	return loadFigure{Seconds: took.Seconds(), MBs: float64(info.Size()) / 1e6 / took.Seconds(), RSSBytesPerKey: rss / float64(o.keys)}, err
}

// churnAndMeasure fills a store and then writes five times as many operations: values of half to one and a half the
// size, a tenth deletes, a tenth with a TTL that ends within the run, and reaping all the while. With such a mix each
// hole is soon filled by another item. If sizes drift, they begin twice as long and come down to that in the first
// half: all pages of the larger ones have to be emptied and given back.
func churnAndMeasure(o options, drift bool) (f churnFigure, err error) {
	s := newStore()
	random := rand.New(rand.NewPCG(5, 6))
	key, value := make([]byte, keyBytes), make([]byte, 3*o.valueBytes)
	fillValue(value, 1)
	f.Ops = 6 * o.keys
	for i := range f.Ops {
		n := i
		if i >= o.keys {
			n = random.IntN(o.keys)
		}
		length := o.valueBytes/2 + random.IntN(o.valueBytes+1)
		if drift {
			length += length * max(f.Ops-2*i, 0) / f.Ops
		}
		op := store.Op{Kind: store.OpSet, Key: key, Value: value[:length]}
		switch random.IntN(10) {
		case 0:
			if i >= o.keys {
				op = store.Op{Kind: store.OpDelete, Key: key}
			}
		case 1:
			op.TTL = 1 + int64(random.IntN(1000))
		}
		s.Apply(keyOf(key, n), &op)
		if i%(f.Ops/3000+1) == 0 {
			s.SetTime(s.Time() + 1)
			for slot, _, ok := s.Due(s.Time()); ok; slot, _, ok = s.Due(s.Time()) {
				s.Reap(slot, s.Time(), 100)
			}
		}
	}
	rss, err := residentGrowth()
	live := float64(s.Stats().Bytes)
	f.LiveMB, f.RSSRatio = live/1e6, rss/live
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	f.Memory, f.Keys, f.HeapMB = s.MemoryStats(), s.Stats().Keys, float64(m.HeapSys)/1e6
	return f, err
}
