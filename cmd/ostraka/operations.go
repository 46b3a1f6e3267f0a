package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
)

// operation declares an operation on one key. Its command, its help, and its syntax and result in a batch all come from
// its row in operations: to add one, add a row and name the client's method in keyOperations.
type operation struct {
	name, short, long, example string
	aliases                    []string
	// operands are what it takes besides the key.
	operands []operand
	// inBatch is the operation as a part of an atomic batch, and result reads its result there.
	inBatch func(in *input) client.Op
	result  batchResult
	// run performs it alone. An operation whose command has flags of its own sets command instead.
	run     func(ctx context.Context, kv keyValue, in *input) (reply, error)
	command func(a *app, cmd *cobra.Command) *cobra.Command
}

// keyOperations are the methods of *client.Client that operations call.
type keyOperations interface {
	Get(ctx context.Context, key []byte, opts ...client.ReadOption) (client.Value, error)
	Set(ctx context.Context, key, value []byte, opts ...client.SetOption) (client.SetResult, error)
	CompareAndSet(ctx context.Context, key, old, new []byte) (uint64, error)
	Increment(ctx context.Context, key []byte, delta int64) (client.IncrementResult, error)
	Append(ctx context.Context, key, value []byte) (client.AppendResult, error)
	Expire(ctx context.Context, key []byte, ttl time.Duration) (uint64, error)
	Persist(ctx context.Context, key []byte) (uint64, error)
	Touch(ctx context.Context, key []byte) (uint64, error)
}

var operations = []operation{{
	name:  "get",
	short: "Print a key's value",
	long: `Prints the value exactly as it is stored. Only at a terminal, control characters are escaped and a final
newline is added. Exits with 3 if the key does not exist.

--json adds the version and TTL, and describes the state that was read: index is the shard's log index, age_ms bounds
the age of a stale read, and token can be passed to --at-least so that a later read sees nothing older.`,
	example: `  ostraka get greeting
  ostraka get photo >photo.jpg
  ostraka get greeting --json --stale --max-age 2s`,
	inBatch: func(in *input) client.Op { return client.Get(in.key) },
	result:  foundResult,
	command: (*app).getCommand,
}, {
	name:    "set",
	aliases: []string{"put"},
	short:   "Set a key's value",
	long: `Sets a key and prints OK, or its new version with --json. A VALUE of - is read from stdin. Any other value
that begins with a dash, except a number, must come after --. If a condition is not met, nothing is written and the
exit code is 4.

Redis's options are accepted after the value: EX SECONDS, PX MILLISECONDS, NX, XX, KEEPTTL and GET.`,
	example: `  ostraka set greeting hello --ttl 10m
  ostraka set photo - <photo.jpg
  ostraka set leader me --if-absent --ttl 30s
  ostraka set greeting goodbye --if-version 7
  ostraka set {job7}/host web1 --lease {job7}
  ostraka set temperature -5`,
	operands: []operand{valueOperand, optional(ttlOperand), keepTTLOperand, leaseOperand,
		ifAbsentOperand, ifExistsOperand, ifVersionOperand, returnPreviousOperand},
	inBatch: func(in *input) client.Op { return client.Set(in.key, in.value, in.setOptions()...) },
	result:  okResult,
	command: (*app).setCommand,
}, {
	name:    "del",
	aliases: []string{"delete"},
	short:   "Delete keys",
	long: `Deletes keys and prints how many existed. Exits with 3 if none did. Each key is deleted separately; use
batch to delete several atomically.

With --prefix, deletes every key that begins with one of the arguments. Keys written meanwhile may survive. If it is
interrupted, run it again. An empty prefix, as from an unset shell variable, is refused: --all deletes every key of
database 0. ` + "`ostraka do flushall` also deletes the other Redis databases.",
	example: `  ostraka del greeting
  ostraka del a b c --json
  ostraka del --prefix session:`,
	operands: []operand{ifExistsOperand, ifVersionOperand, returnPreviousOperand},
	inBatch:  func(in *input) client.Op { return client.Delete(in.key, in.deleteOptions()...) },
	result:   deletedResult,
	command:  (*app).delCommand,
}, {
	name:  "cas",
	short: "Set a key if it has the expected value",
	long: `Compare-and-set: writes NEW if the key's value is OLD, and keeps its TTL. If the value differs or the key
does not exist, nothing is written and the exit code is 4. To require that a key does not exist, use set
--if-absent.`,
	example:  "  ostraka cas state open closed\n  ostraka cas temperature -5 -6",
	operands: []operand{oldOperand, newOperand},
	inBatch:  func(in *input) client.Op { return client.CompareAndSet(in.key, in.old, in.value) },
	result:   okResult,
	run: func(ctx context.Context, kv keyValue, in *input) (reply, error) {
		return versionReply(kv.CompareAndSet(ctx, in.key, in.old, in.value))
	},
}, {
	name:    "incr",
	aliases: []string{"incrby"},
	short:   "Add to a counter",
	long: `Adds N, 1 by default, to a key's decimal value and prints the sum. A missing key counts as 0. The key keeps
its TTL. After exit code 6 the addition may have been applied: read the key before you retry.`,
	example:  "  ostraka incr visits\n  ostraka incr stock -5",
	operands: []operand{byOperand},
	inBatch:  func(in *input) client.Op { return client.Increment(in.key, in.by) },
	result:   numberResult,
	run: func(ctx context.Context, kv keyValue, in *input) (reply, error) {
		r, err := kv.Increment(ctx, in.key, in.by)
		return reply{version: r.Version, numberName: "value", number: r.Value}, err
	},
}, {
	name:  "append",
	short: "Append to a key's value",
	long: `Appends to a key's value and prints its new length in bytes. A missing key counts as empty. The key keeps
its TTL. A VALUE of - is read from stdin.`,
	example:  "  ostraka append log 'one more line'\n  ostraka append log - <more.txt",
	operands: []operand{valueOperand},
	inBatch:  func(in *input) client.Op { return client.Append(in.key, in.value) },
	result:   numberResult,
	run: func(ctx context.Context, kv keyValue, in *input) (reply, error) {
		r, err := kv.Append(ctx, in.key, in.value)
		return reply{version: r.Version, numberName: "value_bytes", number: r.Length}, err
	},
}, {
	name:  "expire",
	short: "Set a key's time to live",
	long: `Makes the key expire after TTL, which is a number of seconds or a duration such as 500ms or 24h. Exits
with 3 if the key does not exist.`,
	example:  "  ostraka expire session 100\n  ostraka expire session 30m",
	operands: []operand{ttlOperand},
	inBatch:  func(in *input) client.Op { return client.Expire(in.key, *in.ttl) },
	result:   okResult,
	run: func(ctx context.Context, kv keyValue, in *input) (reply, error) {
		return versionReply(kv.Expire(ctx, in.key, *in.ttl))
	},
}, {
	name:    "persist",
	short:   "Remove a key's time to live",
	long:    "Removes the key's TTL, so that it does not expire. Exits with 3 if the key does not exist.",
	example: "  ostraka persist session",
	inBatch: func(in *input) client.Op { return client.Persist(in.key) },
	result:  okResult,
	run: func(ctx context.Context, kv keyValue, in *input) (reply, error) {
		return versionReply(kv.Persist(ctx, in.key))
	},
}, {
	name:  "touch",
	short: "Give a key a new version",
	long: `Gives the key a new version and keeps its value and TTL, so that writes conditional on the old version
fail. Exits with 3 if the key does not exist.`,
	example: "  ostraka touch config",
	inBatch: func(in *input) client.Op { return client.Touch(in.key) },
	result:  okResult,
	run: func(ctx context.Context, kv keyValue, in *input) (reply, error) {
		return versionReply(kv.Touch(ctx, in.key))
	},
}}

