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
//	not at all   paceUsualMax: nobody waits for the disk
//	slowly       paceLeast
//	fast         twice as fast as the log, so that it has grown by half of all shards' state at most until that is written; up to paceUsualMax
//
// It is more where a shard would else keep too much in memory, see haste.
type snapshotPace struct {
	most    float64 // bytes a second
	limiter *rate.Limiter

	mu     sync.Mutex
	logged growth // of the node's log
	// needed is the most that any snapshot has called for within paceWindow, and when: several may be written at once.
	needed   float64
	neededAt time.Time
}

const (
	// snapshotSliceBytes is what a snapshot may write at once. Between slices others come to the disk and the processor.
	snapshotSliceBytes = 256 << 10
	// In bytes a second.
	paceLeast    = 16 << 20
	paceUsualMax = 64 << 20
	// paceWindow is over how long a log's growth is taken, at least.
	paceWindow = 100 * time.Millisecond
	// What is overwritten before a snapshot has come to it may take overwrittenShare of a shard's state, and overwrittenBytes in any case.
	overwrittenShare = 0.05
	overwrittenBytes = 16 << 20
)

func newSnapshotPace(bytesPerSecondMax int) *snapshotPace {
	return &snapshotPace{most: float64(bytesPerSecondMax), limiter: rate.NewLimiter(rate.Limit(bytesPerSecondMax), snapshotSliceBytes)}
}

// adjust is told how many bytes the log has been given since ever, whether a full disk waits for snapshots to let go of them, and the pace that memory calls for.
func (p *snapshotPace) adjust(logged uint64, short bool, needed float64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pace := float64(paceUsualMax)
	if grown := p.logged.perSecond(logged); grown > 0 && !short {
		pace = min(max(paceLeast, 2*grown), pace)
	}
	if needed >= p.needed || time.Since(p.neededAt) > paceWindow {
		p.needed, p.neededAt = needed, time.Now()
	}
	p.limiter.SetLimit(rate.Limit(min(max(pace, p.needed), p.most)))
}

// haste is how many times as fast as its own log grows a state of so many bytes is to be written: 5 for a large one.
//
// When a part p of it is written, p/haste of it has been overwritten, if that is all that writes do. Where they go anywhere, 1-p of those old values
// are of slots that have yet to come, and are kept. That is most half way: 1/(4 haste) of the state.
func haste(stateBytes int64) float64 {
	state := float64(stateBytes)
	return state / max(overwrittenShare*state, overwrittenBytes) / 4
}

// growth tells how fast a count grows.
type growth struct {
	looked time.Time
	count  uint64  // then
	latest float64 // a second, in the window that ended then
}

func (g *growth) perSecond(count uint64) float64 {
	if passed := time.Since(g.looked); passed >= paceWindow {
		*g = growth{looked: time.Now(), count: count, latest: float64(count-g.count) / passed.Seconds()}
	}
	return g.latest
}

// paced writes one snapshot at the node's pace, until the context ends.
type paced struct {
	ctx      context.Context
	out      io.Writer
	pace     *snapshotPace
	log      *storage.Log
	haste    float64
	appended growth // of the replica's own part of the log
}

func (w *paced) Write(p []byte) (written int, err error) {
	for slice := range slices.Chunk(p, snapshotSliceBytes) {
		w.pace.adjust(w.log.NodeWritten(), w.log.Short(), w.haste*w.appended.perSecond(w.log.AppendedBytes()))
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
