// Package guard runs a command so that none of its processes outlives a lease.
//
// The holder, the process that renews the lease, cannot enforce that by itself: it may be killed or stopped. So it
// starts a second copy of its executable, the guard, and sends it the lease's deadline after each renewal.
//
//	holder ── deadlines, signals ──► guard ──► command ──► children, daemons
//	       ◄─ events ───────────────
//
// The guard runs in a session of its own, where job control and signals to the holder's group don't reach it. It kills
// the command's processes when the deadline passes or the holder dies. If the guard dies, the holder kills them.
//
// On Linux both are subreapers, so a process stays their descendant even if it calls setsid or its parent exits. Other
// systems reach only the command's process group or, at a terminal, only the command.
//
// With a controlling terminal the command joins the holder's process group, so the shell sees one ordinary job: it can
// read the terminal, be part of a pipeline, and be suspended. Without one it leads a group of its own.
//
// Start reading at [Run], the holder's side. [Main] is the guard's.
package guard

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// Lease is the right to run, for a limited time.
type Lease interface {
	// Deadline is when the command must be dead. Renewals move it.
	Deadline() time.Time
	// Done is closed if the lease is lost.
	Done() <-chan struct{}
}

// Command is a program to run under a lease.
type Command struct {
	Args, Env      []string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Warning is how long before the SIGKILL at the lease's deadline the processes get SIGTERM.
	Warning time.Duration
	// Grace is how long the processes left by an interrupted or killed command may run before they get SIGTERM, and
	// again before SIGKILL. Those left by a command that exits undisturbed may run for as long as the lease is held.
	Grace time.Duration
	// Lingering is called at most once, if processes still run a second after the command has exited. The list is empty
	// on systems where they can't be listed.
	Lingering func(pids []int)
}

// Result says how a command ended.
type Result struct {
	// Code is the exit code as a shell reports it: 128+n after signal n.
	Code int
	// Expired is set if processes were terminated because the lease was lost or about to expire.
	Expired bool
	// GuardDied is set if the processes were killed because the guard died.
	GuardDied bool
}

// ErrExpired means that the command was not started, because the lease was about to expire.
var ErrExpired = errors.New("the lease ran out before the command could start")

// Run runs a command, forwards this process's signals to it, and returns when all of its processes have exited. After
// an error no process of the command is running. ctx can only prevent the start. The program must call [Main] first
// in main.
func Run(ctx context.Context, c Command, lease Lease) (Result, error) {
	signals := make(chan os.Signal, 16)
	notify(signals, forwarded...)
	defer signal.Stop(signals)
	// A message to a closed stderr must not kill the holder.
	brokenPipe := make(chan os.Signal, 1)
	notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)

	restore, err := adoptOrphans()
	if err != nil {
		return Result{}, err
	}
	defer restore()
	h := &holder{command: c, lease: lease, sharesGroup: hasTerminal(), unrelated: descendants(nil)}
	if err := h.startGuard(); err != nil {
		return Result{}, fmt.Errorf("starting the guard process: %w", err)
	}
	defer h.link.Close()
	return h.run(ctx, signals)
}

// holder is the side of the process that renews the lease.
type holder struct {
	command     Command
	lease       Lease
	sharesGroup bool
	// unrelated are descendants from before the command, such as a shell's process substitutions.
	unrelated []process
	guard     *exec.Cmd
	link      *link
}

