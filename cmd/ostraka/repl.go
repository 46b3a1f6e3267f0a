package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

const replSyntax = `Commands are case-insensitive. Quotes work as in a shell, $'…' takes escapes such as \n and
\x1b, and # starts a comment.`

func (a *app) replCommand() *cobra.Command {
	var c connection
	cmd := &cobra.Command{
		Use:   "repl",
		Short: "Run commands interactively over one connection",
		Long: `Reads one command per line, as it would follow "ostraka" on a command line. ` + replSyntax + `

At a terminal, Tab completes commands, flags and keys, and Ctrl-R searches the history. Ctrl-C cancels the running
command or clears the line, and Ctrl-D exits. History is kept in ~/.ostraka_history, or in the file that
OSTRAKA_HISTORY names (empty: nowhere). A line that begins with a space is not saved.

Reading from a file or pipe, it prints no prompt, and stops at the first command that fails, with that command's exit
code. Commands that read stdin, such as "set KEY -", are refused there.`,
		Example: `  ostraka repl
  ostraka repl --endpoints 10.0.0.1:7400 <commands.txt`,
		Args: cobra.NoArgs,
	}
	c.flags(cmd, "each response")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.withCluster(cmd.Context(), c, func(ctx context.Context, kv keyValue) error {
			r := &repl{app: a, base: c, kv: kv, out: &lineTracker{Writer: a.out}}
			if in := a.terminal(); in != nil {
				return r.interact(ctx, in)
			}
			return r.runScript(ctx)
		})
	}
	return cmd
}

// repl runs lines through the program's own commands, which share its connection.
type repl struct {
	app  *app
	base connection
	kv   keyValue
	out  *lineTracker
}

// notInRepl are the commands that run or rebuild nodes, or are about the shell.
var notInRepl = []string{"server", "dev", "recover", "repl", "completion"}

// replRoot is the program's tree of commands as the repl offers it. exit calls quit.
func (a *app) replRoot(quit func()) *cobra.Command {
	root := a.newRoot()
	root.Use, root.Example, root.Version, root.Long = "", "", "", replSyntax
	root.CompletionOptions.DisableDefaultCmd = true
	for _, cmd := range slices.Clone(root.Commands()) {
		if slices.Contains(notInRepl, cmd.Name()) {
			root.RemoveCommand(cmd)
		}
	}
	root.AddCommand(&cobra.Command{Use: "exit", Aliases: []string{"quit"}, Short: "Leave the repl", GroupID: groupTools,
		Run: func(*cobra.Command, []string) { quit() }})
	root.InitDefaultHelpCmd()
	adaptExamples(root)
	return root
}

// adaptExamples keeps the examples that need no shell, without the program's name.
func adaptExamples(cmd *cobra.Command) {
	var kept []string
	for line := range strings.SplitSeq(strings.ReplaceAll(cmd.Example, "\\\n", ""), "\n") {
		if command, ok := strings.CutPrefix(line, "  ostraka "); ok && !strings.ContainsAny(line, "<>|&$") {
			kept = append(kept, "  "+command)
		}
	}
	cmd.Example = strings.Join(kept, "\n")
	for _, sub := range cmd.Commands() {
		adaptExamples(sub)
	}
}

// run runs a line. quit: it was exit.
func (r *repl) run(ctx context.Context, line string) (code int, quit bool) {
	command := &app{in: r.input(), out: r.out, err: r.app.err, progress: r.app.progress, abort: abort{how: func() {}},
		lookupEnv: r.lookupEnv, connect: r.connect, pinned: pinnedCluster{r.base.endpoints, r.kv.ClusterID()}, ctx: ctx}
	args, err := splitWords(line)
	if len(args) > 1 && args[0] == "ostraka" { // pasted from a hint or the manual
		args = args[1:]
	}
	switch {
	case err != nil:
		return command.report(usagef("%w", err)), false
	case len(args) == 0:
		return exitDone, false
	case slices.Contains(notInRepl, strings.ToLower(args[0])):
		err := hintedError{usagef("%s is not available in the repl", args[0]), "run it from a shell"}
		return command.report(err), false
	}
	code = command.execute(ctx, command.replRoot(func() { quit = true }), args)
	return code, quit
}

// input is the commands' stdin, unless the repl reads its lines from there.
func (r *repl) input() io.Reader {
	if in := r.app.terminal(); in != nil {
		return in
	}
	return takenInput{}
}

var errInputTaken = errors.New("the repl is reading its commands from stdin")

// takenInput fails when it is read, rather than pass for an empty value.
type takenInput struct{}

func (takenInput) Read([]byte) (int, error) { return 0, errInputTaken }

// lookupEnv gives commands the repl's endpoints, timeout and certificates, unless their flags name others.
func (r *repl) lookupEnv(name string) (string, bool) {
	switch name {
	case variable(flagEndpoints):
		return strings.Join(r.base.endpoints, ","), true
	case variable(flagTimeout):
		return r.base.timeout.String(), true
	}
	for flag, value := range r.base.security.values() {
		if name == variable(flag) {
			return *value, true
		}
	}
	return r.app.lookupEnv(name)
}

// connect shares the repl's connection with commands that do not ask for another.
func (r *repl) connect(ctx context.Context, c connection) (keyValue, error) {
	if slices.Equal(c.endpoints, r.base.endpoints) && c.timeout == r.base.timeout && c.security == r.base.security {
		return borrowed{r.kv}, nil
	}
	return r.app.connect(ctx, c)
}

// borrowed is a connection that outlives the command.
type borrowed struct{ keyValue }

func (borrowed) Close() error { return nil }

// runScript runs the lines of stdin up to the first that fails. A printed value gets a newline only if another command
// follows.
func (r *repl) runScript(ctx context.Context) error {
	lines := bufio.NewReader(decodeText(r.app.stdin()))
	for number := 1; ; number++ {
		line, err := lines.ReadString('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("reading line %d: %w", number, err)
		}
		if line = strings.TrimRight(line, "\r\n"); strings.TrimSpace(line) != "" {
			r.out.endLine()
		}
		code, quit := r.run(ctx, line)
		if code != exitDone {
			r.app.say("  in line %d: %.200s", number, strings.TrimSpace(line))
			return toldError(code)
		}
		if quit || err != nil {
			return nil
		}
	}
}

// lineTracker remembers whether the output ends in the middle of a line, as it does after a value.
type lineTracker struct {
	io.Writer
	open bool
}

func (w *lineTracker) Write(b []byte) (int, error) {
	if len(b) > 0 {
		w.open = b[len(b)-1] != '\n'
	}
	return w.Writer.Write(b)
}

// Unwrap implements wrappedWriter.
func (w *lineTracker) Unwrap() io.Writer { return w.Writer }

func (w *lineTracker) endLine() {
	if w.open {
		fmt.Fprintln(w)
	}
}
