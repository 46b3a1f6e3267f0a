package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// withFaults replaces the table for a test, and returns a run that can inject them.
func withFaults(t *testing.T, table ...*fault) *torture {
	before := faults
	t.Cleanup(func() { faults = before })
	faults = table
	return &torture{struck: make(map[string]int)}
}

// timedFault takes a while to begin and to end, and records how long it was in effect.
type timedFault struct {
	toBegin, toEnd time.Duration
	from, to       time.Time
}

func (f *timedFault) named(name string) *fault {
	return &fault{name: name,
		begin: func(context.Context, *torture, action) error {
			time.Sleep(f.toBegin)
			f.from = time.Now()
			return nil
		},
		end: func(context.Context, *torture, action) error {
			f.to = time.Now()
			time.Sleep(f.toEnd)
			return nil
		}}
}

func TestFaultLastsItsTimeWhateverItsPartnerDoes(t *testing.T) {
	const hold = 6 * time.Second
	timings := []timedFault{{}, {toBegin: 5 * time.Second}, {toBegin: time.Minute}, {toEnd: time.Minute}}
	for _, first := range timings {
		for _, second := range timings {
			synctest.Test(t, func(t *testing.T) {
				run := withFaults(t, first.named("first"), second.named("second"))
				if err := run.inject(t.Context(), []action{{Fault: "first"}, {Fault: "second"}}, hold); err != nil {
					t.Fatal(err)
				}
				if first.to.Sub(first.from) != hold || second.to.Sub(second.from) != hold {
					t.Errorf("%+v and %+v did not both last %s", first, second, hold)
				}
				if second.from.Sub(first.from) != second.toBegin {
					t.Errorf("%+v did not begin as soon as %+v was in effect", second, first)
				}
			})
		}
	}
}

// Nothing stays broken because a step has failed or the run was interrupted.
func TestEveryFaultIsEnded(t *testing.T) {
	errStep := errors.New("the step failed")
	ended := make(chan string, 2)
	fail := func(context.Context, *torture, action) error { return errStep }
	end := func(_ context.Context, _ *torture, a action) error {
		ended <- a.Fault
		return errStep
	}
	run := withFaults(t, &fault{name: "one", begin: fail, end: end}, &fault{name: "other", end: end})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := run.inject(ctx, []action{{Fault: "one"}, {Fault: "other"}}, time.Hour)
	if !errors.Is(err, errStep) || len(ended) != 2 {
		t.Errorf("%d faults were ended: %v", len(ended), err)
	}
}
