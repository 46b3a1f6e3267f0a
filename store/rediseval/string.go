package rediseval

import (
	"math"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() {
	register(handlers{
		"get": get, "getdel": getdel, "getex": getex, "mget": mget,
		"set": set, "setnx": msetnx, "getset": getset, "mset": mset, "msetnx": msetnx,
		"setex": setExpiring(inSeconds), "psetex": setExpiring(inMilliseconds),
		"strlen": strlen, "getrange": getrange, "substr": getrange, "setrange": setrange, "append": appendString,
		"incr": incr, "decr": decr, "incrby": incrby, "decrby": decrby, "incrbyfloat": incrbyfloat,
	})
}

// replyString replies with a key's string, or null if it has none.
func (c *call) replyString(k *key) {
	if k.exists && k.typ == store.TypeString {
		c.replyRange(k, 0, k.stringLength())
	} else {
		c.out.Null()
	}
}

// replyRange replies with the bytes [from, to) of a string.
func (c *call) replyRange(k *key, from, to int) {
	if c.level < store.PagedStringsLevel {
		c.out.Bulk(k.value[from:to])
		return
	}
	c.expectReply(to - from)
	c.out.BeginBulk(to - from)
	for part := range k.stringParts(from, to) {
		c.out.Buf = append(c.out.Buf, part...)
		c.checkReply()
	}
	c.out.EndBulk()
}

// replyFlag replies 1 or 0, in either protocol.
func (c *call) replyFlag(yes bool) {
	if yes {
		c.out.Int(1)
	} else {
		c.out.Int(0)
	}
}

// padded returns a copy of a string, with zeros added to make it at least size bytes long.
func (r *run) padded(value []byte, size int) []byte {
	size = max(size, len(value))
	r.checkValue(size)
	r.spend(size)
	b := make([]byte, size)
	copy(b, value)
	return b
}

func get(c *call) error {
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	c.replyString(k)
	return nil
}

func getdel(c *call) error {
	if err := get(c); err != nil {
		return err
	}
	c.remove(c.key(c.args[1]))
	return nil
}

func getex(c *call) error {
	options, err := parseStringOptions(c.args[2:], "persist")
	if err != nil || options.nx || options.xx || options.get {
		return errSyntax
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	c.replyString(k)
	switch {
	case !k.exists:
	case options.noExpiry:
		c.persist(k)
	case options.hasExpiry():
		deadline, err := c.positiveDeadline(options.expiry, options.unit)
		if err != nil {
			return err
		}
		c.expireAt(k, deadline)
	}
	return nil
}

func mget(c *call) error {
	c.out.Array(len(c.args) - 1)
	for _, name := range c.args[1:] {
		c.replyString(c.key(name))
		c.checkReply()
	}
	return nil
}

// stringOptions are the options of SET and GETEX.
type stringOptions struct {
	nx, xx, get bool
	noExpiry    bool // KEEPTTL or PERSIST
	unit        timeUnit
	expiry      []byte
}

func (o *stringOptions) hasExpiry() bool { return o.unit != timeUnit{} }

// parseStringOptions lets an option repeat, as Redis does, but refuses one that contradicts another.
func parseStringOptions(args [][]byte, noExpiry string) (o stringOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case is(arg, "nx") && !o.xx:
			o.nx = true
		case is(arg, "xx") && !o.nx:
			o.xx = true
		case is(arg, "get"):
			o.get = true
		case is(arg, noExpiry) && !o.hasExpiry():
			o.noExpiry = true
		default:
			unit, ok := parseTimeUnit(arg)
			if i++; !ok || i == len(args) || o.noExpiry || o.hasExpiry() && o.unit != unit {
				return o, errSyntax
			}
			o.unit, o.expiry = unit, args[i]
		}
	}
	return o, nil
}

func set(c *call) error {
	options, err := parseStringOptions(c.args[3:], "keepttl")
	if err != nil {
		return err
	}
	return c.setWith(options, c.args[2])
}

func getset(c *call) error { return c.setWith(stringOptions{get: true}, c.args[2]) }

func setExpiring(unit timeUnit) func(*call) error {
	return func(c *call) error { return c.setWith(stringOptions{unit: unit, expiry: c.args[2]}, c.args[3]) }
}

