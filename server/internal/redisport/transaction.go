package redisport

import (
	"bytes"
	"slices"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// entryBytes is about what the bookkeeping of a queued command or a watched key takes.
const entryBytes = 64

const errTransactionSize = resp.Error("ERR the transaction is larger than 64 MiB")

func init() {
	register(map[string]local{
		"multi":   {run: multi, immediate: true},
		"exec":    {run: exec, immediate: true, secret: true},
		"discard": {run: discard, immediate: true},
		"watch":   {run: watch, immediate: true},
		"unwatch": {run: unwatch},
	})
}

// A transaction is what WATCH and MULTI have gathered. EXEC sends it as one atomic program. The commands that only
// the front end can answer run after that has committed.
type transaction struct {
	program  redis.Program
	commands []queuedCommand
	watched  map[watchedKey]bool
	absent   []absentKeys
	// bytes is about the memory that all of it takes.
	bytes int
	// failed means that a command could not be queued.
	failed bool
	// On the cluster port, slot is that of the latest key if hasSlot is set, and crossSlot means that others differ.
	slot               shard.Slot
	hasSlot, crossSlot bool
}

type queuedCommand struct {
	cmd *redis.Command
	// encoded is the command if it is not in the program, and for SELECT and PUBLISH.
	encoded   []byte
	inProgram bool
	// receivers is the count for a PUBLISH, from before it was sent.
	receivers int64
}

func (c *conn) endTransaction() { c.tx, c.queued = transaction{}, -1 }

func multi(c *conn, args [][]byte) error {
	if c.queued >= 0 {
		return resp.Error("ERR MULTI calls can not be nested")
	}
	c.queued = 0
	return replyOK(c, args)
}

func discard(c *conn, args [][]byte) error {
	if c.queued < 0 {
		return resp.Error("ERR DISCARD without MULTI")
	}
	c.endTransaction()
	return replyOK(c, args)
}

// queue adds a command to the open transaction.
func (c *conn) queue(cmd *redis.Command, args [][]byte) {
	tx := &c.tx
	q := queuedCommand{cmd: cmd, inProgram: !cmd.Is(redis.Local) || cmd.Is(redis.Evaluated)}
	if cmd.Selects() && c.cluster {
		q.inProgram = false
	}
	for _, arg := range args {
		tx.bytes += len(arg) + 16
	}
	if tx.bytes += entryBytes; tx.bytes > commandBytesMax {
		*tx = transaction{}
		c.reject(cmd, errTransactionSize)
		return
	}
	if q.inProgram {
		tx.program.Commands = resp.AppendCommand(tx.program.Commands, args...)
	}
	if !q.inProgram || cmd.Selects() || cmd.Publishes() {
		q.encoded = resp.AppendCommand(nil, args...)
	}
	tx.commands = append(tx.commands, q)
	c.queued++
	if !c.replies.silent() {
		c.out.Status("QUEUED")
	}
}

func exec(c *conn, _ [][]byte) error {
	if c.queued < 0 {
		return resp.Error("ERR EXEC without MULTI")
	}
	tx := c.tx
	c.endTransaction()
	if tx.failed {
		return resp.Error("EXECABORT Transaction discarded because of previous errors.")
	}
	if written, err := c.anyWritten(tx.absent); err != nil {
		c.failTransaction(len(tx.commands), c.errorText(err))
		return nil
	} else if written {
		c.out.NullArray()
		return nil
	}
	p := &tx.program
	p.Atomic = true
	c.stamp(p)
	for i, q := range tx.commands {
		tx.commands[i].receivers = c.countReceivers(q.cmd, q.encoded)
	}
	reply := []byte("*0\r\n")
	if len(p.Commands) > 0 || len(p.Watched) > 0 {
		if err := c.do(p, func(raw []byte) error { reply = slices.Clone(raw); return nil }); err != nil {
			c.failTransaction(len(tx.commands), c.errorText(err))
			return nil
		}
	}
	if reply[0] == byte(resp.KindError) { // it was rolled back
		c.failTransaction(len(tx.commands), string(reply[1:len(reply)-len("\r\n")]))
		return nil
	}
	if reply[0] != byte(resp.KindArray) || reply[1] == '-' { // a watched key has changed
		c.out.Buf = append(c.out.Buf, reply...)
		return nil
	}
	_, replies, _ := bytes.Cut(reply, []byte("\n"))
	c.finishTransaction(tx.commands, replies)
	if slices.ContainsFunc(tx.commands, func(q queuedCommand) bool { return locals[q.cmd.Index].pushed }) {
		c.events.AwaitConfirmed(c.ctx)
	}
	return nil
}

// failTransaction writes the reply to an EXEC that has failed as a whole: the error, once for each command. One Redis
// refuses an EXEC only after it has refused to queue a command, so some clients, such as phpredis 5, take any other
// reply for the start of an array, and wait for its elements. Clients of a Redis Cluster expect a single error.
func (c *conn) failTransaction(commands int, text string) {
	if c.cluster || commands == 0 || commands*len(text) > outputBytesMax {
		c.out.Error(text)
		return
	}
	c.out.Array(commands)
	for range commands {
		c.out.Error(text)
	}
}

// finishTransaction writes EXEC's reply: the replies of the program, and between them those of the other commands.
func (c *conn) finishTransaction(commands []queuedCommand, replies []byte) {
	c.out.Array(len(commands))
	start := len(c.out.Buf)
	for _, q := range commands {
		args, _, _ := resp.CutCommand(q.encoded, nil) // nil if it was not kept
		switch {
		case q.inProgram:
			var reply []byte
			reply, replies, _ = resp.Cut(replies) // the client has checked the framing
			c.appendReply(reply, q.cmd, q.encoded, q.receivers)
			c.server.stats.called(q.cmd, 0, reply)
			if args != nil && string(reply) == "+OK\r\n" {
				db, _ := resp.ParseInt(args[1])
				c.db = int(db)
			}
		case len(c.out.Buf)-start > outputBytesMax:
			c.out.Error("ERR not run, since the transaction's reply is too large")
		default:
			mark := len(c.out.Buf)
			if err := c.handlerOf(q.cmd)(c, args); err != nil {
				c.out.Buf = c.out.Buf[:mark]
				c.out.Error(c.errorText(err))
			}
		}
	}
}
