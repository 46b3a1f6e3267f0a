package server

import (
	"context"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"time"
)

// memoryBudgets divide the headroom, which is what a process may take beside Config.MaxMemory. All are in bytes, and
// all are 0 without a limit, which selects each user's default. docs/operations.md states them.
type memoryBudgets struct {
	headroom int64
	// buffers is for the large requests and the unread output of all Redis connections.
	buffers int64
	// replies is for the large replies to reads that have yet to enter those buffers.
	replies int64
	// script is what one run of a script may allocate. Scripts that allocate much take turns.
	script int64
}

const (
	headroomMin = 256 << 20
	// outsideRuntimeBytes is the part of the headroom that is left for the program's code and for the kernel.
	outsideRuntimeBytes = 96 << 20
	// heapLimitInterval is how often the garbage collector's limit is adjusted.
	heapLimitInterval = 100 * time.Millisecond
)

func budgetsFor(maxMemory int64) memoryBudgets {
	if maxMemory == 0 {
		return memoryBudgets{}
	}
	headroom := max(maxMemory/4, headroomMin)
	return memoryBudgets{headroom: headroom, buffers: headroom / 4, replies: headroom / 16, script: headroom / 4}
}

// LimitHeap keeps garbage within the headroom of Config.MaxMemory until ctx ends; without a limit it returns at once.
// It sets the Go runtime's memory limit, so it is for a process that runs nothing but this node. Start it before Run,
// so that it covers the reading of the log.
func (n *Node) LimitHeap(ctx context.Context) {
	if n.cfg.MaxMemory == 0 {
		return
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	ticker := time.NewTicker(heapLimitInterval)
	defer ticker.Stop()
	for {
		limit := budgetsFor(n.cfg.MaxMemory).headroom - outsideRuntimeBytes
		if host := n.Host(); host != nil { // large values are on the heap; holes and copies may exceed the limit
			stores := host.MemoryStats()
			limit += stores.Large + stores.Scans - max(stores.Taken()-n.cfg.MaxMemory, 0)
		}
		debug.SetMemoryLimit(max(limit, heapLimitMin()))
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// heapLimitMin is what the runtime needs, with some room for garbage. Under a lower limit it would collect all the
// time, and free nothing.
func heapLimitMin() int64 {
	samples := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"}}
	runtimemetrics.Read(samples)
	live, overhead := samples[0].Value.Uint64(), samples[1].Value.Uint64()
	for _, heap := range samples[2:] {
		overhead -= heap.Value.Uint64()
	}
	return int64(overhead + live + max(live/8, 16<<20))
}
