package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// badBuild is a switch of package raftfsm/knownbad and the faults under which it must be caught. A harness that passes
// such a build is worth nothing.
type badBuild struct {
	name   string
	faults []string
	server []string
	moving bool
}

var badBuilds = []badBuild{
	{name: "sync", faults: []string{"power-cut-all", "power-cut-majority"}},
	{name: "follower-gate", faults: []string{"power-cut-while-hung"}},
	{name: "leader-gate", faults: []string{"power-cut-while-hung"}},
	{name: "vote", faults: []string{"kill-all", "kill-majority", "kill-leader"}},
	{name: "confirmation", faults: []string{"stale-leader"}},
	{name: "quorum", faults: []string{"leader-refused"}},
	{name: "apply-order", faults: []string{"kill-one"}},
	{name: "snapshot-key", faults: []string{"kill-one", "kill-all"}, server: []string{"--snapshot-log-bytes", "100000"}},
	{name: "retry-table", faults: []string{"kill-leader", "pause-leader", "kill-all"}},
	{name: "fence", faults: []string{"kill-leader"}, moving: true},
	{name: "no-marker", faults: []string{"kill-leader"}, moving: true},
}

var errNotCaught = errors.New("not caught")

// good is the build that lacks nothing.
const good = "good"

// buildNamed returns a bad build; or the good one, with all faults that strike the bad ones: what catches those must
// not catch it.
func buildNamed(name string) (badBuild, error) {
	whole := badBuild{name: good, moving: true}
	for _, bad := range badBuilds {
		if bad.name == name {
			return bad, nil
		}
		whole.faults = append(whole.faults, bad.faults...)
	}
	if name != good {
		return whole, fmt.Errorf("unknown known-bad build %q", name)
	}
	return whole, nil
}

// selftest runs a bad build until it is caught, for opts.length at most, or the good one for as long. The binary must
// be built with the tag knownbad.
func selftest(ctx context.Context, opts options, name string) error {
	build, err := buildNamed(name)
	if err != nil {
		return err
	}
	after, why, err := catch(ctx, opts, build)
	switch {
	case err != nil:
		return err
	case name == good && why != "":
		return fmt.Errorf("the good build was caught after %s: %s", after, why)
	case name == good:
		fmt.Fprintf(opts.out, "%-14s not caught within %s, as expected\n", name, opts.length)
	case why == "":
		return fmt.Errorf("%w: %s, within %s", errNotCaught, name, opts.length)
	default:
		fmt.Fprintf(opts.out, "%-14s caught after %5.1fs: %s\n", name, after.Seconds(), firstLine(why))
	}
	return nil
}

// selftests runs all builds, each by a process of its own, with its own network: so several go side by side, one for
// every two processors. The good one, which takes longest, comes first.
func selftests(ctx context.Context, opts options) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	turns := make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))
	names := []string{good}
	for _, bad := range badBuilds {
		names = append(names, bad.name)
	}
	var running sync.WaitGroup
	failed := make([]error, len(names))
	for i, name := range names {
		turns <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-turns }()
			run := exec.Command(self, slices.Concat(os.Args[1:], []string{"-selftest", name, "-binary", opts.binary, "-dir", filepath.Join(opts.dir, name)})...)
			run.Stdout, run.Stderr = opts.out, os.Stderr
			run.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
			if err := runToItsEnd(run); err != nil {
				failed[i] = fmt.Errorf("%s: %w", name, err)
			}
		})
	}
	running.Wait()
	return errors.Join(append(failed, ctx.Err())...)
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

// catch runs one bad build; why is empty if it was not caught.
func catch(ctx context.Context, opts options, bad badBuild) (after time.Duration, why string, err error) {
	os.Setenv("OSTRAKA_KNOWN_BAD", bad.name) // the nodes' environment
	defer os.Unsetenv("OSTRAKA_KNOWN_BAD")
	began := time.Now()
	opts.only, opts.untilBad, opts.ledger = bad.faults, true, ""
	opts.moving = bad.moving
	opts.server = slices.Concat(opts.server, bad.server)
	log, err := os.Create(filepath.Join(opts.dir, "torture.log"))
	if err != nil {
		return 0, "", err
	}
	defer log.Close()
	opts.out = log
	r, err := runTorture(ctx, opts)
	if ctx.Err() != nil {
		return 0, "", ctx.Err()
	}
	switch {
	case r != nil && len(r.violations) > 0:
		return r.good, r.violations[0], nil
	case errors.Is(err, errMachine):
		return 0, "", err
	case err != nil: // a cluster that can't be run any more is caught too
		return time.Since(began), err.Error(), nil
	}
	return 0, "", nil
}
