package main

import (
	"bufio"
	"context"
	_ "embed"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

//go:embed hooks.tcl
var hooks string

// The outcomes that hooks.tcl prints.
const passed, failed, internals, skipped = "passed", "failed", "internals", "skipped"

// caseTimeout ends a unit that hangs where hooks.tcl cannot notice it.
const caseTimeout = 3 * time.Minute

type result struct{ unit, outcome, name, message string }

// parseResult parses a line of the unit's output, and reports whether hooks.tcl printed it.
func parseResult(unit, line string) (result, bool) {
	_, line, _ = strings.Cut(line, "@@\t")
	fields := strings.Split(line, "\t")
	if len(fields) != 3 {
		return result{}, false
	}
	return result{unit, fields[0], fields[1], fields[2]}, true
}

// A suite is Redis's tests, and the server to run them against.
type suite struct {
	source, address string
	cluster         bool
}

// run runs a unit in a client process of the suite. Such a process connects to a coordinator for its work, so run
// plays that part.
func (s *suite) run(ctx context.Context, unit string, record func(result)) error {
	coordinator, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer coordinator.Close()
	go assignHooks(coordinator) // ends with the listener or the process

	client, err := s.client(ctx, unit, coordinator.Addr().(*net.TCPAddr).Port)
	if err != nil {
		return err
	}
	output, err := client.StdoutPipe()
	if err != nil {
		return err
	}
	if err := client.Start(); err != nil {
		return err
	}
	watchdog := time.AfterFunc(caseTimeout, func() { client.Process.Kill() })
	defer watchdog.Stop()
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if r, ok := parseResult(unit, lines.Text()); ok {
			record(r)
			watchdog.Reset(caseTimeout)
		}
	}
	if err := client.Wait(); err != nil {
		record(result{unit, failed, "(the rest of the unit did not run)", err.Error()})
	}
	return ctx.Err()
}

func (s *suite) client(ctx context.Context, unit string, coordinatorPort int) (*exec.Cmd, error) {
	host, port, err := net.SplitHostPort(s.address)
	if err != nil {
		return nil, err
	}
	client := exec.CommandContext(ctx, "tclsh", "tests/test_helper.tcl", "--client", strconv.Itoa(coordinatorPort),
		"--host", host, "--port", port, "--tags", deniedTags,
		"--singledb", "--ignore-encoding", "--ignore-digest", "--durable")
	if s.cluster {
		client.Args = append(client.Args, "--cluster-mode")
	}
	client.Dir, client.Stderr = s.source, os.Stderr
	client.Env = append(os.Environ(), "SUITE_HOOKS="+hooks, "SUITE_UNIT="+unit, "SUITE_INTERNALS="+internalCommands)
	return client, nil
}

// assignHooks tells the first client that connects to evaluate hooks.tcl.
func assignHooks(coordinator net.Listener) {
	conn, err := coordinator.Accept()
	if err != nil {
		return
	}
	defer conn.Close()
	const work = `run_code {hooks hooks {eval $::env(SUITE_HOOKS)}}`
	fmt.Fprintf(conn, "%d\n%s", len(work), work)
	io.Copy(io.Discard, conn)
}
