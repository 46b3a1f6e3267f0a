package rediseval

import (
	"math"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

// The commands for keys of any type.

func init() {
	register(handlers{
		"del": del, "unlink": del, "exists": exists, "touch": exists, "type": typeOf, "keyversion": keyversion,
		"rename": rename, "renamenx": rename, "copy": copyKey, "move": move, "memory|usage": memoryUsage,
		"object|encoding": object(objectEncoding), "object|refcount": object(objectRefcount),
		"object|idletime": object(objectUntracked), "object|freq": object(objectUntracked),
	})
}

const errSameObject = resp.Error("ERR source and destination objects are the same")

// remove deletes a key as DEL does, and reports whether it existed.
func (c *call) remove(k *key) bool {
	if !k.exists {
		return false
	}
	k.delete()
	c.notify('g', "del", k)
	return true
}

// countKeys replies with the number of arguments for whose key fn returns true.
func (c *call) countKeys(fn func(*key) bool) error {
	var n int64
	for _, name := range c.args[1:] {
		if fn(c.key(name)) {
			n++
		}
	}
	c.out.Int(n)
	return nil
}

func del(c *call) error    { return c.countKeys(c.remove) }
func exists(c *call) error { return c.countKeys(func(k *key) bool { return k.exists }) }

func typeOf(c *call) error {
	if k := c.key(c.args[1]); k.exists {
		c.out.Status(k.typ.String())
	} else {
		c.out.Status("none")
	}
	return nil
}

func keyversion(c *call) error {
	c.out.Int(int64(c.key(c.args[1]).version))
	return nil
}

func rename(c *call) error {
	from, to := c.key(c.args[1]), c.key(c.args[2])
	if !from.exists {
		return errNoSuchKey
	}
	nx := is(c.args[0], "renamenx")
	moves := from != to && !(nx && to.exists)
	if moves {
		from.moveTo(to)
		c.notify('g', "rename_from", from)
		c.notify('g', "rename_to", to)
	}
	if nx {
		c.replyFlag(moves)
	} else {
		c.out.OK()
	}
	return nil
}

func parseDatabase(arg []byte) (int, error) {
	n, err := parseInt(arg)
	switch {
	case err != nil:
		return 0, err
	case n < math.MinInt32 || n > math.MaxInt32:
		return 0, resp.Error("ERR value is out of range, value must between -2147483648 and 2147483647")
	case n < 0 || n >= shard.Databases:
		return 0, resp.Error("ERR DB index is out of range")
	}
	return int(n), nil
}

func copyKey(c *call) (err error) {
	db, replace := c.db, false
	for i := 3; i < len(c.args); i++ {
		switch {
		case is(c.args[i], "replace"):
			replace = true
		case is(c.args[i], "db") && i+1 < len(c.args):
			i++
			if db, err = parseDatabase(c.args[i]); err != nil {
				return err
			}
		default:
			return errSyntax
		}
	}
	from, to := c.key(c.args[1]), c.keyIn(db, c.args[2])
	if from == to {
		return errSameObject
	}
	copies := from.exists && (replace || !to.exists)
	if copies {
		from.copyTo(to)
		c.notify('g', "copy_to", to)
	}
	c.replyFlag(copies)
	return nil
}

func move(c *call) error {
	db, err := parseDatabase(c.args[2])
	if err != nil {
		return err
	}
	from, to := c.key(c.args[1]), c.keyIn(db, c.args[1])
	if from == to {
		return errSameObject
	}
	moves := from.exists && !to.exists
	if moves {
		from.moveTo(to)
		c.notify('g', "move_from", from)
		c.notify('g', "move_to", to)
	}
	c.replyFlag(moves)
	return nil
}

func memoryUsage(c *call) error {
	for options := c.args[3:]; len(options) > 0; options = options[2:] {
		if len(options) < 2 || !is(options[0], "samples") {
			return errSyntax
		}
		if samples, err := parseInt(options[1]); err != nil {
			return err
		} else if samples < 0 {
			return errSyntax
		}
	}
	if k := c.key(c.args[2]); k.exists {
		g, _ := k.garbage()
		c.out.Int(k.bytes() + g.Bytes)
	} else {
		c.out.Null()
	}
	return nil
}

// object makes the handler of a subcommand of OBJECT, which describes a key that exists.
func object(describe func(*call, *key) error) func(*call) error {
	return func(c *call) error {
		if k := c.key(c.args[2]); k.exists {
			return describe(c, k)
		}
		c.out.Null()
		return nil
	}
}

func objectEncoding(c *call, k *key) error {
	c.out.BulkString(valueTypes[k.typ].encoding)
	return nil
}

func objectRefcount(c *call, _ *key) error {
	c.out.Int(1)
	return nil
}

// objectUntracked refuses: each replica sees other reads, so an answer could not be replicated.
func objectUntracked(*call, *key) error {
	return resp.Error("ERR the idle time and access frequency of keys are not tracked")
}
