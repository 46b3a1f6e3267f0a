package cluster

import (
	"context"
	"io"

	"github.com/ostraka-db/ostraka/bench/internal/local"
)

// Process is one node: `ostraka server` with its ID, DataDir and LogPath. Binary, Address, HTTPAddress and Peers may be
// changed between a Kill and a Start.
type Process local.Process

// ErrRunning is returned when a process that is already running is started.
var ErrRunning = local.ErrRunning

func (p *Process) local() *local.Process { return (*local.Process)(p) }

// Start runs the process, which dies with its parent. It does not wait until the node listens.
func (p *Process) Start() error { return p.local().Start() }

// AwaitListening waits until the node's port takes connections.
func (p *Process) AwaitListening(ctx context.Context) error { return p.local().AwaitListening(ctx) }

// Running reports whether the process has been started and has not exited.
func (p *Process) Running() bool { return p.local().Running() }

// Pid returns the process's ID; 0 if it does not run.
func (p *Process) Pid() int { return p.local().Pid() }

// ExitCode returns the exit status; -1 if the process runs, never ran, or was ended by a signal.
func (p *Process) ExitCode() int { return p.local().ExitCode() }

// Kill sends SIGKILL and waits for the exit. A process that does not run is fine.
func (p *Process) Kill() error { return p.local().Kill() }

// Terminate sends SIGTERM and returns the exit status.
func (p *Process) Terminate(ctx context.Context) (int, error) { return p.local().Terminate(ctx) }

// Pause sends SIGSTOP.
func (p *Process) Pause() error { return p.local().Pause() }

// Resume sends SIGCONT.
func (p *Process) Resume() error { return p.local().Resume() }

// Get requests a path from the node's HTTP listener. The caller closes the body. It needs Options.HTTP.
func (p *Process) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	return p.local().Get(ctx, path)
}

// Metrics calls sample for each line of the node's metrics. It needs Options.HTTP.
func (p *Process) Metrics(ctx context.Context, sample func(name, labels string, value float64)) error {
	return p.local().Metrics(ctx, sample)
}
