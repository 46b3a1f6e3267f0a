package rediseval

import (
	"bufio"
	"bytes"
	"errors"
	"math"

	"github.com/ostraka-db/ostraka/proto/rdb"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// RESTORE knows no collection's layout: it writes through the families' own commands.
func init() { register(handlers{"dump": dump, "restore": restore}) }

// Below directDumpLevel, DUMP costs what the command does that reads all of its key.
const directDumpLevel = 5

func dump(c *call) error {
	k := c.key(c.args[1])
	if !k.exists {
		c.out.Null()
		return nil
	}
	if c.level < directDumpLevel {
		c.spendReadAll(k)
		work, limit := c.work, c.replyBytesMax
		c.work, c.replyBytesMax = math.MinInt64, math.MaxInt
		defer func() { c.work, c.replyBytesMax = work, limit }()
	}
	mark := c.out.Defer()
	w := rdb.PayloadWriter{Emit: func(part []byte) {
		c.surcharge(dumpSurcharge * len(part))
		c.out.Buf = append(c.out.Buf, part...)
		c.checkReply()
	}}
	valueTypes[k.typ].dump(c, k, &w)
	c.out.EndString(mark, w.Close())
	return nil
}

func (c *call) spendReadAll(k *key) {
	args := [][]byte{[]byte("xinfo"), []byte("stream"), k.name, []byte("full"), []byte("count"), []byte("0")}
	if k.typ == store.TypeString {
		return
	} else if k.typ != store.TypeStream {
		args = redis.TypeNamed(k.typ.String()).ReadAll(k.name)
	}
	if reply, _, err := resp.Cut(c.invoke(resp.RESP3, args...)); err != nil || resp.Kind(reply[0]) == resp.KindError {
		c.abort(errDamaged)
	}
}

func dumpString(c *call, k *key, w *rdb.PayloadWriter) {
	c.expectReply(k.stringLength())
	w.Text(k.stringLength())
	for part := range k.stringParts(0, k.stringLength()) {
		w.Bytes(part)
	}
}

func dumpList(_ *call, k *key, w *rdb.PayloadWriter) {
	w.List(k.tree.Len())
	for _, element := range k.tree.Ascend(0) {
		w.Element(element)
	}
}

func dumpSet(_ *call, k *key, w *rdb.PayloadWriter) {
	d := dictionary{k}
	w.Set(d.size())
	for member := range d.all() {
		w.Element(member)
	}
}

func dumpHash(_ *call, k *key, w *rdb.PayloadWriter) {
	d := dictionary{k}
	w.Hash(d.size())
	for name, value := range d.all() {
		w.Element(name)
		w.Element(value)
	}
}

func dumpSortedSet(_ *call, k *key, w *rdb.PayloadWriter) {
	z := sortedSet{k}
	w.SortedSet(z.size())
	for member, score := range z.members() {
		w.Scored(member, score)
	}
}

func dumpID(id streamID) rdb.StreamID { return rdb.StreamID{Millis: id.ms, Sequence: id.seq} }

func dumpStream(c *call, k *key, w *rdb.PayloadWriter) {
	s, err := c.stream(k.name)
	if err != nil {
		c.abort(errDamaged)
	}
	rest := &rdb.Stream{Last: dumpID(s.lastID), Added: s.entriesAdded, DeletedMax: dumpID(s.maxDeletedID)}
	for g := range s.groups() {
		rest.Groups = append(rest.Groups, dumpGroup(g))
	}
	w.Stream(rest, s.length, func(yield func(rdb.Entry) bool) {
		n, held := 0, c.held
		for key, value := range s.all(s.entries()) {
			entry := rdb.Entry{ID: dumpID(streamIDOfKey(key))}
			for fields := streamRecord(value); len(fields) > 0; {
				entry.Pairs = append(entry.Pairs, fields.bytes())
			}
			if c.hold(value); !yield(entry) {
				return
			}
			if n++; n%rdb.NodeEntriesMax == 0 {
				c.held = held
			}
		}
	})
}

func dumpGroup(g *streamGroup) rdb.Group {
	group := rdb.Group{Name: g.name, Last: dumpID(g.lastID), Read: g.entriesRead}
	for consumer := range g.consumers() {
		dumped := rdb.Consumer{Name: consumer.name, Seen: consumer.seen, Active: consumer.active}
		for k := range g.s.all(g.ownedSpan(consumer.name)) {
			g.s.c.hold(nil)
			p, _ := g.pending(streamIDOfKey(k))
			dumped.Pending = append(dumped.Pending,
				rdb.Pending{ID: dumpID(p.id), Delivered: p.delivered, Deliveries: p.deliveries})
		}
		group.Consumers = append(group.Consumers, dumped)
	}
	return group
}

const (
	errBadPayload = resp.Error("ERR Bad data format")
	// restoreBytesMax bounds what a payload may expand to. No log entry holds a larger one.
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
		c.rebuild(c.restoreInBulk(k, commands))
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
