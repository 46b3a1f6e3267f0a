package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// app is the surroundings of a command: everything that a test replaces.
type app struct {
	in       io.Reader
	out, err io.Writer
	// lookupEnv is os.LookupEnv.
	lookupEnv func(string) (string, bool)
	// progress: stderr is a terminal, so that bars and live lines make sense.
	progress bool
	// connect reaches a cluster.
	connect func(ctx context.Context, c connection) (keyValue, error)
	abort   abort
	// begun: a command's own code runs. An error before that is one of usage.
	begun bool
	// ctx is the command's that runs, for what reads its input.
	ctx context.Context
}

// Groups of commands in the help.
const (
	groupCluster = "cluster"
	groupData    = "data"
	groupTools   = "tools"
)

// run executes a command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	a.ctx = ctx
	root := a.newRoot()
	root.SetArgs(protectNegative(root, args))
	err := root.ExecuteContext(ctx)
	if err != nil && !a.begun && !errors.Is(err, errUsage) {
		err = errors.Join(errUsage, err)
	}
	return a.report(err)
}

func (a *app) newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "ostraka",
		Short: "A sharded in-memory key-value database, replicated by Raft",
		Long: `Ostraka keeps keys in memory, cut into shards, each replicated by a Raft group of its own. A write that was
acknowledged is on the disks of a majority.

Data goes to stdout, logs and progress to stderr. Exit codes: 0 done, 1 error, 2 usage, 3 key not found,
4 condition not met, 5 not done: unavailable, 6 outcome of a write unknown.

Settings of the server, of dev and of the connection come from flags, else from the environment (OSTRAKA_ENDPOINTS for
--endpoints, and so on), else from the file that --config names, else from the defaults.`,
		Example: `  ostraka dev                                  # a cluster of three nodes on this machine
  ostraka set greeting hello && ostraka get greeting
  ostraka cluster status
  ostraka bench --duration 5s`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          noSuchCommand,
		RunE:          help,
		Version:       thisBuild().Version,
	}
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if missing, ok := errors.AsType[*pflag.NotExistError](err); ok && missing.GetSpecifiedShortnames() != "" {
			return fmt.Errorf("%w; a key or value that begins with a dash comes after --", err)
		}
		return err
	})
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	root.AddGroup(
		&cobra.Group{ID: groupCluster, Title: "Nodes and clusters:"},
		&cobra.Group{ID: groupData, Title: "Keys and values:"},
		&cobra.Group{ID: groupTools, Title: "Tools:"},
	)
	add := func(group string, commands ...*cobra.Command) {
		for _, c := range commands {
			c.GroupID = group
			root.AddCommand(c)
		}
	}
	add(groupCluster, a.serverCommand(), a.devCommand(), a.clusterCommand(), a.hotkeysCommand(), a.recoverCommand())
	add(groupData, a.getCommand(), a.setCommand(), a.delCommand(), a.incrCommand(), a.casCommand(), a.appendCommand(),
		a.ttlCommand(), a.expireCommand(), a.persistCommand(), a.touchCommand(), a.batchCommand(),
		a.lockCommand(), a.mgetCommand(), a.scanCommand(), a.watchCommand(), a.importCommand(), a.exportCommand(), a.replCommand())
	add(groupTools, a.benchCommand(), a.walCommand(), a.versionCommand())
	root.SetHelpCommandGroupID(groupTools)
	root.SetCompletionCommandGroupID(groupTools)
	a.prepare(root)
	return root
}

// help is what a command that only holds others does.
func help(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// noSuchCommand is the Args of a command that only holds others.
func noSuchCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	cmd.SuggestionsMinimumDistance = 2
	if alike := cmd.SuggestionsFor(args[0]); len(alike) > 0 {
		return fmt.Errorf("unknown command %q: did you mean %s?", args[0], strings.Join(alike, " or "))
	}
	return fmt.Errorf("unknown command %q", args[0])
}

// prepare lets every command settle its settings before its own code, and marks where that begins.
func (a *app) prepare(cmd *cobra.Command) {
	if check := cmd.Args; check != nil && !cmd.HasSubCommands() {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				return fmt.Errorf("%w: %s", err, cmd.UseLine())
			}
			return nil
		}
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if err := settle(cmd.Flags(), a.lookupEnv); err != nil {
				return err
			}
			a.begun = true
			return run(cmd, args)
		}
	}
	for _, c := range cmd.Commands() {
		a.prepare(c)
	}
}

// protectNegative lets `incr K -5` and `cas K -5 -6 --json` mean what they say: without the "--" that it inserts, -5 would be a flag. The flags behind it
// come before it.
func protectNegative(root *cobra.Command, args []string) []string {
	if len(args) < 3 || !slices.Contains([]string{"incr", "set", "append", "cas"}, args[0]) || slices.Contains(args, "--") {
		return args
	}
	before, behind, key := args[:1:1], []string{"--"}, false
	for i := 1; i < len(args); i++ {
		arg := args[i]
		dash := len(arg) > 1 && arg[0] == '-'
		number := dash && arg[1] >= '0' && arg[1] <= '9'
		switch {
		case number && !key:
			return args // more likely the key was forgotten
		case number || !dash && len(behind) > 1:
			behind = append(behind, arg)
		case dash && wantsValue(root, args[0], arg) && i+1 < len(args):
			i++
			before = append(before, arg, args[i])
		default:
			before = append(before, arg)
			key = key || !dash
		}
	}
	if len(behind) == 1 {
		return args
	}
	return append(before, behind...)
}

// wantsValue tells whether what follows an argument of a command is the value of a flag: of --ttl, but not of --json or --ttl=5s.
func wantsValue(root *cobra.Command, command, arg string) bool {
	name, long := strings.CutPrefix(arg, "--")
	cmd, _, err := root.Find([]string{command})
	if !long || err != nil {
		return false
	}
	flag := cmd.Flag(name)
	return flag != nil && flag.NoOptDefVal == ""
}

// say prints a line for people to stderr. It is escaped even in a file: logs are read at terminals too.
func (a *app) say(format string, args ...any) {
	a.err.Write(appendEscaped(nil, fmt.Appendf(nil, format+"\n", args...)))
}
