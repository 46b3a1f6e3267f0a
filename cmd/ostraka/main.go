// Command ostraka is Ostraka's only binary: a node, a development cluster, and every client tool.
//
// It owns what people and scripts see: flags, environment variables, configuration files, text formats and exit codes.
// The work is done elsewhere: package server is a node, client talks to a cluster, and bench measures one.
//
// Scripts rely on these contracts: data goes to stdout and everything else to stderr; the exit code comes from the
// table in exit.go; with --json a command prints one JSON value per line.
//
// Start reading at root.go, which lists the commands, and operations.go, which declares the operations on a key. Code
// that needs no terminal is under internal/: records (text formats), ingest (the engine of import) and dev (child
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

	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/guard"
)

func main() {
	guard.Main()
	if len(os.Args) > 1 && os.Args[1] == "server" {
		keepSysmonAwake(tracePeriod)
	}
	a := &app{
		in:          os.Stdin,
		out:         escapeIfTerminal(os.Stdout),
		err:         escapeIfTerminal(os.Stderr),
		lookupEnv:   os.LookupEnv,
		progress:    term.IsTerminal(int(os.Stderr.Fd())),
		connect:     connect,
		adoptLogger: adoptLogger,
		abort:       abort{how: func() { os.Exit(exitError) }},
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

// signalDebounce is how long a repeated signal counts as the first: timeout(1) signals a process and then its group.
const signalDebounce = 100 * time.Millisecond

// obey ends what runs at the first signal, and aborts at each later one.
func (a *app) obey(signals <-chan os.Signal, end func()) {
	<-signals
	first := time.Now()
	end()
	for range signals {
		if time.Since(first) >= signalDebounce {
			a.abort.do()
		}
	}
}

// outliveReaders keeps a server alive when the reader of its output exits, such as a journal that is restarted. By
// default its next log line would kill it.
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
