package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/plot"
	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

var plotColors = map[string]plot.Color{nameEtcd: plot.LightBlue, nameRedis: plot.DarkBlue,
	nameJoined: plot.Grey, nameOstraka: plot.Orange}

// drawPlot returns the report as SVG: for each workload a panel of throughput, and one of p99.
func drawPlot(r *report) []byte {
	m, s := r.Machine, r.Settings
	f := plot.Figure{Notes: []string{fmt.Sprintf("%s · %d cores, one disk (%s, fdatasync %.0f µs), client on the same "+
		"machine · keys %d B, values %d B · medians of %d rounds of %gs, lines: range", r.Began.Format(time.DateOnly),
		m.Cores, m.FileSystem, m.SyncP50, s.KeySize, s.ValueSize, s.Rounds, s.DurationSeconds)}}
	var names []string
	for _, system := range r.Systems {
		names = append(names, title(system.Name))
		version, _, _ := strings.Cut(system.Version, " ")
		label := title(system.Name) + " " + strings.TrimRight(version, ",")
		if system.Caveat != "" { // it promises less than the title says
			label += "*"
			f.Notes = append(f.Notes, "* "+title(system.Name)+": "+system.Caveat)
		}
		f.Legend = append(f.Legend, plot.Label{Name: label, Color: plotColors[system.Name]})
	}
	f.Title = fmt.Sprintf("%s: %d nodes each, writes replicated and synced before the response, linearizable reads",
		strings.Join(names, ", "), s.Nodes)
	if s.Batch > 1 {
		f.Notes = append(f.Notes, fmt.Sprintf("%d keys a call; an operation is one key", s.Batch))
	}
	for _, w := range s.Workloads {
		f.Panels = append(f.Panels,
			panelOf(r, w, "operations per second", func(s summary) stats.Spread { return s.OpsPerSecond }),
			panelOf(r, w, "p99 in milliseconds", func(s summary) stats.Spread { return s.P99 }))
	}
	return f.SVG()
}

func panelOf(r *report, workload, unit string, figure func(summary) stats.Spread) plot.Panel {
	p := plot.Panel{Title: workload + ": " + unit}
	for _, callers := range r.Settings.Callers {
		p.Categories = append(p.Categories, fmt.Sprintf("%d callers", callers))
	}
	for _, system := range r.Systems {
		bars := plot.Series{Color: plotColors[system.Name], Values: make(map[int]stats.Spread)}
		for _, s := range r.Summaries {
			if s.System == system.Name && s.Workload == workload {
				bars.Values[slices.Index(r.Settings.Callers, s.Callers)] = figure(s)
			}
		}
		p.Bars = append(p.Bars, bars)
	}
	return p
}
