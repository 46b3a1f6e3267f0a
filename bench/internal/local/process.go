package local

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/ostraka-db/ostraka/bench/internal/proc"
)

// Process is one node: `ostraka server` with a data directory of its own.
type Process struct {
	ID      string
	DataDir string
	// LogPath is the file that the process's output is appended to.
	LogPath string
	// ID, Binary, Address and HTTPAddress may be changed between a Kill and a Start; HTTPAddress may be empty.
	Binary      string
	Address     string
	HTTPAddress string
	// Peers is given as --peers where it is set.
	Peers string
	// RedisAddress and RedisClusterAddress are empty without Options.Redis.
	RedisAddress, RedisClusterAddress string

	args     []string
	wrap     []string // see Options.Wrap
	security *security

	// child is the latest process, running or not; nil before the first Start.
	child atomic.Pointer[proc.Process]
	// starting serializes Start.
	starting sync.Mutex
}

// ErrRunning: the process was to be started, but runs.
var ErrRunning = errors.New("the process is running")

// Start runs the process; its output is appended to a log file. It does not wait until the node listens. The
// process dies with its parent.
func (p *Process) Start() error {
	p.starting.Lock()
	defer p.starting.Unlock()
	if p.Running() {
		return fmt.Errorf("%w: %s", ErrRunning, p.ID)
	}
	args := []string{"server", "--id", p.ID, "--data-dir", p.DataDir, "--listen", p.Address}
	if p.HTTPAddress != "" {
		args = append(args, "--http-listen", p.HTTPAddress)
	}
	if p.RedisAddress != "" {
		args = append(args, "--redis-listen", p.RedisAddress, "--redis-cluster-listen", p.RedisClusterAddress)
	}
	if p.Peers != "" {
		args = append(args, "--peers", p.Peers)
	}
	secure, err := p.security.serverArgs(p.ID)
	if err != nil {
		return err
	}
	line := slices.Concat(p.wrap, []string{p.Binary}, args, secure, p.args)
	child, err := proc.Start(proc.Spec{Name: p.ID, Line: line, LogPath: p.LogPath})
	if err == nil {
		p.child.Store(child)
	}
	return err
}

// AwaitListening waits until the node's port takes connections.
func (p *Process) AwaitListening(ctx context.Context) error {
	child := p.child.Load()
	if child == nil {
		return fmt.Errorf("%s has not been started", p.ID)
	}
	err := proc.Group{child}.Await(ctx, p.ID+" listens", func(ctx context.Context) (bool, error) {
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", p.Address)
		return err == nil && conn.Close() == nil, err
	})
	if err != nil && p.Running() {
		return fmt.Errorf("%w: %s", err, proc.Tail(p.LogPath, proc.TailBytes))
	}
	return err
}

// running returns the child; nil: none runs.
func (p *Process) running() *proc.Process {
	if child := p.child.Load(); child != nil && child.Running() {
		return child
	}
	return nil
}

// Running reports whether the process has been started and has not exited.
func (p *Process) Running() bool { return p.running() != nil }

// Pid returns the process's ID; 0 if it does not run.
func (p *Process) Pid() int {
	if child := p.running(); child != nil {
		return child.Pid()
	}
	return 0
}

// ExitCode returns the status with which the process has exited; -1 if it runs, never ran, or was ended by a signal.
func (p *Process) ExitCode() int {
	if child := p.child.Load(); child != nil {
		return child.ExitCode()
	}
	return -1
}

// Kill sends SIGKILL and waits for the exit. A process that does not run is fine.
func (p *Process) Kill() error {
	if child := p.running(); child != nil {
		return child.Kill()
	}
	return nil
}

// Terminate sends SIGTERM and returns the exit status.
func (p *Process) Terminate(ctx context.Context) (int, error) {
	child := p.running()
	if child == nil {
		return p.ExitCode(), nil
	}
	if err := child.Signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	select {
	case <-child.Exited():
		return child.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("%s is still running after SIGTERM: %w", p.ID, ctx.Err())
	}
}

// Pause sends SIGSTOP.
func (p *Process) Pause() error { return p.signal(syscall.SIGSTOP) }

// Resume sends SIGCONT.
func (p *Process) Resume() error { return p.signal(syscall.SIGCONT) }

func (p *Process) signal(s syscall.Signal) error {
	if child := p.running(); child != nil {
		return child.Signal(s)
	}
	return nil
}
