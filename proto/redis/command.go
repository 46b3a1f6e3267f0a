// Package redis describes the Redis commands that Ostraka has, and the programs that carry them to a shard.
//
// The command table is the one place that knows a command's arity, flags and keys. Routing, permissions, COMMAND and
// the manual's list of commands all read it. It evaluates nothing. Everything here is immutable or a plain value, and
// safe for concurrent use.
//
// Start at Lookup, then Command.Keys, Rights.Lacks and Program. The rows are in the files named table_*.go, and row.go
// says how to read them.
package redis

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/ostraka-db/ostraka/proto/resp"
)

// Flags say what kind of command a row is.
type Flags uint16

const (
	// Write commands go through the log.
	Write Flags = 1 << iota
	// Grows marks a write that is refused when memory is full.
	Grows
	// Blind marks a write that reveals no stored value, unless an option asks for one: Keys has the exact rights.
	Blind
	// Blocking commands may wait for data. The front end waits; the evaluator answers as it does inside MULTI.
	Blocking
	// NoScript commands cannot be called by a script.
	NoScript
	// Local commands are answered by the front end.
	Local
	// Evaluated marks a Local command that the evaluator answers too, inside transactions and scripts.
	Evaluated
	// Keyspace commands are about all keys of a shard.
	Keyspace
	// Script commands may touch keys that they do not declare.
	Script
	// PerKey commands may be split by key over shards.
	PerKey
	// Internal commands cannot be called by Redis clients or scripts.
	Internal
	// AllSlots commands look into every slot of a shard, so as reads they wait while one moves. It follows from Keyspace.
	AllSlots
)

// Command is a row of the command table. It must not be modified.
type Command struct {
	// Name is in lower case: "get", or "client|list" for a subcommand.
	Name string
	// Arity counts the arguments, the name included. -n means at least n.
	Arity int
	Flags Flags
	// Level is the first format level that has the command. Below it, nodes refuse it and scripts don't know it.
	Level uint32
	// Group is Redis's name of the command's family, such as "sorted-set".
	Group   string
	Summary string
	// Differences says, in whole sentences, where the command is not as in Redis 7.2.
	Differences string
	// Subcommands are the rows named Name|….
	Subcommands []*Command
	// Index is the row's position in Commands. It may change between releases.
	Index int
	// Merge is set if the command may run on several shards: split by key if it is PerKey, and otherwise Broadcast.
	Merge Merge
	// Complexity means something only if the command UsesData.
	Complexity Complexity

	traits     trait
	keys       []keySpec
	patterns   *patternSpec
	slotAt     slotArgument
	database   databaseArgument
	timeoutAt  timeoutAt
	policy     policy
	categories categories
	byName     map[string]*Command // Subcommands, by the part after the bar
}

// Is reports whether the command has any of the flags.
func (c *Command) Is(flags Flags) bool { return c.Flags&flags != 0 }

