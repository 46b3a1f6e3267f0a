//go:build amd64

package main

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestMain is also the process whose clock is set: asked for the time, it tells both clocks.
func TestMain(m *testing.M) {
	if os.Getenv("OSTRAKA_TEST_TELL_TIME") == "" {
		os.Exit(m.Run())
	}
	began := time.Now()
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		fmt.Println(time.Now().UnixNano(), int64(time.Since(began)))
	}
}

func TestClockOfAProcess(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root may write to another process's memory")
	}
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), "OSTRAKA_TEST_TELL_TIME=1")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer in.Close()
	// tolerance is far below what the test has the clocks do.
	const tolerance = 50 * time.Millisecond
	type reading struct {
		at               time.Time
		wrong, monotonic time.Duration // by how much the wall clock is wrong
	}
	ask := func() (r reading) {
		for {
			var wall int64
			r.at = time.Now()
			fmt.Fprintln(in)
			if _, err := fmt.Fscan(out, &wall, &r.monotonic); err != nil {
				t.Fatal(err)
			}
			if time.Since(r.at) < tolerance/2 { // or it may be of any moment since
				r.wrong = time.Unix(0, wall).Sub(r.at)
				return r
			}
		}
	}
	near := func(what string, got, want time.Duration) {
		t.Helper()
		if (got - want).Abs() > tolerance {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
	}
	first := ask()
	near("untouched", first.wrong, 0)
	c, err := clockOf(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		if err := c.set(jump, 0); err != nil {
			t.Fatal(err)
		}
		now := ask()
		near("after a jump", now.wrong, jump)
		near("monotonic time after a jump", now.monotonic-first.monotonic, now.at.Sub(first.at))
	}
	if err := c.set(0, 1000); err != nil { // twice as fast
		t.Fatal(err)
	}
	before := ask()
	time.Sleep(4 * tolerance) // which the other process takes for twice as long
	after := ask()
	real := after.at.Sub(before.at)
	near("wall clock beside a fast monotonic one", after.wrong, 0)
	near("monotonic clock that goes twice as fast", after.monotonic-before.monotonic, 2*real)
	if err := c.set(0, 0); err != nil {
		t.Fatal(err)
	}
	healed := ask()
	near("healed", healed.wrong, 0)
	if healed.monotonic < after.monotonic {
		t.Errorf("monotonic time went back from %s to %s", after.monotonic, healed.monotonic)
	}
}
