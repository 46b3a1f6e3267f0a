package redisport

import (
	"errors"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// batchBytesMax is the size at which a batch is sent, even if more commands have arrived.
const batchBytesMax = 64 << 10

// A batch is consecutive data commands that have not been sent yet.
type batch struct {
	program  redis.Program
	commands []batched
	// answered counts the commands that have their reply.
	answered      int
	writes, stale bool
	// outage is why a command was not served. Those that arrived with it are refused too: a client that retries the
	// first would otherwise repeat them, or see them done out of order.
	outage error
	// inParts means that a part of the next reply has been written.
	inParts bool
	// onReply and onPart are the methods of conn, bound in advance to save an allocation.
	onReply func(raw []byte, err error)
	onPart  func(part []byte)
}

type batched struct {
	cmd *redis.Command
	// offset is where it begins in the program.
	offset int
	silent bool
	// receivers is the count for a PUBLISH, from before it was sent.
	receivers int64
}

func (c *conn) addToBatch(cmd *redis.Command, args [][]byte, stale bool) {
	b := &c.batch
	if stale != b.stale || len(b.program.Commands) >= batchBytesMax {
		c.runBatch()
	}
	offset := len(b.program.Commands)
	b.program.Commands = resp.AppendCommand(b.program.Commands, args...)
	b.commands = append(b.commands,
		batched{cmd, offset, c.replies.silent(), c.countReceivers(cmd, b.program.Commands[offset:])})
	b.stale, b.writes = stale, b.writes || cmd.Is(redis.Write)
}

// runBatch sends the batch, and appends its replies.
func (c *conn) runBatch() {
	b := &c.batch
	if len(b.commands) == 0 {
		return
	}
	c.stamp(&b.program)
	if cluster, err := c.connect(b.writes); err != nil {
		for range b.commands {
			c.onReply(nil, err)
		}
	} else {
		effects := c.events.Before(c.ctx, &b.program)
		o := client.DoOptions{Shards: c.shards, OneShard: c.cluster, OrderPerKey: c.server.cfg.OrderPerKey && !c.cluster}
		o.Room = &c.socket.replies
		o.Stale = b.stale && !c.events.Tracks() // a replica's value may be older than its last invalidation
		o.Parts = b.onPart
		cluster.DoAllWith(c.ctx, &b.program, o, b.onReply)
		effects.After(c.ctx)
	}
	b.program.Commands, b.commands, b.answered, b.writes = reuse(b.program.Commands), b.commands[:0], 0, false
}

// stamp gives a program the settings that its commands run with.
func (c *conn) stamp(p *redis.Program) {
	p.Database, p.Protocol, p.TrimStep = c.db, c.protocol, uint16(c.server.trimStep.Load())
}

func (c *conn) onPart(part []byte) {
	if b := &c.batch; !b.commands[b.answered].silent {
		c.out.Buf, b.inParts = append(c.out.Buf, part...), true
		c.flushIfLarge()
	}
}

// cutReply closes a connection that has got half a reply: an error would pass for an element of it.
func (c *conn) cutReply(why error) {
	if c.ctx.Err() == nil {
		c.server.warn("closing a Redis connection whose reply was cut short",
			"client", c.socket.RemoteAddr().String(), "error", why)
	}
	c.cancel()
	c.socket.Close()
}

func (c *conn) onReply(raw []byte, err error) {
	b := &c.batch
	command, start := b.commands[b.answered], len(c.out.Buf)
	b.answered++
	if err != nil && b.inParts {
		c.cutReply(err)
	}
	if b.inParts = false; err != nil {
		c.out.Error(c.errorText(c.noteFailure(err)))
	} else {
		c.appendReply(raw, command.cmd, b.program.Commands[command.offset:], command.receivers)
	}
	if took, slow := c.count(command.cmd, c.out.Buf[start:]); slow {
		args, _, _ := resp.CutCommand(b.program.Commands[command.offset:], nil) // it was encoded here
		c.logSlow(args, took)
	}
	if command.silent {
		c.out.Buf = c.out.Buf[:start]
	}
	c.flushIfLarge()
}

// connect returns the connection's client. Before a write, it makes sure that no earlier one can overtake it.
func (c *conn) connect(write bool) (_ *client.Client, err error) {
	if c.batch.outage != nil {
		return nil, c.batch.outage
	}
	if c.client == nil {
		if c.client, c.release, err = c.server.acquire(c.ctx, c.principal); err != nil {
			return nil, err
		}
	}
	c.shareSession()
	if write && c.unsettled {
		if err := c.client.Fence(c.ctx); err != nil {
			return nil, err
		}
		c.unsettled = false
	}
	return c.client, nil
}

func (c *conn) dropClient() {
	if c.client != nil {
		c.release()
		c.client, c.release = nil, nil
		c.shareSession()
	}
}

// noteFailure remembers what an error of the connection's client means for later commands, and returns it.
func (c *conn) noteFailure(err error) error {
	switch {
	case errors.Is(err, client.ErrOutcomeUnknown):
		c.unsettled, c.batch.outage = true, errAfterUnknown
	case isOutage(err):
		c.batch.outage = err
	}
	return err
}

// do runs a program for a handler, outside of the batch. It stops calling reply at the first error, and returns it.
// Unless the program is atomic, the order of its commands must not matter.
func (c *conn) do(p *redis.Program, reply func(raw []byte) error) error {
	cluster, failed := c.connect(p.Flags()&redis.Write != 0)
	if failed != nil {
		return c.noteFailure(failed)
	}
	if p.Atomic {
		defer c.events.Before(c.ctx, p).After(c.ctx)
	}
	cluster.DoAllWith(c.ctx, p, client.DoOptions{OneShard: c.cluster, OrderPerKey: true}, func(raw []byte, err error) {
		switch {
		case failed != nil:
		case err != nil:
			failed = c.noteFailure(err)
		default:
			failed = reply(raw)
		}
	})
	return failed
}

// intOf decodes an integer reply.
func intOf(raw []byte) (int64, error) {
	v, _, err := resp.Parse(raw)
	if err != nil {
		return 0, err
	}
	return v.Int, v.Err()
}
