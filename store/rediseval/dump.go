package rediseval

import (
	"bufio"
	"bytes"
	"errors"
	"math"
	"strconv"

	"github.com/ostraka-db/ostraka/proto/rdb"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// DUMP and RESTORE know no collection's layout: they read and write through the families' own commands.
func init() { register(handlers{"dump": dump, "restore": restore}) }

func dump(c *call) error {
	if k := c.key(c.args[1]); k.exists {
		c.out.Bulk(valueTypes[k.typ].dump(c, k))
	} else {
		c.out.Null()
	}
	return nil
}

// dumpElements dumps a type whose members are a flat list of strings.
func dumpElements(encode func([][]byte) []byte) func(*call, *key) []byte {
	return func(c *call, k *key) []byte { return encode(bytesOfElements(c.readAll(k))) }
}

func (c *call) readAll(k *key) resp.Value {
	return c.readBy(redis.TypeNamed(k.typ.String()).ReadAll(k.name))
}

// readBy runs a command, and returns its reply as RESP3.
func (c *call) readBy(args [][]byte) resp.Value {
	v, _, err := resp.Parse(c.surchargeParse(c.invoke(resp.RESP3, args...)))
	if err != nil || v.Err() != nil {
		c.abort(errDamaged)
	}
	return v
}

func bytesOfElements(v resp.Value) [][]byte {
	all := make([][]byte, len(v.Elements))
	for i, e := range v.Elements {
		all[i] = e.Bytes
	}
	return all
}

func dumpSortedSet(c *call, k *key) []byte {
	pairs := c.readAll(k)
	members, scores := make([][]byte, len(pairs.Elements)), make([]float64, len(pairs.Elements))
	for i, pair := range pairs.Elements {
		members[i], scores[i] = pair.Elements[0].Bytes, pair.Elements[1].Float
	}
	return rdb.DumpSortedSet(members, scores)
}

// infoField returns a field of a map that XINFO has written.
func infoField(info resp.Value, name string) resp.Value {
	for i := 0; i < len(info.Elements); i += 2 {
		if string(info.Elements[i].Bytes) == name {
			return info.Elements[i+1]
		}
	}
	panic("rediseval: XINFO has no field " + name)
}

func dumpID(v resp.Value) (id rdb.StreamID) {
	millis, sequence, _ := bytes.Cut(v.Bytes, []byte("-"))
	id.Millis, _ = strconv.ParseUint(string(millis), 10, 64)
	id.Sequence, _ = strconv.ParseUint(string(sequence), 10, 64)
	return id
}

func dumpStream(c *call, k *key) []byte {
	info := c.readBy([][]byte{[]byte("xinfo"), []byte("stream"), k.name, []byte("full"), []byte("count"), []byte("0")})
	s := &rdb.Stream{Last: dumpID(infoField(info, "last-generated-id")), Added: infoField(info, "entries-added").Int,
		DeletedMax: dumpID(infoField(info, "max-deleted-entry-id"))}
	for _, e := range infoField(info, "entries").Elements {
		s.Entries = append(s.Entries, rdb.Entry{ID: dumpID(e.Elements[0]), Pairs: bytesOfElements(e.Elements[1])})
	}
	for _, group := range infoField(info, "groups").Elements {
		g := rdb.Group{Name: infoField(group, "name").Bytes, Last: dumpID(infoField(group, "last-delivered-id")),
			Read: -1}
		if read := infoField(group, "entries-read"); !read.IsNull() {
			g.Read = read.Int
		}
		for _, consumer := range infoField(group, "consumers").Elements {
			g.Consumers = append(g.Consumers, dumpConsumer(consumer))
		}
		s.Groups = append(s.Groups, g)
	}
	return rdb.DumpStream(s)
}

func dumpConsumer(info resp.Value) rdb.Consumer {
	consumer := rdb.Consumer{Name: infoField(info, "name").Bytes, Seen: infoField(info, "seen-time").Int,
		Active: infoField(info, "active-time").Int}
	for _, p := range infoField(info, "pending").Elements {
		consumer.Pending = append(consumer.Pending,
			rdb.Pending{ID: dumpID(p.Elements[0]), Delivered: p.Elements[1].Int, Deliveries: p.Elements[2].Int})
	}
	return consumer
}

const (
	errBadPayload = resp.Error("ERR Bad data format")
	// restoreBytesMax bounds what a payload may expand to. DUMP writes no more, since a reply has the same limit.
	restoreBytesMax = ReplyBytesMax
	// From unusedFieldTTLsLevel on, RESTORE takes a hash that is encoded with field TTLs and has none.
	unusedFieldTTLsLevel = 5
)

func restore(c *call) error {
	replace, absolute, err := restoreOptions(c.args[4:])
	if err != nil {
		return err
	}
	k := c.key(c.args[1])
	if k.exists && !replace {
		return resp.Error("BUSYKEY Target key name already exists.")
	}
	deadline, err := parseInt(c.args[2])
	switch {
	case err != nil:
		return err
	case deadline < 0:
		return resp.Error("ERR Invalid TTL value, must be >= 0")
	case deadline > 0 && !absolute:
		deadline = min(deadline, math.MaxInt64-c.now()) + c.now()
	}
	commands, err := c.decodePayload(k.name, c.args[3])
	if err != nil {
		return err
	}
	existed := k.exists
	if k.delete(); deadline == 0 || deadline > c.now() {
		c.rebuild(commands)
		k.setDeadline(deadline)
		c.notify('g', "restore", k)
	} else if existed {
		c.notify('g', "del", k)
	}
	c.out.OK()
	return nil
}

// restoreOptions checks IDLETIME and FREQ, and ignores them: keys are not evicted.
func restoreOptions(args [][]byte) (replace, absolute bool, err error) {
	idle, frequency := false, false
	for ; len(args) > 0; args = args[1:] {
		switch option := args[0]; {
		case is(option, "replace"):
			replace = true
		case is(option, "absttl"):
			absolute = true
		case len(args) > 1 && (is(option, "idletime") && !frequency || is(option, "freq") && !idle):
			args, idle, frequency = args[1:], is(option, "idletime"), is(option, "freq")
			switch n, err := parseInt(args[0]); {
			case err != nil:
				return false, false, err
			case idle && n < 0:
				return false, false, resp.Error("ERR Invalid IDLETIME value, must be >= 0")
			case frequency && (n < 0 || n > 255):
				return false, false, resp.Error("ERR Invalid FREQ value, must be >= 0 and <= 255")
			}
		default:
			return false, false, errSyntax
		}
	}
	return replace, absolute, nil
}

// decodePayload returns the encoded commands that create a key from a payload.
func (c *call) decodePayload(name, payload []byte) (commands []byte, err error) {
	if c.spend(len(payload)); !rdb.IsPayload(payload) {
		return nil, resp.Error("ERR DUMP payload version or checksum are wrong")
	}
	in := bufio.NewReaderSize(bytes.NewReader(payload), min(len(payload), 64<<10))
	limits := rdb.Limits{StringBytesMax: restoreBytesMax, ExpandedBytesMax: restoreBytesMax,
		UnusedFieldTTLs: c.level >= unusedFieldTTLsLevel}
	if c.level >= store.PagedStringsLevel {
		limits.SetBytesMax = c.valueBytesMax
	}
	c.spend(min(rdb.ExpansionMax*len(payload), restoreBytesMax)) // what yields no command is work too
	err = rdb.ReadPayload(in, limits, name, func(args [][]byte) error {
		if commands = resp.AppendCommand(commands, args...); len(commands) > 2*restoreBytesMax {
			c.abort(errTooMuchWork)
		}
		return nil
	})
	c.spend(len(commands))
	if unsupported, ok := errors.AsType[*rdb.UnsupportedError](err); ok {
		return nil, errBadPayload + resp.Error(": "+unsupported.Error())
	}
	if err != nil || commands == nil {
		return nil, errBadPayload
	}
	return commands, nil
}

// rebuild runs the commands of a payload as a part of RESTORE: with its rights, and without events of their own.
func (c *call) rebuild(commands []byte) {
	rights := c.rights
	c.rights, c.quiet = nil, true
	defer func() { c.rights, c.quiet = rights, false }()
	var args [][]byte
	for len(commands) > 0 {
		args, commands, _ = resp.CutCommand(commands, args[:0])
		if reply := c.invoke(resp.RESP2, args...); resp.Kind(reply[0]) == resp.KindError {
			c.abort(errBadPayload) // such as two groups of one name
		}
	}
}