func hasTerminal() bool {
	tty, err := os.OpenFile("/dev/tty", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err == nil {
		tty.Close()
	}
	return err == nil
}

func (h *holder) startGuard() error {
	path, err := executable()
	if err != nil {
		return err
	}
	// The guard inherits its end under the number it has here. ExtraFiles would overwrite descriptor 3, which the
	// caller may have opened for the command.
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(ends[1])
	h.link = newLink(ends[0])
	h.guard = &exec.Cmd{
		Path:   path,
		Args:   []string{processName, strconv.Itoa(ends[1])},
		Stdin:  h.command.Stdin,
		Stdout: h.command.Stdout,
		Stderr: h.command.Stderr,
		// A group that is led from outside the PID namespace has no ID by which the command could join it again.
		SysProcAttr: &syscall.SysProcAttr{Setpgid: syscall.Getpgrp() != 0},
		WaitDelay:   time.Second, // for streams that are not files
	}
	if err := h.guard.Start(); err != nil {
		h.link.Close()
		return err
	}
	return nil
}

// run starts the command once the guard is ready, and waits for the end of both.
func (h *holder) run(ctx context.Context, signals <-chan os.Signal) (Result, error) {
	started, err := h.startCommand(ctx)
	if err != nil {
		h.link.Close()
		h.killAll(tree{})
		return Result{}, err
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() { // apart from Lingering, which may block on a full pipe
		defer close(stopped)
		h.relay(signals, stop)
	}()
	var e event
	for e.Kind != eventFinished && err == nil {
		if e, err = receive[event](h.link); e.Kind == eventLingering {
			h.command.Lingering(e.PIDs)
		}
	}
	close(stop)
	<-stopped
	if err != nil {
		h.killAll(tree{command: started.PIDs[0], leadsGroup: !h.sharesGroup})
		return Result{Code: 128 + int(syscall.SIGKILL), GuardDied: true}, nil
	}
	_ = h.guard.Wait() // the result is in the event
	return e.Result, nil
}

func (h *holder) startCommand(ctx context.Context) (event, error) {
	if _, err := receive[event](h.link); err != nil {
		return event{}, fmt.Errorf("the guard process did not start: %w", err)
	}
	if err := ctx.Err(); err != nil {
		return event{}, err
	}
	c := h.command
	h.link.send(start{Args: c.Args, Env: c.Env, SharesGroup: h.sharesGroup, Group: syscall.Getpgrp(),
		Warning: c.Warning, Grace: c.Grace, Deadline: instantOf(h.lease.Deadline())})
	switch e, err := receive[event](h.link); {
	case err != nil:
		return event{}, fmt.Errorf("the guard process died while starting the command: %w", err)
	case e.Result.Expired:
		return event{}, ErrExpired
	case e.Kind == eventFailed:
		return event{}, errors.New(e.Error)
	default:
		return e, nil
	}
}

// relay sends the guard each new deadline and each signal, until stop is closed.
func (h *holder) relay(signals <-chan os.Signal, stop <-chan struct{}) {
	var w witness
	if h.sharesGroup {
		w.start()
	}
	defer w.stop()
	poll := time.NewTicker(pollInterval(h.command.Warning))
	defer poll.Stop()
	lost := h.lease.Done()
	var deadline time.Time
	for {
		select {
		case <-stop:
			return
		case s := <-signals:
			received := s.(syscall.Signal)
			h.link.send(order{Signal: received, GroupHasIt: h.sharesGroup && w.saw(received)})
		case <-lost:
			lost = nil
			if soon := time.Now().Add(h.command.Warning); soon.Before(h.lease.Deadline()) {
				h.link.send(order{Deadline: instantOf(soon)})
			}
		case <-poll.C:
			if next := h.lease.Deadline(); lost != nil && next.After(deadline) {
				deadline = next
				h.link.send(order{Deadline: instantOf(next)})
			}
		}
	}
}

// pollInterval is short enough that a delay by it leaves most of the warning.
func pollInterval(warning time.Duration) time.Duration { return max(warning/4, time.Millisecond) }

// killAll kills the guard and all that it has left to this process, and waits until they are gone.
func (h *holder) killAll(t tree) {
	_ = h.guard.Process.Kill()
	t.signal(syscall.SIGKILL, nil)
	_ = h.guard.Wait()
	for pause := killRetryMin; ; pause = min(2*pause, killRetryMax) {
		left := descendants(h.unrelated)
		if len(left) == 0 {
			return
		}
		for _, p := range left {
			_ = syscall.Kill(p.pid, syscall.SIGKILL)
			_, _ = syscall.Wait4(p.pid, nil, syscall.WNOHANG, nil)
		}
		time.Sleep(pause)
	}
}
