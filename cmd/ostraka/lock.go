package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/dev"
)

// lock is a *client.Lock, or a test's stand-in.
type lock interface {
	Token() uint64
	Done() <-chan struct{}
	Err() error
	Unlock(context.Context) error
}

func (c clusterClient) Lock(ctx context.Context, name []byte, ttl time.Duration) (lock, error) {
	l, err := c.Client.Lock(ctx, name, ttl)
	if err != nil {
		return nil, err
	}
	return l, nil
}

// envLockToken is where a command that runs under a lock finds its fencing token.
const envLockToken = "OSTRAKA_LOCK_TOKEN"

func (a *app) lockCommand() *cobra.Command {
	var k keyFlags
	var c connection
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "lock NAME [flags] -- COMMAND [ARG…]",
		Short: "Run a command while holding a lock",
		Long: `Waits for the lock, for --timeout at most, runs the command while it holds it, and exits with the command's exit code, 128 and the
signal's number if a signal ended it. Without the lock in time the command is not run, and the exit code is 5; ` + "`ostraka get NAME`" + ` tells who has it.

Signals are passed on to the command. If this process is killed, the command is, too, and the lock is free after --ttl. Both hold for all
of the command's process group, unless stdin is a terminal: there the command has no group of its own, so what it has started is neither
signalled nor killed, and may run on beside the next holder, as may the command itself on other systems than Linux. </dev/null avoids that.

Should the cluster not be heard of for nearly the whole --ttl, the lock counts as lost, since somebody else may get it then. The command is
sent SIGTERM, and SIGKILL after another tenth of --ttl; if it ends with 0 nevertheless, the exit code is 6. Mind that a process that was
paused learns of it too late, as with every lock that frees itself. What must never be done twice needs the fencing token: ` + envLockToken + `
in the command's environment is a number that is higher each time that the lock is taken. Have it checked by what the command writes to.`,
		Example: `  ostraka lock nightly-report -- ./report.sh
  ostraka lock deploy --timeout 10m --ttl 30s -- make deploy
  ostraka lock job -- sh -c 'echo my token is $` + envLockToken + `'`,
		Args: cobra.MinimumNArgs(2),
	}
	c.flags(cmd, "the lock")
	k.add(cmd)
	cmd.Flags().DurationVar(&ttl, "ttl", 10*time.Second, "how long the lock outlives this process, should that die")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name, err := k.key(args[0])
		if err != nil {
			return err
		}
		if _, err := exec.LookPath(args[1]); err != nil {
			return usagef("%w", err)
		}
		ctx, cancel := c.bounded(cmd.Context())
		defer cancel()
		return a.withCluster(ctx, c, func(ctx context.Context, kv keyValue) error {
			l, err := kv.Lock(ctx, name, ttl)
			if err != nil {
				return about(name, err)
			}
			return a.runLocked(cmd.Context(), l, ttl, args[1:])
		})
	}
	return cmd
}

// runLocked runs a command, gives the lock back, and returns the command's exit code as an error.
func (a *app) runLocked(interrupted context.Context, l lock, ttl time.Duration, args []string) error {
	code, err := a.runWhile(interrupted, l, ttl/10, args)
	ctx, cancel := context.WithTimeout(context.Background(), ttl)
	defer cancel()
	switch unlocked := l.Unlock(ctx); {
	case err != nil:
		return err
	case errors.Is(unlocked, client.ErrLeaseLost):
		a.say("ostraka: the lock was lost while the command ran: %s", oneLine(unlocked))
		code = cmp.Or(code, exitOutcomeUnknown)
	case unlocked != nil:
		a.say("ostraka: the lock is free after %s at the latest: giving it back failed: %s", ttl, oneLine(unlocked))
	}
	if code == exitDone {
		return nil
	}
	return toldError(code)
}

// passedOn are the signals that are the command's. What a terminal sends reaches both processes by itself.
var passedOn = []os.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGINT, syscall.SIGQUIT}

// runWhile runs a command to its end, which comes soon if the lock is lost. grace is between SIGTERM and SIGKILL. Where a signal came before, which ends
// the context, there is nothing to run any more.
func (a *app) runWhile(interrupted context.Context, l lock, grace time.Duration, args []string) (code int, err error) {
	terminal := a.terminal() != nil
	child := exec.Command(args[0], args[1:]...)
	child.Stdin, child.Stdout, child.Stderr = a.in, unescaped(a.out), unescaped(a.err)
	child.WaitDelay = time.Second // for what it leaves behind, where its output is no file
	child.Env = append(os.Environ(), fmt.Sprintf("%s=%d", envLockToken, l.Token()))
	child.SysProcAttr = dev.ChildAttributes()
	child.SysProcAttr.Setpgid = !terminal // a group of its own could not read from the terminal
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, passedOn...)
	defer signal.Stop(signals)
	a.abort.instead(func() {}) // a second signal is the command's as the first
	if err := interrupted.Err(); err != nil {
		return 0, err
	}
	var guard *groupGuard
	if !terminal {
		if guard, err = startGroupGuard(); err != nil {
			a.say("ostraka: should this process be killed, what the command starts will go on: %s", err)
		}
		defer guard.dismiss()
	}
	if err := child.Start(); err != nil {
		return 0, err
	}
	guard.watch(child.Process.Pid)
	send := func(s os.Signal) {
		to := child.Process.Pid
		if !terminal {
			to = -to // and all that it has started
		}
		_ = syscall.Kill(to, s.(syscall.Signal)) // it may have ended
	}
	ended := make(chan struct{})
	go func() {
		_ = child.Wait() // its state tells
		close(ended)
	}()
	lost := l.Done()
	var overdue <-chan time.Time
	for {
		select {
		case <-ended:
			if lost == nil && !terminal {
				send(syscall.SIGKILL) // what it has left behind
			}
			return exitCode(child.ProcessState), nil
		case s := <-signals:
			if !terminal || s != syscall.SIGINT && s != syscall.SIGQUIT {
				send(s)
			}
		case <-lost:
			lost, overdue = nil, time.After(grace)
			send(syscall.SIGTERM)
		case <-overdue:
			send(syscall.SIGKILL)
		}
	}
}

// exitCode is what a shell would say.
func exitCode(s *os.ProcessState) int {
	if status, ok := s.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal())
	}
	return s.ExitCode()
}
