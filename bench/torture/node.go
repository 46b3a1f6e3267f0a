package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

// node is one machine of a run. The faults of a round run concurrently and may hit the same node, so it counts their
// effects: it stays down while any fault holds it down, and paused while any fault pauses it. Nothing else starts or
// kills its process. Safe for concurrent use.
type node struct {
	process *cluster.Process
	disk    *cluster.Disk // nil: the machine has no loop devices
	report  reporter

	mu sync.Mutex
	// holds and pauses count the faults that keep the process down, and paused.
	holds, pauses int
	// down: the process is not expected to run. It was stopped by a fault, or its exit has been judged.
	down bool
	// spare: the machine has no node, and is held down.
	spare bool
	// generation counts the nodes that were added on this machine, and the one that it began with.
	generation int
	// diskFailed: writes fail, after a power cut or an injected error.
	diskFailed bool
	// frozen: writes hang. lastStall is when that or a pause last ended.
	frozen    bool
	lastStall time.Time
	// restartAt keeps a process that crashes at startup from flooding the report.
	restartAt time.Time
	// clock is nil until a fault sets the process's clock. skew is the sum of the faults on it.
	clock *clock
	skew  skew
}

// reporter takes a run's progress lines and violations, from any goroutine.
type reporter interface {
	say(format string, args ...any)
	violation(format string, args ...any)
}

const (
	// fatalStatus is the exit status of a node that cannot continue. A panic's is 2.
	fatalStatus = 1
	// stallCause is in the last log line of a node that exits because a write took too long.
	stallCause = "the disk does not answer"
	// stallGrace is how long after a stall that exit may show: a process cannot finish exiting while a thread waits
	// for a frozen disk, and a paused one has to run again first.
	stallGrace = 10 * time.Second
	// crashBackoff delays the restart after an unexpected exit.
	crashBackoff = time.Second
	// pollInterval is the pause between two checks of a condition.
	pollInterval = 20 * time.Millisecond
	// startMax bounds how long a process may take to listen.
	startMax = 30 * time.Second
)

// supervise does what an init system would: it restarts a process that is not running, unless a fault holds it down.
func (n *node) supervise() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.judgeExitLocked()
	if !n.down || n.holds > 0 || time.Now().Before(n.restartAt) {
		return nil
	}
	if err := n.process.Start(); err != nil {
		n.restartAt = time.Now().Add(crashBackoff)
		return err
	}
	n.down, n.clock = false, nil // a new process has the machine's time
	return nil
}

// judgeExitLocked reports a process that has exited by itself. By design it does so only when its disk fails, or when
// a write takes too long, which a pause brings about too. Every other exit is a violation.
func (n *node) judgeExitLocked() {
	if n.down || n.process.Running() {
		return
	}
	n.down = true
	status, cause := n.process.ExitCode(), exitCause(n.process.LogPath)
	stalled := n.frozen || n.pauses > 0 || time.Since(n.lastStall) < stallGrace
	if status == fatalStatus && (n.diskFailed || stalled && strings.Contains(cause, stallCause)) {
		n.report.say("%s exited as designed: %s", n.process.ID, cause)
		return
	}
	n.restartAt = time.Now().Add(crashBackoff)
	n.report.violation("%s exited unexpectedly with status %d: %s", n.process.ID, status, cause)
}

// hold keeps the process from being restarted until release.
func (n *node) hold() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holds++
}

// release undoes hold, and restarts the process if no other fault holds it down.
func (n *node) release() error {
	n.mu.Lock()
	n.holds--
	n.mu.Unlock()
	return n.supervise()
}

// kill sends SIGKILL and waits for the exit. Call hold first.
func (n *node) kill() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.killLocked()
}

func (n *node) killLocked() error {
	n.judgeExitLocked() // the kill must not hide a crash before it
	n.down = true
	return errors.Join(n.thawLocked(), n.process.Kill()) // a process that writes to a frozen disk cannot die
}

// terminate sends SIGTERM and returns the exit status. Call hold first.
func (n *node) terminate(ctx context.Context) (status int, err error) {
	n.mu.Lock()
	n.judgeExitLocked()
	wasDown := n.down
	n.down = true
	n.mu.Unlock()
	if wasDown {
		return 0, nil
	}
	if status, err = n.process.Terminate(ctx); err != nil {
		err = errors.Join(err, n.kill())
	}
	return status, err
}

// makeSpare kills the process, and holds it down until startBlank.
func (n *node) makeSpare() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holds++
	n.spare = true
	return n.killLocked()
}

// startBlank starts a node with a new ID and no data on the spare machine of that name.
func (n *node) startBlank(name string) error {
	n.mu.Lock()
	n.spare = false
	if n.generation++; n.generation > 1 {
		n.process.ID = fmt.Sprint(name, "-", n.generation)
	}
	n.restartAt = time.Time{}
	n.mu.Unlock()
	return errors.Join(n.deleteData(), n.release())
}

// deleteData empties the data directory of a process that is held down.
func (n *node) deleteData() error {
	entries, err := os.ReadDir(n.process.DataDir)
	for _, e := range entries {
		if e.Name() != "lost+found" { // of the disk, not of the node
			err = errors.Join(err, os.RemoveAll(filepath.Join(n.process.DataDir, e.Name())))
		}
	}
	return err
}

func (n *node) pause() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pauses++
	return n.process.Pause()
}

func (n *node) resume() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.pauses--; n.pauses > 0 {
		return nil
	}
	n.lastStall = time.Now()
	return n.process.Resume()
}

func (n *node) freeze() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.frozen = true
	return n.disk.Freeze()
}

func (n *node) thaw() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.thawLocked()
}

func (n *node) thawLocked() error {
	if !n.frozen {
		return nil
	}
	n.frozen, n.lastStall = false, time.Now()
	return n.disk.Thaw()
}

// breakDisk makes writes fail in the given way, and holds the process down until repairDisk.
func (n *node) breakDisk(how func(*cluster.Disk) error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.judgeExitLocked() // the disk must not excuse a crash before it
	n.holds++
	n.diskFailed = true
	return how(n.disk)
}

// repairDisk remounts the disk with what had been synced.
func (n *node) repairDisk() error {
	n.mu.Lock()
	err := errors.Join(n.killLocked(), n.disk.Restore())
	n.diskFailed = false
	n.mu.Unlock()
	return errors.Join(err, n.release())
}

// awaitListening waits until the process takes connections, across restarts.
func (n *node) awaitListening(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	for {
		err := n.process.AwaitListening(ctx)
		if err == nil || ctx.Err() != nil {
			return err
		}
		pauseFor(ctx, pollInterval)
	}
}

// exitCause returns the line of a log that best explains an exit: a panic, else an error near the end, else the last.
func exitCause(path string) string {
	if line := panicIn(path); line != "" {
		return line
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(data)), "\n")
	lines = lines[max(0, len(lines)-causeLines):]
	cause := lines[len(lines)-1]
	for _, line := range lines {
		if strings.Contains(line, stallCause) {
			return line
		}
		if strings.Contains(line, "ERROR") {
			cause = line
		}
	}
	return cause
}

// causeLines is how far from a log's end the cause may be: other goroutines go on logging until the process exits.
const causeLines = 20

// panicIn returns the first line of a Go panic or data race in a log; empty: there is none.
func panicIn(path string) string {
	data, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	for line := range strings.SplitSeq(string(data), "\n") {
		if strings.HasPrefix(line, "panic:") || strings.HasPrefix(line, "fatal error:") ||
			strings.Contains(line, "WARNING: DATA RACE") {
			return line
		}
	}
	return ""
}
