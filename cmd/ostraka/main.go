// Command ostraka is the one binary of Ostraka: a node, a cluster to play with, and every tool that talks to one.
//
// It owns what a person or a script meets: flags, environment and configuration files, text in and out, exit codes.
// It refuses to know how anything is done: the server package is a node, the client package talks to a cluster, the
// bench package measures one, and no other package of the module is imported here.
//
// Contracts that scripts rely on: data goes to stdout, everything else to stderr; the exit code is one of the table in
// exit.go; with --json a command prints one JSON value a line.
//
// Start reading at root.go, which lists the commands; each has a file of its own. What can be told apart from the
// terminal is in packages below internal/: records (text formats), ingest (the engine of import), dev (child
// processes).
package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"golang.org/x/term"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "server" {
		startCalm()
	}
	a := &app{
		in:        os.Stdin,
		out:       escapeIfTerminal(os.Stdout),
		err:       escapeIfTerminal(os.Stderr),
		lookupEnv: os.LookupEnv,
		progress:  term.IsTerminal(int(os.Stderr.Fd())),
		connect:   connect,
		abort:     abort{how: func() { os.Exit(exitError) }},
	}
	ctx, stop := a.interruptible(context.Background())
	code := a.run(ctx, os.Args[1:])
	stop()
	flushTerminal(a.out)
	os.Exit(code)
}

// terminal is stdin where somebody types; nil: it is a file, a pipe, or a test's.
func (a *app) terminal() *os.File {
	if in, ok := a.in.(*os.File); ok && term.IsTerminal(int(in.Fd())) {
		return in
	}
	return nil
}

// interruptible returns a context that the first SIGINT or SIGTERM ends. A second one aborts.
func (a *app) interruptible(parent context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(parent)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go a.obey(signals, cancel) // lives as long as the process
	return ctx, func() {
		signal.Stop(signals)
		cancel()
	}
}

// sameOrder is for how long a second signal is the first once more: timeout(1), for one, signals a process and then its whole group.
const sameOrder = 100 * time.Millisecond

// obey ends what runs at the first signal, and aborts at each later one.
func (a *app) obey(signals <-chan os.Signal, end func()) {
	<-signals
	first := time.Now()
	end()
	for range signals {
		if time.Since(first) >= sameOrder {
			a.abort.do()
		}
	}
}

// outliveReaders keeps what serves others alive when whoever reads its output ends, as a journal that is restarted, or the tee behind it at a Ctrl-C: by
// default the next line that it writes would kill it.
func outliveReaders() { signal.Ignore(syscall.SIGPIPE) }

// abort is what a second signal does: by default it ends the process at once.
type abort struct {
	mu  sync.Mutex
	how func()
}

func (a *abort) do() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.how()
}

func (a *abort) instead(how func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.how = how
}
