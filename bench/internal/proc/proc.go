// Package proc starts and stops the child processes of benchmarks and tests, and reads what processes use.
//
// A child has a process group of its own, so a Ctrl-C at the terminal reaches it only through its parent and its forks
// can be stopped and accounted with it. Only on Linux is it killed when its parent dies, and can the
// usage of other processes be read.
package proc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

const (
	// TailBytes is how much of a log goes into an error.
	TailBytes = 2000
	// stopMax is how long Stop waits after SIGTERM.
	stopMax = 5 * time.Second
	// pollInterval is the pause between two checks of Await.
	pollInterval = 10 * time.Millisecond
)

// Spec describes a child.
type Spec struct {
	// Name stands for it in errors.
	Name string
	// Line is the program and its arguments.
	Line []string
	// Dir is its working directory; empty: this process's.
	Dir string
	// LogPath is the file that its output is appended to.
	LogPath string
}

// Process is a child that has been started. Safe for concurrent use.
type Process struct {
	spec Spec
	cmd  *exec.Cmd
	// exited is closed by the goroutine that waits for the process, and ends with it.
	exited chan struct{}
}

// Start starts a child.
func Start(spec Spec) (*Process, error) {
	log, err := os.OpenFile(spec.LogPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close() // the child has its own descriptor
	p := &Process{spec: spec, cmd: command(context.Background(), spec.Line), exited: make(chan struct{})}
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = spec.Dir, log, log
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("%s: %w", spec.Name, err)
	}
	go func() {
		_ = p.cmd.Wait() // the outcome is in ProcessState
		close(p.exited)
	}()
	return p, nil
}

// Output runs a child to its end, and returns its standard output and the CPU time that it used. The end of ctx kills
// it. An error includes its standard error.
func Output(ctx context.Context, line ...string) (stdout []byte, cpu time.Duration, err error) {
	cmd := command(ctx, line)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if stdout, err = cmd.Output(); err != nil {
		return nil, 0, fmt.Errorf("%s: %w: %s", line[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}

func command(ctx context.Context, line []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.SysProcAttr = childAttributes()
	return cmd
}

// Self returns the command line that runs this program with other arguments.
func Self(args ...string) []string {
	self, err := os.Executable()
	if err != nil {
		self = os.Args[0]
	}
	return append([]string{self}, args...)
}

// Pid is the ID of the process and of its group.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Exited is closed once the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Running reports whether the process has not exited.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// ExitCode is the exit status; -1 if the process is running or was ended by a signal.
func (p *Process) ExitCode() int {
	if p.Running() {
		return -1
	}
	return p.cmd.ProcessState.ExitCode()
}

// Err is nil while the process runs. Afterwards it tells how it exited, with the end of its log.
func (p *Process) Err() error {
	if p.Running() {
		return nil
	}
	return fmt.Errorf("%s has exited (%s): %s", p.spec.Name, p.cmd.ProcessState, Tail(p.spec.LogPath, TailBytes))
}

// Signal signals the process, unless it has exited.
func (p *Process) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// Kill sends SIGKILL to the process and its forks, and waits for its exit.
func (p *Process) Kill() error {
	if !p.Running() { // its ID may be another's by now
		return nil
	}
	return p.killGroup()
}

// Stop sends SIGTERM, and kills what is left of the process and its forks once it has exited, or after five seconds.
func (p *Process) Stop() error {
	if !p.Running() {
		return nil
	}
	err := p.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(stopMax):
	}
	return errors.Join(err, p.killGroup())
}

func (p *Process) killGroup() error {
	if err := syscall.Kill(-p.Pid(), syscall.SIGKILL); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("%s: %w", p.spec.Name, err)
	}
	<-p.exited
	return nil
}

// Group is children that work together, such as the nodes of a database.
type Group []*Process

// Pids returns their IDs.
func (g Group) Pids() []int {
	pids := make([]int, len(g))
	for i, p := range g {
		pids[i] = p.Pid()
	}
	return pids
}

// Err is that of the first one that has exited; nil: all run.
func (g Group) Err() error {
	for _, p := range g {
		if err := p.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Stop stops them all.
func (g Group) Stop() (failed error) {
	for _, p := range g {
		failed = errors.Join(failed, p.Stop())
	}
	return failed
}

// Await polls a condition until it holds, a process has exited, or ctx ends. what describes the condition, and the
// error of holds why it does not hold yet.
func (g Group) Await(ctx context.Context, what string, holds func(context.Context) (bool, error)) error {
	for {
		ok, whyNot := holds(ctx)
		if ok {
			return nil
		}
		if err := g.Err(); err != nil {
			return err
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return fmt.Errorf("waiting until %s: %w", what, errors.Join(ctx.Err(), whyNot))
		}
	}
}

// Tail returns the end of a file, or why it cannot be read.
func Tail(path string, bytesMax int64) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if size, err := f.Seek(0, io.SeekEnd); err == nil {
		_, _ = f.Seek(max(0, size-bytesMax), io.SeekStart)
	}
	data, err := io.ReadAll(f)
	if err != nil {
		return err.Error()
	}
	return string(data)
}