// Help returns the lines of the reply to HELP, for a command with subcommands or for one of those.
func (c *Command) Help() []string {
	name, _, _ := strings.Cut(c.Name, "|")
	lines := []string{strings.ToUpper(name) + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"}
	for _, sub := range byName[name].Subcommands {
		lines = append(lines, strings.ToUpper(sub.Name[len(name)+1:]), "    "+sub.Summary+".")
	}
	return lines
}

// Commands returns all rows, group by group. Subcommands follow their command. The slice must not be modified.
func Commands() []*Command { return commands }

// Named returns the row with a name in lower case, such as "client|list", or nil.
func Named(name string) *Command {
	name, sub, isSub := strings.Cut(name, "|")
	c := byName[name]
	if c != nil && isSub {
		return c.byName[sub]
	}
	return c
}

// Lookup returns the row of a command, or of its subcommand. If there is none, or the number of arguments is wrong,
// the error is a resp.Error with Redis's text. It allocates only for an error.
func Lookup(args [][]byte) (*Command, error) { return LookupAt(math.MaxUint32, args) }

// LookupAt is Lookup among the commands that a format level has.
func LookupAt(level uint32, args [][]byte) (*Command, error) {
	if len(args) == 0 {
		return nil, errUnknown([][]byte{nil})
	}
	c := find(byName, args[0])
	if c == nil || c.Level > level {
		return nil, errUnknown(args)
	}
	if c.byName != nil && len(args) > 1 {
		parent := c
		if c = find(parent.byName, args[1]); c == nil || c.Level > level {
			return nil, errorf("ERR unknown subcommand '%s'. Try %s HELP.",
				quotable(args[1], quotedBytesMax), strings.ToUpper(parent.Name))
		}
	}
	if len(args) < -c.Arity || c.Arity > 0 && len(args) != c.Arity {
		return nil, c.ArityError()
	}
	return c, nil
}

// IsKnown reports whether a format level has a command, or its subcommand. If so, an error of LookupAt is about the
// number of arguments.
func IsKnown(level uint32, args [][]byte) bool {
	if len(args) == 0 {
		return false
	}
	c := find(byName, args[0])
	if c != nil && c.Level <= level && c.byName != nil && len(args) > 1 {
		c = find(c.byName, args[1])
	}
	return c != nil && c.Level <= level
}

// ArityError returns the resp.Error for a wrong number of arguments.
func (c *Command) ArityError() error {
	return errorf("ERR wrong number of arguments for '%s' command", c.Name)
}

const (
	nameBytesMax   = 24
	quotedBytesMax = 128 // of a client's own words in an error
)

func find(rows map[string]*Command, name []byte) *Command {
	if len(name) > nameBytesMax {
		return nil
	}
	var folded [nameBytesMax]byte
	for i, b := range name {
		folded[i] = lower(b)
	}
	return rows[string(folded[:len(name)])]
}

func lower(b byte) byte {
	if 'A' <= b && b <= 'Z' {
		return b + 'a' - 'A'
	}
	return b
}

// IsWord reports whether an argument is a keyword, whatever the case of its ASCII letters.
func IsWord(arg []byte, word string) bool {
	if len(arg) != len(word) {
		return false
	}
	for i, b := range arg {
		if lower(b) != lower(word[i]) {
			return false
		}
	}
	return true
}

func errUnknown(args [][]byte) error {
	var quoted []byte
	for _, arg := range args[1:] {
		if len(quoted) >= quotedBytesMax {
			break
		}
		quoted = fmt.Appendf(quoted, "'%s' ", quotable(arg, quotedBytesMax-len(quoted)))
	}
	return errorf("ERR unknown command '%s', with args beginning with: %s", quotable(args[0], quotedBytesMax), quoted)
}

// quotable cuts an argument as C's printf does: at a length, and at a zero byte.
func quotable(arg []byte, bytesMax int) []byte {
	arg, _, _ = bytes.Cut(arg[:min(len(arg), bytesMax)], []byte{0})
	return arg
}

var oneLine = strings.NewReplacer("\r", " ", "\n", " ")

func errorf(format string, args ...any) error {
	return resp.Error(oneLine.Replace(fmt.Sprintf(format, args...)))
}

var (
	commands = slices.Concat(connectionCommands, serverCommands, clusterCommands, transactionCommands, pubsubCommands,
		keyCommands, stringCommands, bitmapCommands, hashCommands, listCommands, setCommands, sortedSetCommands,
		streamCommands, hyperLogLogCommands, geoCommands, scriptingCommands)
	byName = index(commands)
)

// index numbers the rows, links subcommands to their commands, and returns the commands by name.
func index(rows []*Command) map[string]*Command {
	top := make(map[string]*Command)
	for i, c := range rows {
		c.Index = i
		name, sub, isSub := strings.Cut(c.Name, "|")
		if !isSub {
			top[name] = c
			continue
		}
		parent := top[name]
		if parent.byName == nil {
			parent.byName = make(map[string]*Command)
		}
		parent.byName[sub] = c
		parent.Subcommands = append(parent.Subcommands, c)
	}
	return top
}
