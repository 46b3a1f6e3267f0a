package rediseval

import (
	"fmt"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// handlers maps names of the command table to their functions. A function writes one reply to c.out, or returns a
// resp.Error without having changed a key.
type handlers map[string]func(c *call) error

// handlerOf is indexed by redis.Command.Index.
var handlerOf = make([]func(*call) error, len(redis.Commands()))

// register is called by the init function of each family.
func register(family handlers) {
	for name, handler := range family {
		command := redis.Named(name)
		if command == nil || handlerOf[command.Index] != nil {
			panic("rediseval: unknown or duplicate command " + name)
		}
		handlerOf[command.Index] = handler
	}
}

// call is one command being evaluated.
type call struct {
	*run
	args    [][]byte // args[0] is the name
	command *redis.Command
	// held estimates the memory of the members that it has gathered.
	held int
}

// callWork is what a command costs beside its keys and bytes.
const callWork = 256

// dispatch runs the command and writes its reply.
func (c *call) dispatch() {
	mark := len(c.out.Buf)
	if err := c.evaluate(); err != nil {
		if c.parts != nil { // some of the reply may have left the buffer
			c.abort(err)
		}
		c.spend(len(c.out.Buf) - mark)
		c.out.Buf = c.out.Buf[:mark]
		c.out.Error(err.Error())
	}
	if c.short && c.isAlone() { // it is done, and nothing is gained by running it again
		c.setShort(false)
	}
	c.spendPassed()
	c.spend(callWork + len(c.out.Buf) - mark)
	c.checkReply()
}

func (c *call) evaluate() (err error) {
	if c.command == nil {
		if c.command, err = redis.LookupAt(c.level, c.args); err != nil {
			return err
		}
	}
	handler := handlerOf[c.command.Index]
	switch {
	case handler == nil:
		return resp.Error(fmt.Sprintf("ERR '%s' is not available in a transaction or script", c.command.Name))
	case c.readOnly && c.command.Is(redis.Write):
		return resp.Error("ERR Write commands are not allowed from read-only scripts.")
	case c.rights != nil && !c.permitted():
		return errNoPermission
	}
	c.classifyRead()
	mark := len(c.out.Buf)
	if err = handler(c); err == nil && c.rights != nil {
		c.conceal(mark)
	}
	c.spansSlots = c.spansSlots || !c.command.Is(redis.PerKey|redis.Keyspace) && c.keys.spansSlots()
	return err
}

// invoke runs another command in this transaction, and returns its reply.
func (c *call) invoke(protocol resp.Protocol, args ...[]byte) []byte {
	mark, outer := len(c.out.Buf), c.out.Protocol
	parts, headers := c.parts, c.out.Headers
	c.out.Protocol, c.parts, c.out.Headers = protocol, nil, nil
	for _, arg := range args {
		c.spend(len(arg))
	}
	inner := call{run: c.run, args: args}
	inner.dispatch()
	c.surcharge(replySurcharge * (len(c.out.Buf) - mark))
	reply := append(c.tx.Alloc(len(c.out.Buf) - mark)[:0], c.out.Buf[mark:]...)
	c.out.Buf, c.out.Protocol, c.parts, c.out.Headers = c.out.Buf[:mark], outer, parts, headers
	return reply
}

func (c *call) errArity() error { return c.command.ArityError() }

// key returns a key of the selected database, whether it exists or not.
func (c *call) key(name []byte) *key { return c.keyIn(c.db, name) }

// keyIn is key for any database.
func (c *call) keyIn(db int, name []byte) *key { return c.load(db, name) }

// typed returns a key that has a type or is missing. A missing collection is empty, and save creates it.
func (c *call) typed(name []byte, typ store.Type) (*key, error) {
	k := c.key(name)
	switch {
	case k.typ == typ:
	case k.exists:
		return nil, errWrongType
	default:
		k.become(typ)
	}
	return k, nil
}

// notify records a keyspace event, such as "lpush" of class 'l'.
func (c *call) notify(class byte, event string, k *key) {
	if c.quiet {
		return
	}
	c.scratch = shard.AppendEventKey(c.scratch[:0], k.slot, k.db, k.name)
	n := len(c.scratch)
	c.scratch = append(append(c.scratch, class), event...)
	c.surcharge(writeSurcharge)
	c.must(c.tx.Note(c.scratch[:n], c.scratch[n:]))
}
