package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// transactionBytesMax bounds a command or transaction of the stream, which is held in memory.
const transactionBytesMax = 2 * stringBytesMax

// write is a command of the stream.
type write struct {
	database int
	name     string
	encoded  []byte
}

// unit is a write or a transaction.
type unit struct {
	writes []write
	bytes  int
	atomic bool
	// slot is that of all its keys, unless it spans.
	slot   shard.Slot
	placed bool
	spans  bool
}

// applier applies a replication stream. The writes to a slot keep their order, and so does a write to several slots
// with all others. Between those, slots proceed in parallel: one round trip for each write could not keep up.
type applier struct {
	im             *Importer
	only, database int

	inTransaction bool
	open          unit
	queued        []unit
}

var errFlush = errors.New("it would also delete keys that did not come from this server")

// add queues a command.
func (a *applier) add(args [][]byte) (err error) {
	switch name := strings.ToLower(string(args[0])); {
	case name == "ping", name == "replconf", name == "publish", name == "spublish":
	case name == "select" && len(args) == 2:
		a.database, err = strconv.Atoi(string(args[1]))
	case name == "multi":
		a.inTransaction, a.open.atomic = true, true
	case name == "exec":
		a.inTransaction = false
	case name == "flushall":
		err = errFlush
	case a.only != AllDatabases && a.only != a.database:
	case name == "flushdb":
		err = errFlush
	case a.database >= shard.Databases:
		err = errDatabase
	default:
		err = a.open.add(a.database, asRedis7(args))
	}
	if err != nil {
		return cannotApply(a.database, args, err)
	}
	if !a.inTransaction {
		if len(a.open.writes) > 0 {
			a.queued = append(a.queued, a.open)
		}
		a.open = unit{}
	}
	return nil
}

// asRedis7 undoes a newer server's rewriting of an old command: Redis 8 replicates HINCRBYFLOAT as HSETEX.
func asRedis7(args [][]byte) [][]byte {
	if len(args) > 5 && string(args[0]) == "HSETEX" && string(args[2]) == "KEEPTTL" && string(args[3]) == "FIELDS" {
		return append([][]byte{[]byte("HSET"), args[1]}, args[5:]...)
	}
	return args
}

func cannotApply(db int, args [][]byte, err error) error {
	key := ""
	if len(args) > 1 {
		key = fmt.Sprintf(" %.200q", args[1])
	}
	return fmt.Errorf("%w %.40s%s in database %d: %w", ErrCannotApply, bytes.ToUpper(args[0]), key, db, err)
}

func (u *unit) add(db int, args [][]byte) error {
	c, err := redis.Lookup(args)
	if err != nil || c.Is(redis.Local|redis.Internal) {
		return errors.New("the command is not supported")
	}
	w := write{db, c.Name, resp.AppendCommand(nil, args...)}
	if u.writes, u.bytes = append(u.writes, w), u.bytes+len(w.encoded); u.bytes > transactionBytesMax {
		return fmt.Errorf("the transaction has more than %d bytes", transactionBytesMax)
	}
	for key := range c.Keys(args) {
		slot := shard.SlotIn(db, args[key.Index])
		u.spans = u.spans || u.placed && slot != u.slot
		u.slot, u.placed = slot, true
	}
	// These reach keys that they don't name, or that are in another database.
	u.spans = u.spans || !u.placed || c.Is(redis.Script) || c.Name == "sort" || c.Name == "move" || c.Name == "copy"
	return nil
}

// flush applies the queued units.
func (a *applier) flush(ctx context.Context) error {
	units := a.queued
	a.queued = nil
	for len(units) > 0 {
		n := slices.IndexFunc(units, func(u unit) bool { return u.spans })
		if n < 0 {
			n = len(units)
		}
		n = max(n, 1)
		bySlot := make(map[shard.Slot][]unit)
		for _, u := range units[:n] {
			bySlot[u.slot] = append(bySlot[u.slot], u)
		}
		var g errgroup.Group
		g.SetLimit(requestsMax)
		for _, lane := range bySlot {
			g.Go(func() error { return a.applyInOrder(ctx, lane) })
		}
		if err := g.Wait(); err != nil {
			return err
		}
		units = units[n:]
	}
	return nil
}

