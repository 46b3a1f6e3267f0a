package main

import (
	"context"
	"errors"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

const (
	// maxMemoryMiB is every node's --max-memory: small, so that it is soon full, and more than the load writes in hours.
	maxMemoryMiB = 64
	// besideMiB is what docs/operations.md tells to leave for all else that a process needs. The kernel ends one that
	// takes more.
	besideMiB = 256
	// fullMax bounds how long it may take to fill memory, and to make room.
	fullMax = 30 * time.Second
)

// limitMemory has the kernel bound the memory of each node's process, where it can: what no node may pass then holds
// under every fault.
func (t *torture) limitMemory() {
	var err error
	if t.groups, err = cluster.BoundMemory((maxMemoryMiB+besideMiB)<<20, t.names...); err != nil {
		t.say("no memory limits: they need root and cgroups: %v", err)
	}
}

// checkKilled looks for nodes that the kernel has ended since it was last asked.
func (t *torture) checkKilled() {
	for _, node := range t.names {
		if n := t.groups.KilledForMemory(node); n > t.killed[node] {
			t.killed[node] = n
			t.violation("%s used more than %d MiB and was OOM-killed; --max-memory is %d MiB", node, maxMemoryMiB+besideMiB, maxMemoryMiB)
		}
	}
}

// fillMemory has the cluster filled until it refuses to take more. All other clients go on: what they do to keys that
// exist must work.
func fillMemory(ctx context.Context, t *torture, _ action) error {
	filling, cancel := context.WithTimeout(ctx, fullMax)
	defer cancel()
	began := time.Now()
	err := t.load.Fill(filling)
	switch {
	case errors.Is(err, client.ErrMemory):
		t.say("memory is full after %.1fs: %v", time.Since(began).Seconds(), err)
	case ctx.Err() == nil && t.oneFault:
		t.violation("the memory limit refused no write within %s: %v", fullMax, err)
	}
	return nil
}

func freeMemory(ctx context.Context, t *torture, _ action) error {
	limit := fullMax
	if !t.oneFault { // the partner may keep the cluster down for a while yet
		limit += time.Minute
	}
	freeing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := t.load.MakeRoom(freeing); err != nil && ctx.Err() == nil {
		t.violation("writes are still refused %s after deleting keys: %v", limit, err)
	}
	return nil
}
