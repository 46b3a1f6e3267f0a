package memory

import (
	"fmt"
	"strings"

	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

// report is everything measured; JSON names are for scripts. Of a part that was left out there is nil.
type report struct {
	Keys       int           `json:"keys"`
	KeyBytes   int           `json:"key_bytes"`
	ValueBytes int           `json:"value_bytes"`
	Store      *storeFigure  `json:"store,omitempty"`
	Load       *loadFigure   `json:"store_load,omitempty"`
	Churn      *churnFigure  `json:"store_churn,omitempty"`
	Drift      *churnFigure  `json:"store_drift,omitempty"`
	Node       *nodeFigure   `json:"node,omitempty"`
	Redis      *serverFigure `json:"redis,omitempty"`
}

func (r *report) print() {
	fmt.Printf("%d keys of %d bytes, values of %d\n", r.Keys, r.KeyBytes, r.ValueBytes)
	if r.Store != nil {
		r.printStore()
	}
	if r.Node != nil {
		r.printNode()
	}
	if r.Redis != nil {
		r.printRedis()
	}
}

func (r *report) printStore() {
	s := r.Store
	table("the store alone")
	row("resident bytes per key; overhead", "%.0f; %.0f", s.RSSBytesPerKey, s.RSSBytesPerKey-float64(r.KeyBytes+r.ValueBytes))
	row("resident / live data after churn", "%.3f of %.0f MB", r.Churn.RSSRatio, r.Churn.LiveMB)
	row("the same with drifting sizes", "%.3f of %.0f MB", r.Drift.RSSRatio, r.Drift.LiveMB)
	row("random get, overwrite, insert, one at a time, ns", "%.0f, %.0f, %.0f", s.GetNs, s.OverwriteNs, s.InsertNs)
	row("get from two bare arrays, alone, overlapping, ns", "%.0f, %.0f", s.GetAloneFloorNs, s.GetFloorNs)
	row("random get, overwrite, 32 at a time, ns each", "%.0f, %.0f", s.GetManyNs, s.OverwriteManyNs)
	row("prefix scan, million keys/s", "%.1f", s.ScanMillion)
	row("GC: CPU ms, longest pause ms, heap MB", "%.1f, %.2f, %.0f", s.GCCPUMs, s.GCPauseMs, s.HeapMB)
	of := medians(s.Snapshots)
	row("snapshot: time to freeze, µs", "%.0f", of(func(f snapshotFigure) float64 { return f.FreezeUs }))
	row("write and load, in a plain format, MB/s", "%.0f, %.0f", of(func(f snapshotFigure) float64 { return f.MBs }), r.Load.MBs)
	row("during it: writes/s, extra memory", "%.0f, %.1f %%", of(func(f snapshotFigure) float64 { return f.Writes }),
		of(func(f snapshotFigure) float64 { return 100 * f.Extra }))
	row("p99.9 of a write before and during it, µs", "%.1f, %.1f", of(func(f snapshotFigure) float64 { return f.BeforeP999Us }),
		of(func(f snapshotFigure) float64 { return f.DuringP999Us }))
	row("the same while any other file is written", "%.1f", of(func(f snapshotFigure) float64 { return f.FloorP999Us }))
}

func (r *report) printNode() {
	n := r.Node
	table("a node")
	data := float64(r.Keys) * float64(r.KeyBytes+r.ValueBytes)
	row("time to fill it, s", "%.1f", n.FillSeconds)
	row("disk then, GB; / data; the same at its peak", "%.2f; %.2f; %.2f", float64(n.DiskBytes)/1e9,
		float64(n.DiskBytes)/data, float64(n.DiskBytesPeak)/data)
	row("restart right after it was filled, s", "%.2f", n.BusyRestartSeconds)
	if len(n.Snapshots) == 0 {
		return
	}
	n.print()
	of := medians(n.Snapshots)
	row("snapshot under load: s, extra memory", "%.1f, %.1f %%", of(func(f busyFigure) float64 { return f.Seconds }),
		of(func(f busyFigure) float64 { return 100 * f.Extra }))
	row("writes/s before and during it", "%.0f, %.0f", of(func(f busyFigure) float64 { return f.Before.PerSecond }),
		of(func(f busyFigure) float64 { return f.During.PerSecond }))
	row("p99.9 of a write before and during it, ms", "%.1f, %.1f", of(func(f busyFigure) float64 { return f.Before.P999Ms }),
		of(func(f busyFigure) float64 { return f.During.P999Ms }))
	row("ratio of the two, per round", "%.2f ×", of(func(f busyFigure) float64 { return f.During.P999Ms / f.Before.P999Ms }))
}

func (r *report) printRedis() {
	table("Redis")
	r.Redis.print()
	row("its restart time / the node's", "%.2f ×", stats.Median(r.Redis.RestartSeconds)/stats.Median(r.Node.RestartSeconds))
	if r.Store != nil {
		row("the store's resident memory / Redis's", "%.2f ×", r.Store.RSSBytesPerKey/r.Redis.RSSBytesPerKey)
	}
}

func (f *serverFigure) print() {
	row("resident bytes per key, filled and restarted", "%.0f, %.0f", f.RSSBytesPerKey, f.RestartedRSSBytesPerKey)
	row("restart when idle, s", "%.2f", stats.Median(f.RestartSeconds))
}

const whatWidth, figureWidth = 48, 18

func table(title string) {
	fmt.Println()
	row(title, "")
	row(strings.Repeat("-", whatWidth), "%s", strings.Repeat("-", figureWidth))
}

func row(what, format string, figures ...any) {
	fmt.Printf("| %-*s | %-*s |\n", whatWidth, what, figureWidth, fmt.Sprintf(format, figures...))
}

// medians returns a function for the median of any one figure of the rounds.
func medians[Round any](rounds []Round) func(func(Round) float64) float64 {
	return func(figure func(Round) float64) float64 { return stats.MedianOf(rounds, figure) }
}