// applyInOrder sends each run of plain writes to one database as one program.
func (a *applier) applyInOrder(ctx context.Context, units []unit) (err error) {
	for len(units) > 0 && err == nil {
		first, n := units[0], 1
		if first.atomic {
			err = a.applyTransaction(ctx, first.writes)
		} else {
			writes := first.writes
			for ; n < len(units) && !units[n].atomic && units[n].writes[0].database == writes[0].database; n++ {
				writes = append(writes, units[n].writes[0])
			}
			err = a.applyWrites(ctx, writes)
		}
		units = units[n:]
	}
	return err
}

func encode(writes []write) (commands []byte) {
	for _, w := range writes {
		commands = append(commands, w.encoded...)
	}
	return commands
}

func isCrossSlot(err error) bool {
	reply, ok := errors.AsType[resp.Error](err)
	return ok && strings.HasPrefix(string(reply), "CROSSSLOT ")
}

// applyTransaction splits a transaction that no shard can run. Stopping would not do: Redis also wraps unrelated writes
// in MULTI, such as the deletions of expired keys.
func (a *applier) applyTransaction(ctx context.Context, writes []write) error {
	if db := writes[0].database; !slices.ContainsFunc(writes, func(w write) bool { return w.database != db }) {
		replies, err := a.im.transact(ctx, db, encode(writes))
		if err == nil {
			for i, reply := range replies {
				a.applied(writes[i], reply)
			}
			return nil
		}
		if !isCrossSlot(err) {
			failed := max(slices.IndexFunc(replies, func(v resp.Value) bool { return v.Err() != nil }), 0)
			return writes[failed].failed(fmt.Errorf("its transaction failed: %w", err))
		}
	}
	a.im.update(func(s *Status) { s.Split++ })
	for i := range writes {
		if err := a.applyWrites(ctx, writes[i:i+1]); err != nil {
			return err
		}
	}
	return nil
}

// applyWrites applies writes to one database. If there are several, they are for one slot.
func (a *applier) applyWrites(ctx context.Context, writes []write) (failure error) {
	rest := writes
	a.im.do(ctx, &redis.Program{Database: writes[0].database, Commands: encode(writes)}, func(v resp.Value, err error) {
		if err == nil {
			a.applied(rest[0], v)
		} else if failure == nil {
			failure = rest[0].failed(err)
		}
		rest = rest[1:]
	})
	if w := writes[0]; isCrossSlot(failure) && (w.name == "mset" || w.name == "msetnx") {
		return a.splitMSET(ctx, w)
	}
	return failure
}

// splitMSET also serves MSETNX, which is replicated only if it succeeded.
func (a *applier) splitMSET(ctx context.Context, w write) error {
	a.im.update(func(s *Status) { s.Split++ })
	sets := &applier{im: a.im, only: AllDatabases, database: w.database}
	for pair := range slices.Chunk(w.args()[1:], 2) {
		if err := sets.add(append([][]byte{[]byte("SET")}, pair...)); err != nil {
			return err
		}
	}
	return sets.flush(ctx)
}

func (w write) args() [][]byte         { return commandsOf(w.encoded)[0] }
func (w write) failed(err error) error { return cannotApply(w.database, w.args(), err) }

var errExpiredEarly = errors.New("it had expired here, or was skipped, before the change of its TTL arrived")

// applied counts a write. A replica waits for its primary to delete expired keys, but the target expires them itself.
// The primary replicates a change of a TTL only if it had an effect, so one that has none here shows a lost key.
func (a *applier) applied(w write, reply resp.Value) {
	a.im.update(func(s *Status) { s.Commands++ })
	switch w.name {
	case "expire", "pexpire", "expireat", "pexpireat", "persist":
		if reply.Int == 0 {
			a.im.skip(keyError(w.database, w.args()[1], errExpiredEarly))
		}
	}
}
