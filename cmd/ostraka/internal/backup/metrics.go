package backup

import (
	"fmt"
	"net/http"
	"time"
)

// Lag is the age of the oldest acknowledged write that the backup may lack.
func (f *Follower) Lag() time.Duration { return max(time.Since(time.UnixMilli(f.coveredMs.Load())), 0) }

// ServeMetrics answers with the Follower's metrics in Prometheus's text format.
func (f *Follower) ServeMetrics(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	for _, m := range []struct {
		name, kind, help string
		value            float64
	}{
		{"ostraka_backup_lag_seconds", "gauge", "Age of the oldest acknowledged write that the backup may lack.",
			f.Lag().Seconds()},
		{"ostraka_backup_changes_total", "counter", "Changes of keys that were stored.", float64(f.changes.Load())},
		{"ostraka_backup_bases_total", "counter", "Bases that were completed.", float64(f.bases.Load())},
		{"ostraka_backup_errors_total", "counter", "Failures of the cluster or the target.",
			float64(f.failures.Load())},
	} {
		fmt.Fprintf(w, "# HELP %[1]s %[2]s\n# TYPE %[1]s %[3]s\n%[1]s %[4]g\n", m.name, m.help, m.kind, m.value)
	}
}
