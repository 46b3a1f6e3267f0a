package raftfsm

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/ostraka-db/ostraka/raftfsm/storage"
)

// snapshotPace is how fast the snapshots of a node are written, all together. They share the disk with the log, so it goes by how that grows:
//
//	not at all   as fast as is allowed: nobody waits for the disk
//	slowly       paceLeast
//	fast         twice as fast as the log, so that it has grown by half of all shards' state at most until that is written
type snapshotPace struct {
	most    float64 // bytes a second
	limiter *rate.Limiter

	mu     sync.Mutex
	looked time.Time // when the log's growth was looked at last
	logged uint64    // bytes that it had been given by then
}

const (
	// snapshotSliceBytes is what a snapshot may write at once. Between slices others come to the disk and the processor.
	snapshotSliceBytes = 256 << 10
	// paceLeast is in bytes a second.
	paceLeast = 16 << 20
	// paceWindow is over how long the log's growth is taken, at least.
	paceWindow = 250 * time.Millisecond
)

func newSnapshotPace(bytesPerSecondMax int) *snapshotPace {
	return &snapshotPace{most: float64(bytesPerSecondMax), limiter: rate.NewLimiter(rate.Limit(bytesPerSecondMax), snapshotSliceBytes)}
}

// adjust is told how many bytes the log has been given since ever, and whether a full disk waits for snapshots to let go of them.
func (p *snapshotPace) adjust(logged uint64, short bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	passed := time.Since(p.looked)
	if passed < paceWindow {
		return
	}
	pace := p.most
	if grown := float64(logged-p.logged) / passed.Seconds(); grown > 0 && !short {
		pace = min(max(paceLeast, 2*grown), p.most)
	}
	p.limiter.SetLimit(rate.Limit(pace))
	p.looked, p.logged = time.Now(), logged
}

// paced writes one snapshot at the node's pace, until the context ends.
type paced struct {
	ctx  context.Context
	out  io.Writer
	pace *snapshotPace
	log  *storage.Log
}

func (w *paced) Write(p []byte) (written int, err error) {
	for slice := range slices.Chunk(p, snapshotSliceBytes) {
		w.pace.adjust(w.log.NodeWritten(), w.log.Short())
		if err := w.pace.limiter.WaitN(w.ctx, len(slice)); err != nil {
			return written, err
		}
		n, err := w.out.Write(slice)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}
