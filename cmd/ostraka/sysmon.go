package main

import (
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Go's monitor thread (runtime.sysmon) parks while a process is idle. The next system call wakes it, and it then polls
// every 20 µs for a millisecond. A node is idle between any two messages, so this happens thousands of times a second
// and costs throughput. With GODEBUG=schedtrace=N the monitor never parks, and polls every 10 ms as in a busy process.
//
// The setting has a side effect: a line on file descriptor 2 whenever the monotonic clock, which counts from boot, is N
// ms past the last such line. N is as large as it can be, and descriptor 2 points to /dev/null for the seconds around
// those moments. The log goes to a duplicate of the descriptor, and so does a crash report meanwhile.
const (
	// tracePeriod is the largest N, about 25 days.
	tracePeriod = math.MaxInt32 * time.Millisecond
	// traceMargin is how long descriptor 2 is muted before and after a line is due.
	traceMargin = 5 * time.Second
	// envStderr tells the restarted process which descriptor duplicates stderr.
	envStderr = "OSTRAKA_INTERNAL_STDERR"
)

// keepSysmonAwake restarts this process with the setting, which the runtime reads only at start. It returns in the
// restarted process, or if the user has set schedtrace. Call it before handling signals: a pending one would be lost.
func keepSysmonAwake(period time.Duration) {
	if runtime.GOOS != "linux" { // elsewhere the runtime has another clock
		return
	}
	if environment, needed := withSchedtrace(os.Environ(), period); needed {
		restart(environment, monotonic() > period-traceMargin)
		return
	}
	fd, err := strconv.Atoi(os.Getenv(envStderr))
	if err != nil {
		return
	}
	os.Unsetenv(envStderr)
	syscall.CloseOnExec(fd)
	original, duplicate := os.Stderr, os.NewFile(uintptr(fd), "/dev/stderr")
	os.Stderr = duplicate
	go func() { // lives as long as the process
		for due := max(period, monotonic()); ; due += period {
			if wait := due - traceMargin - monotonic(); wait > 0 {
				unix.Dup2(fd, unix.Stderr)
				debug.SetCrashOutput(nil, debug.CrashOptions{})
				time.Sleep(wait)
			}
			debug.SetCrashOutput(duplicate, debug.CrashOptions{})
			muteStderr()
			time.Sleep(due + traceMargin - monotonic())
			runtime.KeepAlive(original) // collecting it would close descriptor 2
		}
	}()
}

// restart returns only if it fails. The node is then a little slower.
func restart(environment []string, muted bool) {
	executable, err := os.Executable()
	if err != nil {
		return
	}
	fd, err := unix.Dup(unix.Stderr)
	if err != nil {
		return
	}
	if muted {
		muteStderr()
	}
	syscall.Exec(executable, os.Args, append(environment, fmt.Sprint(envStderr, "=", fd)))
	unix.Dup2(fd, unix.Stderr)
	unix.Close(fd)
}

func muteStderr() {
	if null, err := unix.Open(os.DevNull, unix.O_WRONLY|unix.O_CLOEXEC, 0); err == nil {
		unix.Dup2(null, unix.Stderr)
		unix.Close(null)
	}
}

// monotonic reads the clock that the runtime times the trace by.
func monotonic() time.Duration {
	var now unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
	return time.Duration(now.Nano())
}

// withSchedtrace adds the setting to an environment; false: GODEBUG sets schedtrace already.
func withSchedtrace(environment []string, period time.Duration) ([]string, bool) {
	const name = "GODEBUG="
	settings := fmt.Sprint("schedtrace=", period.Milliseconds())
	changed := make([]string, 0, len(environment)+1)
	for _, v := range environment {
		set, found := strings.CutPrefix(v, name)
		switch {
		case !found:
			changed = append(changed, v)
		case strings.Contains(set, "schedtrace="):
			return nil, false
		case set != "":
			settings = set + "," + settings
		}
	}
	return append(changed, name+settings), true
}
