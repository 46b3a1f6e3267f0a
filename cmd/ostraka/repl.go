package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/google/shlex"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/ostraka-db/ostraka/client"
)

func (a *app) replCommand() *cobra.Command {
	var c connection
	cmd := &cobra.Command{
		Use:   "repl",
		Short: "Run commands line by line over one connection",
		Long: `Takes what would follow ostraka on a command line, one command a line, with quotes as in a shell. At a terminal it has
history (kept in ~/.ostraka_history, or the file that OSTRAKA_HISTORY names; empty: not kept) and completion: Tab completes commands, flags
and keys. Ctrl-C ends a command that runs, or clears the line; Ctrl-D ends the session.

Fed from a file or a pipe it prints no prompt, and stops at the first command that fails, with its exit code. Lines that begin with #
are comments. What reads stdin, as set KEY -, is refused there.`,
		Example: `  ostraka repl
  ostraka repl --endpoints 10.0.0.1:7400 <commands.txt`,
		Args: cobra.NoArgs,
	}
	c.flags(cmd, "each answer")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.withCluster(cmd.Context(), c, func(ctx context.Context, kv keyValue) error {
			r := &repl{app: a, base: c, kv: kv}
			if in := a.terminal(); in != nil {
				return r.converse(ctx, in)
			}
			return r.obey(ctx)
		})
	}
	return cmd
}

// repl runs command lines by the program's own commands, which share its connection.
type repl struct {
	app  *app
	base connection
	kv   keyValue
}

// run runs a line. quit: it asked for the end.
func (r *repl) run(ctx context.Context, line string) (code int, quit bool) {
	args, err := shlex.Split(line)
	if err != nil {
		return r.app.report(usagef("%q: %w", line, err)), false
	}
	if len(args) == 0 {
		return exitDone, false
	}
	switch args[0] {
	case "exit", "quit":
		return exitDone, true
	case "repl":
		return r.app.report(usagef("this is it already")), false
	}
	command := &app{in: r.input(), out: r.app.out, err: r.app.err, progress: r.app.progress, abort: abort{how: func() {}},
		lookupEnv: r.lookupEnv, connect: r.connect}
	return command.run(ctx, args), false
}

// input is what commands read. They may not where the lines themselves come from there.
func (r *repl) input() io.Reader {
	if in := r.app.terminal(); in != nil {
		return in
	}
	return takenInput{}
}

// errInputTaken: a command of a repl would read what the repl reads.
var errInputTaken = errors.New("the commands themselves come from there")

// takenInput refuses to be read, rather than pass for an empty value.
type takenInput struct{}

func (takenInput) Read([]byte) (int, error) { return 0, errInputTaken }

// lookupEnv gives the commands the session's own endpoints and timeout, unless they name others.
func (r *repl) lookupEnv(name string) (string, bool) {
	switch name {
	case variable("endpoints"):
		return strings.Join(r.base.endpoints, ","), true
	case variable("timeout"):
		return r.base.timeout.String(), true
	}
	return r.app.lookupEnv(name)
}

// connect shares the session's connection with commands that don't ask for another.
func (r *repl) connect(ctx context.Context, c connection) (keyValue, error) {
	if slices.Equal(c.endpoints, r.base.endpoints) && c.timeout == r.base.timeout {
		return borrowed{r.kv}, nil
	}
	return r.app.connect(ctx, c)
}

// borrowed is a connection that outlives the command.
type borrowed struct{ keyValue }

func (borrowed) Close() error { return nil }

// obey runs the lines of stdin up to the first that fails. A value that one prints is ended by a line end only if another follows.
func (r *repl) obey(ctx context.Context) error {
	lines := bufio.NewReader(r.app.stdin())
	out := &tidyLines{Writer: r.app.out}
	r.app.out = out
	for number := 1; ; number++ {
		line, err := lines.ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("reading line %d: %w", number, err)
		}
		if strings.TrimSpace(line) != "" {
			out.end()
		}
		code, quit := r.run(ctx, line)
		if code != exitDone {
			r.app.say("  in line %d: %s", number, strings.TrimSpace(line))
			return toldError(code)
		}
		if quit || err != nil {
			return nil
		}
	}
}

