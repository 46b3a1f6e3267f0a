package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/raftfsm/wal"
)

type recordedReport struct{ violations []string }

func (r *recordedReport) say(string, ...any) {}

func (r *recordedReport) violation(format string, args ...any) {
	r.violations = append(r.violations, fmt.Sprintf(format, args...))
}

// startNode runs a process that executes some shell commands the first time, and sleeps when it is restarted.
func startNode(t *testing.T, firstTime string) (*node, *recordedReport) {
	t.Helper()
	dir := t.TempDir()
	p := &cluster.Process{ID: "n1", Binary: filepath.Join(dir, "server"), LogPath: filepath.Join(dir, "log")}
	script := fmt.Sprintf("#!/bin/sh\nif mkdir %s/started 2>/dev/null; then %s; fi\nexec sleep 600\n", dir, firstTime)
	must(t, os.WriteFile(p.Binary, []byte(script), 0o755))
	must(t, p.Start())
	t.Cleanup(func() { must(t, p.Kill()) })
	report := new(recordedReport)
	return &node{process: p, report: report}, report
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func TestExitsAreJudgedAndNodesRestarted(t *testing.T) {
	exit := func(status int, cause any) string { return fmt.Sprintf("echo \"%v\"; exit %d", cause, status) }
	healthy := func(*node) {}
	hung := func(n *node) { n.frozen = true }
	thawed := func(n *node) { n.lastStall = time.Now() }
	failed := func(n *node) { n.diskFailed = true }
	for name, tc := range map[string]struct {
		state    func(*node)
		exit     string
		designed bool
	}{
		"stall on a hung disk":       {hung, exit(1, wal.ErrStalled), true},
		"stall seen after the thaw":  {thawed, exit(1, storage.ErrStalled), true},
		"error on a failed disk":     {failed, exit(1, "input/output error"), true},
		"stall without a fault":      {healthy, exit(1, wal.ErrStalled), false},
		"stall long after the thaw":  {func(n *node) { n.lastStall = time.Now().Add(-time.Hour) }, exit(1, wal.ErrStalled), false},
		"other error on a hung disk": {hung, exit(1, "unknown entry"), false},
		"panic on a failed disk":     {failed, exit(2, "panic: oops"), false},
		"clean exit":                 {healthy, exit(0, "bye"), false},
		"killed by somebody else":    {healthy, "kill -9 $$", false},
	} {
		t.Run(name, func(t *testing.T) {
			n, report := startNode(t, tc.exit)
			eventually(t, "the process exits", func() bool { return !n.process.Running() })
			tc.state(n)
			must(t, n.supervise())
			n.restartAt = time.Time{}
			must(t, n.supervise())
			if want := map[bool]int{false: 1}[tc.designed]; len(report.violations) != want {
				t.Errorf("violations %q, want %d", report.violations, want)
			}
			if !n.process.Running() {
				t.Error("the node was not restarted")
			}
		})
	}
}

func TestKillDoesNotHideACrash(t *testing.T) {
	n, report := startNode(t, "echo panic: oops; exit 2")
	eventually(t, "the process exits", func() bool { return !n.process.Running() })
	n.hold()
	must(t, n.kill())
	if len(report.violations) != 1 || !strings.Contains(report.violations[0], "panic: oops") {
		t.Errorf("violations %q", report.violations)
	}
}

func TestOverlappingFaultsOnOneNode(t *testing.T) {
	n, report := startNode(t, "true")
	n.hold()
	n.hold()
	must(t, n.kill())
	must(t, n.release())
	if n.process.Running() {
		t.Error("restarted while a fault holds it down")
	}
	must(t, n.release())
	if !n.process.Running() || len(report.violations) > 0 {
		t.Fatalf("not restarted, or violations %q", report.violations)
	}

	stopped := func() bool {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.process.Pid()))
		must(t, err)
		return strings.Contains(string(stat), ") T ")
	}
	eventually(t, "the shell has become sleep", func() bool {
		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", n.process.Pid()))
		return string(name) == "sleep\n"
	})
	must(t, n.pause())
	must(t, n.pause())
	eventually(t, "the process stops", stopped)
	must(t, n.resume())
	if !stopped() {
		t.Error("resumed while a fault pauses it")
	}
	must(t, n.resume())
	eventually(t, "the process runs", func() bool { return !stopped() })
}