func (c *call) setWith(options stringOptions, value []byte) (err error) {
	var deadline int64
	if options.noExpiry {
		deadline = keepDeadline
	} else if options.hasExpiry() {
		if deadline, err = c.positiveDeadline(options.expiry, options.unit); err != nil {
			return err
		}
	}
	k := c.key(c.args[1])
	refused := options.nx && k.exists || options.xx && !k.exists
	switch {
	case options.get:
		if err := get(c); err != nil {
			return err
		}
	case refused:
		c.out.Null()
	default:
		c.out.OK()
	}
	if !refused {
		c.setValue(k, value, deadline)
	}
	return nil
}

// setValue is what SET does once it has decided to write.
func (c *call) setValue(k *key, value []byte, deadline int64) {
	expires := deadline != 0 && deadline != keepDeadline
	if expires && deadline <= c.now() {
		c.remove(k)
		return
	}
	k.setString(value, deadline)
	c.notify('$', "set", k)
	if expires {
		c.notify('g', "expire", k)
	}
}

func mset(c *call) error {
	if len(c.args)%2 == 0 {
		return c.errArity()
	}
	c.setPairs()
	c.out.OK()
	return nil
}

func msetnx(c *call) error {
	if len(c.args)%2 == 0 {
		return c.errArity()
	}
	for i := 1; i < len(c.args); i += 2 {
		if c.key(c.args[i]).exists {
			c.out.Int(0)
			return nil
		}
	}
	c.setPairs()
	c.out.Int(1)
	return nil
}

func (c *call) setPairs() {
	for i := 1; i < len(c.args); i += 2 {
		c.setValue(c.key(c.args[i]), c.args[i+1], 0)
	}
}

func strlen(c *call) error {
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	c.out.Int(int64(k.stringLength()))
	return nil
}

func getrange(c *call) error {
	first, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	last, err := parseInt(c.args[3])
	if err != nil {
		return err
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	from, to := stringRange(first, last, int64(k.stringLength()))
	if last < first && first < 0 {
		to = from
	}
	c.replyRange(k, int(from), int(to))
	return nil
}

// stringRange turns inclusive positions, negative ones counting from the end, into [from, to) within a string. Unlike
// in a list, a last position before the beginning means the first element.
func stringRange(first, last, length int64) (from, to int64) {
	if first < 0 {
		first = max(first+length, 0)
	}
	if last < 0 {
		last = max(last+length, 0)
	}
	to = min(last, length-1) + 1
	return min(first, to), to
}

func setrange(c *call) error {
	offset, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	if offset < 0 {
		return resp.Error("ERR offset is out of range")
	}
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	if patch := c.args[3]; len(patch) > 0 {
		if offset > int64(store.StringBytesMax-len(patch)) {
			return errStringTooLong
		}
		c.overwrite(k, int(offset), patch, "setrange")
	}
	c.out.Int(int64(k.stringLength()))
	return nil
}

func appendString(c *call) error {
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	c.overwrite(k, k.stringLength(), c.args[2], "append")
	c.out.Int(int64(k.stringLength()))
	return nil
}

func (c *call) overwrite(k *key, offset int, patch []byte, event string) {
	k.extend(offset + len(patch))
	k.writeAt(patch, offset)
	k.write(keepDeadline)
	c.notify('$', event, k)
}

func incr(c *call) error { return c.increment(1) }
func decr(c *call) error { return c.increment(-1) }

func incrby(c *call) error {
	delta, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	return c.increment(delta)
}

func decrby(c *call) error {
	delta, err := parseInt(c.args[2])
	if err != nil {
		return err
	}
	if delta == math.MinInt64 {
		return resp.Error("ERR decrement would overflow")
	}
	return c.increment(-delta)
}

func (c *call) increment(delta int64) error {
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	var old int64
	if k.exists {
		if old, err = parseInt(k.parsedString()); err != nil {
			return err
		}
	}
	sum := old + delta
	if (sum > old) != (delta > 0) {
		return resp.Error("ERR increment or decrement would overflow")
	}
	k.setString(strconv.AppendInt(nil, sum, 10), keepDeadline)
	c.notify('$', "incrby", k)
	c.out.Int(sum)
	return nil
}

func incrbyfloat(c *call) error {
	k, err := c.typed(c.args[1], store.TypeString)
	if err != nil {
		return err
	}
	old := []byte("0")
	if k.exists {
		old = k.parsedString()
	}
	c.spend(addFloatsWork(old, c.args[2]))
	sum, err := addFloats(old, c.args[2])
	if err != nil {
		return err
	}
	k.setString(sum, keepDeadline)
	c.notify('$', "incrbyfloat", k)
	c.out.Bulk(sum)
	return nil
}
