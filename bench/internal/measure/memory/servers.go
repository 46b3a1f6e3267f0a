package memory

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/proc"
)

// serverFigure is what the data costs a whole server.
type serverFigure struct {
	RSSBytesPerKey          float64   `json:"rss_bytes_per_key"` // right after it was filled
	RestartSeconds          []float64 `json:"restart_seconds"`   // at rest, by round
	RestartedRSSBytesPerKey float64   `json:"restarted_rss_bytes_per_key"`
}

type nodeFigure struct {
	serverFigure
	// BusyRestartSeconds is of a node that is killed as the last key is in: it has a long log to apply, of new keys only.
	BusyRestartSeconds float64 `json:"busy_restart_seconds"`
	FillSeconds        float64 `json:"fill_seconds"`
	// DiskBytes is what the data directory takes at that moment, and DiskBytesPeak the most it took while being filled.
	DiskBytes     int64        `json:"disk_bytes"`
	DiskBytesPeak int64        `json:"disk_bytes_peak"`
	Snapshots     []busyFigure `json:"snapshots"` // by round
}

// measureServers fills a node, and Redis where there is one, restarts them in turns, and has the node write snapshots
// under load.
func (r *report) measureServers(ctx context.Context, o options) (failed error) {
	n, err := startNode(ctx, o)
	if err != nil {
		return fmt.Errorf("%w; `make build` makes the executable, -binary names another", err)
	}
	defer func() { failed = errors.Join(failed, n.cluster.Close()) }()
	log.Print("a node: fill")
	began, peak := time.Now(), n.watchDisk()
	err = n.fill(ctx)
	r.Node = &nodeFigure{FillSeconds: time.Since(began).Seconds(), DiskBytes: n.diskBytes()}
	if r.Node.DiskBytesPeak = max(peak(), r.Node.DiskBytes); err != nil {
		return err
	}
	if r.Node.RSSBytesPerKey, err = o.residentPerKey(n.Pid()); err != nil {
		return err
	}
	if r.Node.BusyRestartSeconds, err = n.restart(ctx); err != nil || o.only == "loaded" {
		return err
	}
	if err := r.measureRestarts(ctx, n); err != nil {
		return err
	}
	log.Print("a node: writes before a snapshot and during it")
	for range 1 + o.rounds {
		if err := n.rest(ctx); err != nil {
			return err
		}
		f, err := n.busy(ctx)
		if err != nil {
			return err
		}
		r.Node.Snapshots = append(r.Node.Snapshots, f)
	}
	r.Node.Snapshots = r.Node.Snapshots[1:] // in the first one the garbage of the restart goes, which hides what comes
	return nil
}

// rival is a server that is restarted in its turn.
type rival struct {
	name    string
	restart func() (seconds float64, err error)
	pid     func() int
	figure  *serverFigure
}

func (r *report) measureRestarts(ctx context.Context, n *node) error {
	o := n.o
	rivals := []rival{{"a node", func() (float64, error) { return n.restart(ctx) }, n.Pid, &r.Node.serverFigure}}
	if o.redis != "" {
		log.Print("Redis: fill")
		redis, err := startRedis(o)
		if err != nil {
			return fmt.Errorf("redis: %w", err)
		}
		defer redis.stop()
		if err := redis.fill(); err != nil {
			return fmt.Errorf("redis: %w", err)
		}
		r.Redis = new(serverFigure)
		pid := func() int { return redis.process.Pid() }
		if r.Redis.RSSBytesPerKey, err = o.residentPerKey(pid()); err != nil {
			return err
		}
		rivals = append(rivals, rival{"Redis", redis.restart, pid, r.Redis})
	}
	if err := n.rest(ctx); err != nil {
		return err
	}
	for range o.rounds {
		for _, s := range rivals {
			seconds, err := s.restart()
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			log.Printf("%s: restarted in %.2f s", s.name, seconds)
			s.figure.RestartSeconds = append(s.figure.RestartSeconds, seconds)
			if s.figure.RestartedRSSBytesPerKey, err = o.residentPerKey(s.pid()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (o options) residentPerKey(pid int) (float64, error) {
	resident, err := proc.ResidentBytes(pid)
	return resident / float64(o.keys), err
}
