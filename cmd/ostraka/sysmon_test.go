package main

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestWithSchedtrace(t *testing.T) {
	for _, c := range []struct{ before, want []string }{
		{[]string{"HOME=/"}, []string{"HOME=/", "GODEBUG=schedtrace=2147483647"}},
		{[]string{"GODEBUG=", "HOME=/"}, []string{"HOME=/", "GODEBUG=schedtrace=2147483647"}},
		{[]string{"GODEBUG=gctrace=1", "HOME=/"}, []string{"HOME=/", "GODEBUG=gctrace=1,schedtrace=2147483647"}},
		{[]string{"GODEBUG=gctrace=1,schedtrace=0"}, nil},
	} {
		got, needed := withSchedtrace(c.before, tracePeriod)
		if !slices.Equal(got, c.want) || needed != (c.want != nil) {
			t.Errorf("%q: %q, %t; want %q", c.before, got, needed, c.want)
		}
		if again, needed := withSchedtrace(got, tracePeriod); needed && c.want != nil {
			t.Errorf("%q needs it again: %q", got, again)
		}
	}
}

// With a period shorter than the machine's uptime, a trace line is due as soon as the process starts.
func TestSchedulerTraceIsNotPrinted(t *testing.T) {
	const envChild = "TEST_SYSMON_CHILD"
	if os.Getenv(envChild) != "" {
		keepSysmonAwake(monotonic() / 2)
		time.Sleep(50 * time.Millisecond) // several ticks of the monitor
		fmt.Fprintln(os.Stderr, "a log line with", os.Getenv("GODEBUG"))
		go panic("a crash")
		select {}
	}
	if runtime.GOOS != "linux" {
		t.Skip("the setting is for Linux")
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), envChild+"=1", "GODEBUG=")
	out, _ := child.CombinedOutput()
	// A crash report includes the scheduler's state, so only what comes before it must be clean.
	if text := string(out); !strings.HasPrefix(text, "a log line with schedtrace=") ||
		strings.Count(text, "panic: a crash") != 1 {
		t.Errorf("got:\n%s", out)
	}
}
