package exec

import (
	"cmp"
	"fmt"
	"sync"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// A program is Redis commands for one shard. redis.Rights.Lacks decides from their rows which of them the caller may
// run, so a program is authorized and validated before it runs, and is refused as a whole. The evaluator decides in the
// same way about the commands of a script, by the caller's rights, which then travel with the program.

// replyBytesMax bounds the replies to one program, so that they fit into a message.
const replyBytesMax = rediseval.ReplyBytesMax

// checkRun also stamps the operation with the caller's rights and this node's limits.
func (c *Call) checkRun(op *store.Op) error {
	flags, rights, err := c.checkProgram(op.Key, op.Value)
	if err != nil {
		return err
	}
	if redis.ModeOf(op.Value)&redis.Spanning != 0 && shard.SlotOf(op.Key) != redis.HomeSlot {
		return reqerr.Field("key", "a program that spans shards must be routed by a key of slot 0")
	}
	limits := &c.cfg.Limits
	op.Old, op.Grows = rights, flags&redis.Grows != 0
	op.ValueBytesMax, op.Delta = limits.Sizes.ValueBytesMax, int64(replyBytesMax)
	return op.Validate()
}

func (c *Call) checkQuery(r *request) error {
	flags, rights, err := c.checkProgram(r.access.Key, r.program)
	if err == nil && (flags&redis.Write != 0 || redis.ModeOf(r.program)&redis.Spanning != 0) {
		return reqerr.Field("program", "a query must not span shards or contain a write command: use run")
	}
	r.rights, r.coversShard = rights, flags&redis.AllSlots != 0
	return err
}

// checkProgram returns the union of a program's flags, and the encoded rights for the evaluator. Those are empty if it
// has nothing to check.
func (c *Call) checkProgram(routingKey, encoded []byte) (flags redis.Flags, rights []byte, err error) {
	if c.reader == nil {
		c.reader = readers.Get().(*redis.Reader)
	}
	defer c.reader.Close()
	k := programCheck{call: c}
	if err := k.loadRights(); err != nil {
		return 0, nil, err
	}
	p, err := c.reader.Open(store.LevelMax, encoded)
	if err != nil {
		return 0, nil, reqerr.Field("program", err.Error())
	}
	if p.Mode != 0 {
		if err := c.requireLevel(redis.ModesLevel); err != nil {
			return 0, nil, err
		}
	}
	if err := cmp.Or(c.cfg.Limits.Sizes.CheckKey(routingKey), k.checkWatched(&p), k.checkCommands(&p)); err != nil {
		return 0, nil, err
	}
	if k.sendsRights {
		rights = k.rights.Append(nil)
	}
	return k.flags, rights, reqerr.CheckLimit(LimitProgramBytes, len(encoded)+len(rights), EntryValuesMax)
}

var readers = sync.Pool{New: func() any { return new(redis.Reader) }}

// programCheck is one pass over a program.
type programCheck struct {
	call *Call
	// restricted means that the caller may not read and write every key, but only those in rights.
	restricted bool
	rights     redis.Rights

	flags redis.Flags
	// sendsRights means that the evaluator needs the rights.
	sendsRights bool
}

func (k *programCheck) loadRights() (err error) {
	if authorizer := k.call.cfg.Authorizer; authorizer != nil {
		k.rights.Read, k.rights.Write, err = authorizer.Prefixes(k.call.caller)
		k.restricted = !k.rights.Allows(nil, false) || !k.rights.Allows(nil, true)
	}
	return err
}

var watchCommand, restoreCommand = redis.Named("watch"), redis.Named("restore")

func (k *programCheck) checkWatched(p *redis.Program) error {
	if len(p.Watched) > 0 && !p.Atomic {
		return reqerr.Field("program", "only an atomic program can have watched keys")
	}
	for _, w := range p.Watched {
		if err := k.authorize(w.Database, watchCommand, [][]byte{nil, w.Key}); err != nil {
			return err
		}
		if err := k.checkKey(w.Key); err != nil {
			return err
		}
	}
	return nil
}

func (k *programCheck) checkCommands(p *redis.Program) error {
	if len(p.Commands) == 0 && !p.Atomic {
		return reqerr.Field("program", "has no commands")
	}
	for rest := p.Commands; len(rest) > 0; {
		var call *redis.Call
		call, rest = k.call.reader.Next(rest)
		if err := k.checkCommand(p.Database, call.Command, call.Args); err != nil {
			return err
		}
	}
	return nil
}

func (k *programCheck) checkCommand(db int, command *redis.Command, args [][]byte) error {
	if command == nil { // it must stay out of the log: a later build may know it, and would run it unauthorized
		_, err := redis.LookupAt(store.LevelMax, args)
		return reqerr.Field("program", fmt.Sprintf("%+.200q", err.Error()))
	}
	if command.Level > store.LevelMin { // any program needs that, and asking the node is not free
		if err := k.call.requireLevel(command.Level); err != nil {
			return err
		}
	}
	k.flags |= command.Flags
	if err := k.authorize(db, command, args); err != nil {
		return err
	}
	for key := range command.Keys(args) {
		if err := k.checkKey(args[key.Index]); err != nil {
			return err
		}
	}
	if command == restoreCommand { // its payload holds many values, which the evaluator checks
		return nil
	}
	for _, arg := range args {
		// A small value limit must not refuse the command's own words, or its keys.
		if sizes := &k.call.cfg.Limits.Sizes; len(arg) > max(sizes.ValueBytesMax, sizes.KeyBytesMax) {
			return sizes.CheckValue(arg)
		}
	}
	if command.Publishes() {
		return k.checkKey(args[1])
	}
	return nil
}

// checkKey checks the name of a key or a channel.
func (k *programCheck) checkKey(name []byte) error {
	if most := k.call.cfg.Limits.Sizes.KeyBytesMax; len(name) > most {
		return &store.LimitError{Limit: store.LimitKeyBytes, Got: len(name), Max: most}
	}
	return checkNotReserved("key", name)
}

func (k *programCheck) authorize(db int, command *redis.Command, args [][]byte) error {
	if !k.restricted {
		return nil
	}
	need, lacks := k.rights.Lacks(command, db, args)
	if !lacks {
		k.sendsRights = k.sendsRights || command.ComputesKeys() || k.rights.Conceals(command, db, args)
		return nil
	}
	access := Access{Key: need.Key, Write: need.Write}
	if need.AllKeys {
		access = Access{Scope: ScopeAll, Write: need.Write}
	}
	// The authorizer words the refusal and logs it. It has none if the right was granted a moment ago.
	return cmp.Or(k.call.ask(access), reqerr.ErrDenied)
}
