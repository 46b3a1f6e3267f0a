package guard

import (
	"io"
	"os"
	"os/exec"
	"os/signal"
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
// does not report a signal's sender. It is an idle member of the group that exits on a forwarded signal.
// If it can't be started, the command gets a signal to the group twice.
type witness struct {
	shell *exec.Cmd
	stdin io.Closer
}

func (w *witness) start() {
	shell := exec.Command("/bin/sh", "-c", `trap 'exit 1' HUP INT QUIT TERM USR1 USR2; read line; exit 0`)
	if stdin, err := shell.StdinPipe(); err == nil && shell.Start() == nil {
		w.shell, w.stdin = shell, stdin
	}
}

// stop ends the witness and reports whether it has received a signal.
func (w *witness) stop() (signalled bool) {
	if w.shell == nil {
		return false
	}
	w.stdin.Close()
	_ = w.shell.Process.Signal(syscall.SIGCONT) // it may have been stopped with the group
	signalled = w.shell.Wait() != nil
	w.shell = nil
	return signalled
}