// converse runs what somebody types, until the end of input.
func (r *repl) converse(ctx context.Context, in *os.File) error {
	// Ctrl-C is for the command that runs, not for the session: what watches the program's signals has no say here.
	ctx = context.WithoutCancel(ctx)
	r.app.abort.instead(func() {})
	if err := endTidily(in); err != nil {
		return err
	}
	out := &tidyLines{Writer: r.app.out}
	r.app.out = out
	t := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{keyboard{in}, unescaped(out)}, "ostraka> ")
	history, err := openHistory(r.historyPath())
	if err != nil {
		r.app.say("ostraka: history is not kept: %s", err)
	}
	t.History = history
	defer history.close()
	complete := completer{root: r.app.newRoot(), keys: r.keysFrom, show: func(names []string) { fmt.Fprintln(t, strings.Join(names, "  ")) }}
	t.AutoCompleteCallback = complete.key
	r.app.say("%s; help lists the commands, Tab completes, Ctrl-D ends", strings.Join(r.base.endpoints, ", "))
	for {
		line, err := readLine(t, in)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		quit := false
		whileInterruptible(ctx, func(ctx context.Context) { _, quit = r.run(ctx, line) })
		if quit {
			return nil
		}
		out.end()
	}
}

const (
	keyCtrlC = 0x03
	// keyClear is Ctrl-G, which means nothing to term.Terminal, so that completer.key is asked.
	keyClear = 0x07
)

// keyboard turns Ctrl-C into keyClear: term.Terminal would take it for the end of input.
type keyboard struct{ io.Reader }

func (k keyboard) Read(b []byte) (int, error) {
	n, err := k.Reader.Read(b)
	for i := range n {
		if b[i] == keyCtrlC {
			b[i] = keyClear
		}
	}
	return n, err
}

// endTidily has SIGTERM end the program with the terminal as it was.
func endTidily(in *os.File) error {
	before, err := term.GetState(int(in.Fd()))
	if err != nil {
		return err
	}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGTERM, syscall.SIGHUP)
	go func() { // lives as long as the process
		<-ended
		_ = term.Restore(int(in.Fd()), before)
		os.Exit(exitError)
	}()
	return nil
}

// tidyLines knows whether a line has been begun: values are printed without a line end, and the prompt wants a line of its own.
type tidyLines struct {
	io.Writer
	begun bool
}

func (w *tidyLines) Write(b []byte) (int, error) {
	if len(b) > 0 {
		w.begun = b[len(b)-1] != '\n'
	}
	return w.Writer.Write(b)
}

func (w *tidyLines) Unwrap() io.Writer { return w.Writer }

func (w *tidyLines) end() {
	if w.begun {
		fmt.Fprintln(w)
	}
}

// readLine has the terminal in raw mode only while a line is typed, so that commands find it as usual.
func readLine(t *term.Terminal, in *os.File) (string, error) {
	before, err := term.MakeRaw(int(in.Fd()))
	if err != nil {
		return "", err
	}
	defer term.Restore(int(in.Fd()), before)
	if width, height, err := term.GetSize(int(in.Fd())); err == nil && width > 0 {
		if err := t.SetSize(width, height); err != nil {
			return "", err
		}
	}
	return t.ReadLine()
}

// whileInterruptible ends a command's context at SIGINT.
func whileInterruptible(ctx context.Context, do func(context.Context)) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	do(ctx)
}

const (
	// completionsMax is how many keys are looked for and shown at Tab.
	completionsMax = 32
	// completionPatience is how long Tab may take.
	completionPatience = 500 * time.Millisecond
)

