// Package collections turns what only Redis commands can reach into records, and records back into commands: the
// collections of database 0, and all keys of the other databases. It serves `ostraka export` and `ostraka import`.
//
// A collection is a head record followed by records of members, so neither side holds a whole one in memory.
package collections

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// pageMembers is how many members or keys are asked for at once.
	pageMembers = 512
	// recordBytes is the size of members at which a record ends.
	recordBytes = 1 << 20
)

// Cluster is a *client.Client.
type Cluster interface {
	Run(ctx context.Context, slot shard.Slot, p *redis.Program, opts ...client.ReadOption) ([]byte, error)
}

// Exporter reads from a cluster, page by page.
type Exporter struct {
	// Snapshot is read if it is held. Otherwise each page comes from Cluster, with Options, at its own moment.
	Snapshot client.Snapshot
	Cluster  Cluster
	Options  []client.ReadOption
	// Write gets the records. Changed is told of a collection that was written while its pages were read.
	Write   func(records.Record) error
	Changed func(key []byte)
}

// Databases exports the keys that a native scan does not show: the empty key of database 0, and databases 1 to 15.
func (e *Exporter) Databases(ctx context.Context) error {
	if err := e.keys(ctx, 0, []resp.Value{{}}); err != nil {
		return err
	}
	for db := 1; db < shard.Databases; db++ {
		if err := e.database(ctx, db); err != nil {
			return fmt.Errorf("database %d: %w", db, err)
		}
	}
	return nil
}

