package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func shell(t *testing.T, script string) *Process {
	t.Helper()
	p, err := Start(Spec{Name: "shell", Line: []string{"sh", "-c", script}, LogPath: filepath.Join(t.TempDir(), "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Kill(); err != nil {
			t.Error(err)
		}
	})
	return p
}

func await(t *testing.T, g Group, what string, holds func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := g.Await(ctx, what, func(context.Context) (bool, error) { return holds(), nil }); err != nil {
		t.Fatal(err)
	}
}

func TestAwaitEndsWithAChildOrTheContext(t *testing.T) {
	errNotYet := errors.New("not yet")
	never := func(context.Context) (bool, error) { return false, errNotYet }
	failing := shell(t, "echo last words; exit 3")
	err := Group{failing}.Await(t.Context(), "never", never)
	if !strings.Contains(fmt.Sprint(err), "last words") || failing.ExitCode() != 3 {
		t.Errorf("status %d: %v", failing.ExitCode(), err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err = Group{shell(t, "sleep 600")}.Await(ctx, "never", never)
	if !errors.Is(err, context.Canceled) || !errors.Is(err, errNotYet) {
		t.Error(err)
	}
}

func TestStopEndsForksToo(t *testing.T) {
	p := shell(t, "sleep 600 & echo $!; wait")
	var fork int
	await(t, Group{p}, "it has forked", func() bool {
		_, err := fmt.Sscanln(Tail(p.spec.LogPath, TailBytes), &fork)
		return err == nil
	})
	if err := p.Stop(); err != nil || p.Running() {
		t.Fatalf("running %t: %v", p.Running(), err)
	}
	await(t, nil, "the fork is gone", func() bool {
		resident, err := ResidentBytes(fork)
		return err != nil || resident == 0 // a zombie
	})
}

func TestOutput(t *testing.T) {
	if out, _, err := Output(t.Context(), "sh", "-c", "echo out; echo err >&2"); err != nil || string(out) != "out\n" {
		t.Errorf("%q, %v", out, err)
	}
	if _, _, err := Output(t.Context(), "sh", "-c", "echo why >&2; false"); !strings.HasSuffix(fmt.Sprint(err), "why") {
		t.Error(err)
	}
}

func TestUsage(t *testing.T) {
	p := shell(t, "sh -c 'while :; do :; done'; true")
	await(t, Group{p}, "the fork's CPU time counts for the group", func() bool {
		groups, err := GroupCPUTimes()
		return err == nil && groups[p.Pid()] >= 5*tick
	})
	if parent, err := CPUTime(p.Pid()); err != nil || parent >= 5*tick {
		t.Errorf("the waiting parent used %s: %v", parent, err)
	}
	if machine, err := MachineCPUTime(); err != nil || OwnCPUTime() <= 0 || machine < OwnCPUTime() {
		t.Errorf("the machine used %s, this process %s: %v", machine, OwnCPUTime(), err)
	}
	if resident, err := ResidentBytes(os.Getpid()); err != nil || resident < 1<<20 {
		t.Errorf("%.0f bytes are resident: %v", resident, err)
	}
}
