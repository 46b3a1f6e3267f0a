package guard

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
)

// forwarded are the signals that the holder passes on. Stop signals keep their default action: a stopped holder stops
// renewing, and the guard does the rest.
var forwarded = []os.Signal{
	syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2,
}

// terminates reports whether a forwarded signal asks the command to exit.
func terminates(s syscall.Signal) bool { return s != syscall.SIGUSR1 && s != syscall.SIGUSR2 }

// interruptIgnored records an inherited SIG_IGN before the program's own signal.Notify replaces it.
var interruptIgnored = signal.Ignored(syscall.SIGINT)

// KeepIgnoredSignals ignores SIGINT again if it was ignored when the process started, as in a script's background job.
// SIGHUP and the stop signals need no help. For all others the Go runtime has discarded what was inherited.
func KeepIgnoredSignals() {
	if interruptIgnored {
		signal.Ignore(syscall.SIGINT)
	}
}

// notify is signal.Notify for the signals that are not ignored. A child inherits an ignored signal as ignored, but a
// handled one with its default action.
func notify(c chan<- os.Signal, signals ...os.Signal) {
	for _, s := range signals {
		if !signal.Ignored(s) {
			signal.Notify(c, s)
		}
	}
}

// witness tells a signal to the holder's whole process group, such as Ctrl-C, from a signal to the holder alone; Go
// does not report a signal's sender. It is an idle shell in the group that exits on a forwarded signal, and says which.
// While there is none, the command gets a signal to the group twice.
type witness struct {
	shell *exec.Cmd
	stdin io.Closer
	// seen are signals to the group that the holder has yet to handle. It gets signals in no particular order, so it
	// may first handle a later one that was sent to it alone.
	seen map[syscall.Signal]bool
}

func (w *witness) start() {
	var script strings.Builder
	for _, s := range forwarded {
		fmt.Fprintf(&script, "trap 'exit %[1]d' %[1]d; ", s)
	}
	shell := exec.Command("/bin/sh", "-c", script.String()+"read line; exit 0")
	if stdin, err := shell.StdinPipe(); err == nil && withStopsBlocked(shell.Start) == nil {
		w.shell, w.stdin = shell, stdin
	}
}

// saw reports whether a signal that the holder has received went to the whole group.
func (w *witness) saw(s syscall.Signal) bool {
	if w.seen == nil {
		w.seen = make(map[syscall.Signal]bool)
	}
	w.seen[w.stop()] = true
	w.start()
	defer delete(w.seen, s)
	return w.seen[s]
}

// stop ends the shell and returns the signal that it has received, or 0.
func (w *witness) stop() syscall.Signal {
	shell := w.shell
	if shell == nil {
		return 0
	}
	w.shell = nil
	w.stdin.Close()
	_ = shell.Process.Signal(syscall.SIGCONT) // it may have been stopped with the group
	exit, ok := errors.AsType[*exec.ExitError](shell.Wait())
	if !ok {
		return 0
	}
	if status := exit.Sys().(syscall.WaitStatus); status.Signaled() { // before it had set its traps
		return status.Signal()
	}
	return syscall.Signal(exit.ExitCode())
}