func (e *Exporter) database(ctx context.Context, db int) error {
	if !e.Snapshot.Held() {
		r := reader{Exporter: e, head: records.Record{Database: db}}
		return r.scan(ctx, []string{"scan"}, func(names []resp.Value) error { return e.keys(ctx, db, names) })
	}
	for page, err := range e.Snapshot.Keys(ctx, db) {
		names := make([]resp.Value, len(page))
		for i, name := range page {
			names[i].Bytes = name
		}
		if err == nil {
			err = e.keys(ctx, db, names)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *Exporter) run(ctx context.Context, slot shard.Slot, p *redis.Program) ([]byte, error) {
	if e.Snapshot.Held() {
		return e.Snapshot.Run(ctx, slot, p)
	}
	return e.Cluster.Run(ctx, slot, p, e.Options...)
}

// keys exports keys of one slot.
func (e *Exporter) keys(ctx context.Context, db int, names []resp.Value) error {
	questions := []string{"type", "pttl", "keyversion", "get"}
	var commands []byte
	for _, name := range names {
		for _, question := range questions {
			commands = resp.AppendCommand(commands, []byte(question), name.Bytes)
		}
	}
	var answers []resp.Value
	return e.each(ctx, db, shard.SlotIn(db, nil), commands, func(v resp.Value) error {
		if answers = append(answers, v); len(answers) < len(questions) {
			return nil
		}
		r := records.Record{Database: db, Key: names[0].Bytes, Type: string(answers[0].Bytes),
			TTL: time.Duration(max(answers[1].Int, 0)) * time.Millisecond, Version: uint64(answers[2].Int)}
		if answers[1].Int == 0 { // it is about to expire, and 0 would mean never
			r.TTL = time.Millisecond
		}
		answers, names = answers[:0], names[1:]
		switch {
		case len(v.Bytes) > valueBytesMax, errors.Is(v.Err(), redis.ErrReplyTooLarge):
			r.Type = typeString
			return e.Collection(ctx, r)
		case v.Kind == resp.KindBulk:
			r.Type, r.Value = "", v.Bytes
			return e.Write(r)
		case redis.TypeNamed(r.Type) != nil:
			return e.Collection(ctx, r)
		case r.Type == typeString && !v.IsNull():
			return v.Err()
		}
		return nil // it has gone
	})
}

// each runs commands of one slot, and passes on their replies.
func (e *Exporter) each(ctx context.Context, db int, slot shard.Slot, commands []byte,
	yield func(resp.Value) error) error {
	for len(commands) > 0 {
		replies, err := e.run(ctx, slot, &redis.Program{Database: db, Commands: commands})
		for more := err == nil; more; more = err == nil && len(replies) > 0 && len(commands) > 0 {
			var v resp.Value
			if v, replies, err = resp.Parse(replies); err == nil {
				_, commands, _ = resp.Cut(commands)
				err = yield(v)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Collection exports the collection that a head record describes. If its Length is 0, that is looked up.
func (e *Exporter) Collection(ctx context.Context, head records.Record) error {
	typ := redis.TypeNamed(head.Type)
	if head.Type == typeString {
		typ = longString
	}
	if typ == nil {
		return fmt.Errorf("this build cannot export the type %q", head.Type)
	}
	r := reader{Exporter: e, head: head}
	if head.Length == 0 {
		length, err := r.do(ctx, typ.Length, string(head.Key))
		if err != nil {
			return err
		}
		r.head.Length = length.Int
	}
	r.head.Part = records.PartHead
	if err := e.Write(r.head); err != nil {
		return err
	}
	if err := r.readMembers(ctx, typ); err != nil || r.pages < 2 {
		return err
	}
	version, err := r.do(ctx, "keyversion", string(head.Key))
	if err == nil && uint64(version.Int) != head.Version {
		e.Changed(head.Key)
	}
	return err
}

// reader reads one collection.
type reader struct {
	*Exporter
	head records.Record
	// pages counts the requests for members, and written the elements of a list or the bytes of a string.
	pages   int
	written int64
}

// do runs one command. An error reply is returned as an error.
func (r *reader) do(ctx context.Context, args ...string) (reply resp.Value, err error) {
	var command resp.Writer
	command.Array(len(args))
	for _, arg := range args {
		command.BulkString(arg)
	}
	db := r.head.Database
	err = r.each(ctx, db, shard.SlotIn(db, r.head.Key), command.Buf, func(v resp.Value) error {
		reply = v
		return v.Err()
	})
	return reply, err
}

// page runs a command that returns up to count members, and asks for fewer if they do not fit into a reply.
func (r *reader) page(ctx context.Context, command func(count int) []string) (_ []resp.Value, count int, _ error) {
	r.pages++
	for count = pageMembers; ; count /= 2 {
		v, err := r.do(ctx, command(count)...)
		if count == 1 || !errors.Is(err, redis.ErrReplyTooLarge) {
			return v.Elements, count, err
		}
	}
}

// scan runs SCAN or one of its kin to the end.
func (r *reader) scan(ctx context.Context, command []string, yield func([]resp.Value) error) error {
	for cursor := "0"; ; {
		reply, _, err := r.page(ctx, func(count int) []string {
			return append(command, cursor, "count", strconv.Itoa(count))
		})
		if err == nil && len(reply) != 2 {
			err = errUnexpected
		}
		if err == nil {
			err = yield(reply[1].Elements)
		}
		if err != nil {
			return err
		}
		if cursor = string(reply[0].Bytes); cursor == "0" {
			return nil
		}
	}
}

var errUnexpected = errors.New("a node's reply has an unexpected form")

func (r *reader) readMembers(ctx context.Context, typ *redis.Type) error {
	if typ.Scan == "" {
		return families[typ.Name].read(r, ctx)
	}
	return r.scan(ctx, []string{typ.Scan, string(r.head.Key)}, func(members []resp.Value) error {
		return r.writeMembers(members, len(typ.Columns))
	})
}

func (r *reader) readList(ctx context.Context) error {
	for {
		elements, count, err := r.page(ctx, func(count int) []string {
			last := r.written + int64(count) - 1
			return []string{"lrange", string(r.head.Key), fmt.Sprint(r.written), fmt.Sprint(last)}
		})
		if err == nil {
			err = r.writeMembers(elements, 1)
		}
		if err != nil || len(elements) < count {
			return err
		}
	}
}

func (r *reader) writeMembers(members []resp.Value, width int) error {
	for len(members) > 0 {
		n, size := 0, 0
		for ; n < len(members) && (size < recordBytes || n%width != 0); n++ {
			size += len(members[n].Bytes)
		}
		if err := r.write("", members[:n]...); err != nil {
			return err
		}
		if members = members[n:]; r.head.Type == typeList {
			r.written += int64(n)
		}
	}
	return nil
}

func (r *reader) write(part string, members ...resp.Value) error {
	record := records.Record{Database: r.head.Database, Key: r.head.Key, Type: r.head.Type, TTL: r.head.TTL,
		Part: part, Offset: r.written, Members: make([][]byte, len(members))}
	for i, m := range members {
		if record.Members[i] = m.Bytes; m.Kind == resp.KindInt {
			record.Members[i] = strconv.AppendInt(nil, m.Int, 10)
		}
	}
	return r.Write(record)
}
