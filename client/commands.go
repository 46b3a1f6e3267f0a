package client

import (
	"context"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

var (
	runOp   = declareWrite("run", (*ostrakapb.OpResult).GetRun, (*ostrakapb.RunResponse).GetVersion, nil)
	queryOp = declareRead("query", (*ostrakapb.OpResult).GetQuery,
		func(op *ostrakapb.Op) readFields {
			r := op.GetQuery()
			return readFields{&r.Level, &r.AtLeastVersion, &r.AtLeastIndex, &r.MaxAgeUs}
		}, nil)
)

// Do runs one Redis command in database 0, and returns its reply as RESP2 gives it. A write is applied at most once,
// and a read is linearizable. A blocking command does not wait. Commands about the connection, such as SELECT or
// SUBSCRIBE, are not supported.
//
// An error reply is returned as a [resp.Error]. Other errors are as for [Client.DoAll].
func (c *Client) Do(ctx context.Context, args ...string) (v resp.Value, err error) {
	if len(args) == 0 {
		return v, &InvalidError{Field: "command", Message: "must not be empty"}
	}
	var command resp.Writer
	command.Array(len(args))
	for _, arg := range args {
		command.BulkString(arg)
	}
	c.DoAll(ctx, &redis.Program{Protocol: resp.RESP2, Commands: command.Buf}, func(raw []byte, failed error) {
		if err = failed; err == nil {
			v, _, err = resp.Parse(raw)
		}
	})
	if err != nil {
		return resp.Value{}, err
	}
	return v, v.Err()
}

// Run sends a program to the shard that has a slot, in one request, and returns its RESP replies. Unless the program
// is atomic, the shard may stop after any command, and those without a reply have not run. Most callers want
// [Client.DoAll], which handles that.
//
// A program with a write command, or with [redis.Spanning], is applied at most once. Any other is a read, to which the
// options apply.
//
// Errors: as for [Client.Set] or [Client.Get]; [ErrUnsupported] below format level 4.
func (c *Client) Run(ctx context.Context, slot shard.Slot, p *redis.Program, opts ...ReadOption) ([]byte, error) {
	if slot >= shard.SlotCount {
		return nil, checkRange("slot", int(slot), 0, shard.SlotCount-1)
	}
	a, err := c.runOrQuery(ctx, slot, p, p.Flags(), newReadOptions(opts))
	return a.replies, err
}

// programAnswer is a shard's answer to a program.
type programAnswer struct {
	replies []byte
	abort   ostrakapb.Abort
	// refusedWhole means that nothing was done, and the one error reply may be due to any of the commands.
	refusedWhole bool
}

func answerOf(r ostrakapb.ProgramResponse) programAnswer {
	replies := r.GetReplies()
	return programAnswer{replies, ostrakapb.Aborted(r), redis.IsError(replies, redis.ErrTransactionTooLarge)}
}

func (a *programAnswer) tooLarge() bool {
	return a.refusedWhole || a.abort == ostrakapb.Abort_ABORT_REPLY_TOO_LARGE
}

func (a *programAnswer) lacksScript() bool { return redis.IsError(a.replies, redis.ErrScriptMissing) }

// runOrQuery sends a program whose commands have the given flags.
func (c *Client) runOrQuery(ctx context.Context, slot shard.Slot, p *redis.Program, flags redis.Flags,
	o *readOptions) (programAnswer, error) {
	if flags&redis.Write != 0 || p.Mode&redis.Spanning != 0 {
		r, err := c.run(ctx, slot, p)
		return answerOf(r), err
	}
	r, err := c.query(ctx, slot, p, o)
	return answerOf(r), err
}

// programMessage is a Run or a Query on the wire, in one piece of memory.
type programMessage struct {
	op        ostrakapb.Op
	runKind   ostrakapb.Op_Run
	run       ostrakapb.RunRequest
	queryKind ostrakapb.Op_Query
	query     ostrakapb.QueryRequest
	// small holds the encoding of most programs.
	small [256]byte
}

func (c *Client) run(ctx context.Context, slot shard.Slot, p *redis.Program) (*ostrakapb.RunResponse, error) {
	if err := c.needLevel(ctx, commandsLevel, "Redis commands"); err != nil {
		return nil, err
	}
	spare := sparePrograms.take()
	m := &spare.message
	m.op.Op, m.runKind.Run = &m.runKind, &m.run
	m.run.Key, m.run.Program = shard.SlotKey(slot), p.Append(m.small[:0])
	result, err := spare.call.run(ctx, c, &Op{operation: runOp, key: m.run.Key, otherBytes: len(m.run.Program),
		message: &m.op, header: &m.run.Header})
	if err != nil {
		return nil, err // a node in this process may still read the message
	}
	if p.Mode&redis.Spanning == 0 {
		c.near.wroteAny(spare.call.shard())
	} else {
		for id := range c.routes.Load().shards {
			c.near.wroteAny(id)
		}
	}
	sparePrograms.give(spare)
	return result.GetRun(), nil
}

func (c *Client) query(ctx context.Context, slot shard.Slot, p *redis.Program,
	o *readOptions) (*ostrakapb.QueryResponse, error) {
	demand, err := c.demandOf(o)
	if err == nil {
		err = c.needLevel(ctx, commandsLevel, "Redis commands")
	}
	if err != nil {
		return nil, err
	}
	spare := sparePrograms.take()
	defer sparePrograms.give(spare)
	m := &spare.message
	m.op.Op, m.queryKind.Query = &m.queryKind, &m.query
	m.query.Key, m.query.Program, m.query.Level = shard.SlotKey(slot), p.Append(m.small[:0]), o.level
	m.query.ReplyBytesMax = o.replyBytesMax
	result, err := spare.call.runRead(ctx, c, &Op{operation: queryOp, key: m.query.Key,
		otherBytes: len(m.query.Program), message: &m.op, header: &m.query.Header}, o, demand)
	return result.GetQuery(), err
}

// Leader returns the node that the client last saw lead a shard. It asks no node, so the answer may be out of date.
func (c *Client) Leader(id shard.ID) (shard.NodeID, bool) {
	rt := c.routes.Load()
	if sr := rt.shards[id]; sr != nil {
		if leader := sr.leader.Load(); leader != nil {
			for _, n := range rt.m.Nodes() {
				if n.Address == leader.address {
					return n.ID, true
				}
			}
		}
	}
	return "", false
}
