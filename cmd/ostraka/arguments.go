package main

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ostraka-db/ostraka/proto/redis"
)

const unlimited = math.MaxInt

// argumentCount is the Args of a command that takes from least to most arguments.
func argumentCount(least, most int) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) < least:
			return errors.New("missing argument")
		case len(args) > most:
			return fmt.Errorf("unexpected argument %.40q", args[most])
		}
		return nil
	}
}

// equivalents are the ways to do what commands of redis-cli, etcdctl and consul do that have no namesake here.
var equivalents = map[string]string{
	"setex": "set KEY VALUE --ttl SECONDS", "psetex": "set KEY VALUE --ttl 500ms", "setnx": "set KEY VALUE --if-absent",
	"getset": "set KEY VALUE --return-previous", "decr": "incr KEY -1", "decrby": "incr KEY -N",
	"pexpire": "expire KEY 500ms", "pttl": "ttl KEY --json", "strlen": "ttl KEY --json",
	"unlink": "del KEY", "rm": "del KEY", "flushall": "del --all", "flushdb": "del --all", "ls": "keys", "list": "keys",
	"info": "cluster status", "dbsize": "cluster status", "status": "cluster status", "member": "cluster status",
	"endpoint": "cluster status", "multi": "batch -f FILE", "txn": "batch -f FILE",
	"subscribe": "watch PREFIX", "monitor": "watch",
}

// noSuchCommand is the Args of a command that only holds others.
func noSuchCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if instead, ok := equivalents[strings.ToLower(args[0])]; ok && !cmd.HasParent() {
		return fmt.Errorf("unknown command %q: use `%s`", args[0], instead)
	}
	if c := redis.Named(strings.ToLower(args[0])); c != nil && !c.Is(redis.Local|redis.Internal) && !cmd.HasParent() {
		return fmt.Errorf("unknown command %q: use `do %s …`", args[0], c.Name)
	}
	cmd.SuggestionsMinimumDistance = 2
	if alike := cmd.SuggestionsFor(args[0]); len(alike) > 0 {
		return fmt.Errorf("unknown command %q: did you mean %s?", args[0], strings.Join(alike, " or "))
	}
	return fmt.Errorf("unknown command %.40q", args[0])
}

func explainFlagError(cmd *cobra.Command, err error) error {
	switch missing, ok := errors.AsType[*pflag.NotExistError](err); {
	case ok && missing.GetSpecifiedShortnames() != "":
		return fmt.Errorf("%w; a key or value that begins with a dash comes after --", err)
	case ok && missing.GetSpecifiedName() == "prefix" && cmd.GroupID == groupData:
		return fmt.Errorf("%w; scan, watch and export take a prefix as their argument", err)
	}
	return err
}

const negativeNumbersMark = "ostraka-negative-numbers"

// acceptNegativeNumbers marks a command in which -5 after the key is an argument, not a flag.
func acceptNegativeNumbers(cmd *cobra.Command) {
	cmd.Annotations = map[string]string{negativeNumbersMark: "yes"}
}

// protectNegative rewrites `cas K -5 -6 --json` as `cas K --json -- -5 -6`, for the commands that are marked.
func protectNegative(root *cobra.Command, args []string) []string {
	if len(args) < 3 || slices.Contains(args, "--") {
		return args
	}
	cmd, _, err := root.Find(args[:1])
	if err != nil || cmd.Annotations[negativeNumbersMark] == "" {
		return args
	}
	before, after, key := args[:1:1], []string{"--"}, false
	for i := 1; i < len(args); i++ {
		arg := args[i]
		dash := len(arg) > 1 && arg[0] == '-'
		number := dash && arg[1] >= '0' && arg[1] <= '9'
		switch {
		case number && !key:
			return args // more likely the key was forgotten
		case number || !dash && len(after) > 1:
			after = append(after, arg)
		case dash && takesValue(cmd, arg) && i+1 < len(args):
			i++
			before = append(before, arg, args[i])
		default:
			before = append(before, arg)
			key = key || !dash
		}
	}
	if len(after) == 1 {
		return args
	}
	return append(before, after...)
}

// takesValue reports whether the word after arg is a flag's value: true for --ttl, false for --json and --ttl=5s.
func takesValue(cmd *cobra.Command, arg string) bool {
	name, long := strings.CutPrefix(arg, "--")
	flag := cmd.Flag(name)
	return long && flag != nil && flag.NoOptDefVal == ""
}