// operationNamed finds a row of operations.
func operationNamed(name string) (*operation, error) {
	names := make([]string, len(operations))
	for i := range operations {
		if names[i] = operations[i].name; names[i] == name {
			return &operations[i], nil
		}
	}
	return nil, fmt.Errorf("unknown operation %q: expected one of %s", name, strings.Join(names, ", "))
}

// reply is the result of an operation that ran alone.
type reply struct {
	version uint64
	// numberName is the JSON name of number; empty: there is none, and OK is printed.
	numberName string
	number     int64
}

func versionReply(version uint64, err error) (reply, error) { return reply{version: version}, err }

func (a *app) operationCommands() (commands []*cobra.Command) {
	for i := range operations {
		commands = append(commands, a.operationCommand(&operations[i]))
	}
	return commands
}

func (a *app) operationCommand(op *operation) *cobra.Command {
	cmd := &cobra.Command{Use: op.name + " KEY",
		Aliases: op.aliases, Short: op.short, Long: op.long, Example: op.example}
	if len(op.operands) > 0 {
		acceptNegativeNumbers(cmd)
	}
	if op.command != nil {
		return op.command(a, cmd)
	}
	required := 1
	for _, o := range op.operands {
		if o.required {
			cmd.Use += " " + o.argument
			required++
		} else {
			cmd.Use += " [" + o.argument + "]"
		}
	}
	cmd.Args = argumentCount(required, 1+len(op.operands))
	var k keyFlags
	var asJSON bool
	k.add(cmd)
	addJSON(cmd, &asJSON)
	return a.keyCommand(cmd, func(args []string) (call, error) {
		key, err := k.key(args[0])
		in := newInput(key)
		for i := 1; i < len(args) && err == nil; i++ {
			err = op.operands[i-1].parse(a, args[i], in)
		}
		return func(ctx context.Context, kv keyValue) error {
			r, err := op.run(ctx, kv, in)
			if err != nil {
				return about(key, err)
			}
			return a.printReply(asJSON, r, writtenAt(kv, key, r.version))
		}, err
	})
}

func (a *app) printReply(asJSON bool, r reply, w written) error {
	switch {
	case r.numberName == "":
		return a.printWritten(asJSON, w)
	case !asJSON:
		return a.print(strconv.FormatInt(r.number, 10))
	}
	rest, err := json.Marshal(w)
	if err != nil {
		return err
	}
	return a.print(fmt.Sprintf("{%q:%d,%s", r.numberName, r.number, rest[1:]))
}