// keysFrom returns the first keys with a prefix, and so many of the later ones that they have no more in common than all have: of user:000 to
// user:999, those up to user:031, and user:100.
func (r *repl) keysFrom(prefix string) (keys []string) {
	ctx, cancel := context.WithTimeout(context.Background(), completionPatience)
	defer cancel()
	rest := client.Prefix([]byte(prefix))
	var last []byte
	for limit := completionsMax; ; limit = 1 {
		found := 0
		for item, err := range r.kv.Scan(ctx, rest, client.KeysOnly(), client.After(last), client.Limit(limit)) {
			if err != nil {
				return nil
			}
			found, last = found+1, item.Key
			if key := string(item.Key); !strings.ContainsFunc(key, needsQuotes) {
				keys = append(keys, key)
			}
		}
		if found < limit || len(keys) == 0 || commonPrefix(keys) == prefix {
			return keys
		}
		rest.Start = client.Prefix([]byte(commonPrefix(keys))).End
	}
}

func needsQuotes(c rune) bool { return c <= ' ' || strings.ContainsRune(`"'\#`, c) || c == '\uFFFD' }

// completer completes the word under the cursor: a command, a flag of the command, or a key.
type completer struct {
	root *cobra.Command
	keys func(prefix string) []string
	// show prints the choice where there are several.
	show func([]string)
}

// key is the terminal's callback for each key that is typed.
func (c completer) key(line string, pos int, key rune) (string, int, bool) {
	if key == keyClear {
		return "", 0, true
	}
	if key != '\t' {
		return "", 0, false
	}
	from := strings.LastIndexByte(line[:pos], ' ') + 1
	word := line[from:pos]
	names := c.names(strings.Fields(line[:from]), word)
	switch len(names) {
	case 0:
		return line, pos, true
	case 1:
		word = names[0] + " "
	default:
		word = commonPrefix(names)
		if word == line[from:pos] {
			c.show(names)
		}
	}
	return line[:from] + word + line[pos:], from + len(word), true
}

// names are the ways to go on from a word, behind those that stand before it.
func (c completer) names(before []string, word string) (names []string) {
	cmd, args, err := c.root.Find(before)
	if err != nil {
		return nil
	}
	switch {
	case strings.HasPrefix(word, "-"):
		cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, "--"+f.Name) })
	case cmd.HasSubCommands() && len(args) == 0:
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				names = append(names, sub.Name())
			}
		}
	case cmd.GroupID == groupData:
		names = c.keys(word)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, word) })
}

func commonPrefix(names []string) string {
	prefix := names[0]
	for _, name := range names[1:] {
		for !strings.HasPrefix(name, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}

// historyLinesMax bounds what is kept.
const historyLinesMax = 1000

func (r *repl) historyPath() string {
	if path, ok := r.app.lookupEnv("OSTRAKA_HISTORY"); ok {
		return path
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(home, ".ostraka_history")
}

// history is the lines typed, the newest last, and the file that keeps them: a term.History.
type history struct {
	lines []string
	file  *os.File // nil: they are not kept
}

// openHistory reads a file's lines and opens it for more. The history is usable whatever the error.
func openHistory(path string) (*history, error) {
	h := new(history)
	if path == "" {
		return h, nil
	}
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return h, err
	}
	h.lines = slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return line == "" })
	if extra := len(h.lines) - historyLinesMax; extra > 0 {
		h.lines = h.lines[extra:]
		if err := os.WriteFile(path, []byte(strings.Join(h.lines, "\n")+"\n"), 0o600); err != nil {
			return h, err
		}
	}
	h.file, err = os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	return h, err
}

func (h *history) close() {
	if h.file != nil {
		h.file.Close()
	}
}

// Add is called for each line typed. What repeats the last line, or begins with a space, is not kept.
func (h *history) Add(line string) {
	if strings.TrimSpace(line) == "" || line[0] == ' ' || len(h.lines) > 0 && h.lines[len(h.lines)-1] == line {
		return
	}
	h.lines = append(h.lines, line)
	if h.file != nil {
		fmt.Fprintln(h.file, line) // a full disk must not end a session
	}
}

// Len is the number of lines.
func (h *history) Len() int { return len(h.lines) }

// At counts back from the newest line, 0.
func (h *history) At(i int) string { return h.lines[len(h.lines)-1-i] }
