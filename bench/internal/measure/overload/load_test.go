package overload

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

// TestEveryDueCallIsCounted: a target that stands still for a second leaves late calls, refused ones and ones that
// could not be sent, and the generator neither waits for it nor has more under way than it may. Afterwards the recovery
// is seen where it was.
func TestEveryDueCallIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var inFlight, most atomic.Int64
		target := func(n uint64) error {
			most.Store(max(most.Load(), inFlight.Add(1)))
			defer inFlight.Add(-1)
			if at := time.Since(began); at >= time.Second && at < 2*time.Second {
				if n%2 == 0 {
					return &client.OverloadedError{}
				}
				time.Sleep(time.Second)
			}
			time.Sleep(time.Millisecond)
			return nil
		}
		s := stage{rate: 1000, duration: 4 * time.Second, deadline: 100 * time.Millisecond, inFlightMax: 200}
		o := s.run(context.Background(), []call{target, target})
		if o.Due != 4000 || o.Good+o.Late+o.Refused+o.Unknown+o.Unsent != o.Due {
			t.Errorf("%d due: %s", o.Due, o)
		}
		if o.Good < 2900 || o.Late == 0 || o.Refused == 0 || o.Unsent == 0 || most.Load() > 200 {
			t.Errorf("%d at once: %s", most.Load(), o)
		}
		if at := o.recovered(); at != 2*time.Second && at != 2*time.Second+windowLength {
			t.Errorf("recovered at %s", at)
		}
	})
}

func TestReportIsDrawn(t *testing.T) {
	o := &Outcome{Rate: 10, Seconds: 1, Due: 10, Good: 9, Refused: 1, Goodput: 9, P50: 1000, P99: 2000}
	r := &report{Loads: []*loadReport{{Load: "writes", Sustainable: o, Peak: o, Stages: []stageReport{{1, o, 9}, {10, o, 3}}}}}
	if svg := string(r.draw()); strings.Count(svg, "<polyline") != 3 || strings.Contains(svg, "NaN") {
		t.Error(svg)
	}
	var table strings.Builder
	if r.writeTable(&table); !strings.Contains(table.String(), "| 10 | 10 | 9 | 100 % | 33 % | 1.0 | 2.0 | 0.0 % | 10.0 % |") {
		t.Error(table.String())
	}
}
