package workload

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestTTLChecks(t *testing.T) {
	const s = time.Second
	sent := time.Now()
	at := func(d time.Duration) time.Time { return sent.Add(d) }
	found := func(began, left time.Duration) ttlRead {
		return ttlRead{began: at(began), ended: at(began + 5*s), found: true, left: left}
	}
	missing := func(ended time.Duration) ttlRead { return ttlRead{began: at(s), ended: at(ended)} }
	behind := &clockFaults{behind: episodes{open: 1}}
	for name, tc := range map[string]struct {
		reads  []ttlRead
		drift  float64
		clocks *clockFaults
		want   string // empty: no violation
	}{
		"on time":                     {reads: []ttlRead{found(s, 10*s), found(10*s, s), missing(11 * s)}},
		"slow read over the deadline": {reads: []ttlRead{found(9*s, s), missing(10 * s)}},
		"early":                       {reads: []ttlRead{missing(9 * s)}, want: "early"},
		"early within the drift":      {reads: []ttlRead{missing(9 * s)}, drift: 0.1},
		"early with a clock behind":   {reads: []ttlRead{missing(9 * s)}, clocks: behind, want: "early"},
		"back again":                  {reads: []ttlRead{missing(10 * s), found(10*s, s)}, want: "again"},
		"late within the slack":       {reads: []ttlRead{found(11*s+lateSlack, 0)}},
		"late":                        {reads: []ttlRead{found(12*s+lateSlack, 0)}, want: "outlives"},
		"downtime was not counted":    {reads: []ttlRead{found(6*s, 9*s)}, want: "outlives"},
		"late with a clock behind":    {reads: []ttlRead{found(6*s, 9*s)}, clocks: behind},
		"clock was behind before": {reads: []ttlRead{found(6*s, 9*s)},
			clocks: &clockFaults{behind: episodes{lastEnd: at(-s)}}, want: "outlives"},
		"clock was slow just before": {reads: []ttlRead{missing(9 * s)}, clocks: &clockFaults{slow: episodes{lastEnd: at(-s)}}},
	} {
		k := &ttlKey{ttl: 10 * s, sent: sent, acknowledged: at(s)}
		if tc.clocks == nil {
			tc.clocks = new(clockFaults)
		}
		var err error
		for _, read := range tc.reads {
			if err != nil {
				t.Errorf("%s: before the last read: %v", name, err)
			}
			err = k.check(read, tc.drift, tc.clocks)
		}
		if (err == nil) != (tc.want == "") || !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%s: %v, want %q", name, err, tc.want)
		}
	}
}
