package rediseval

import (
	"bytes"
	"math"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

func init() {
	register(handlers{
		"xadd": xadd, "xtrim": xtrim, "xdel": xdel, "xsetid": xsetid,
		"xlen": xlen, "xlastid": xlastid, "xrange": xrange, "xrevrange": xrevrange,
	})
}

// xaddArgs is a parsed XADD.
type xaddArgs struct {
	trim            streamTrim
	noCreate        bool
	id              streamID
	autoMS, autoSeq bool // "*" sets both, "ms-*" the second
	fields          [][]byte
}

func (a *xaddArgs) parse(args [][]byte) error {
	for len(args) > 0 {
		rest, err := a.trim.parse(args)
		switch {
		case err != nil:
			return err
		case len(rest) < len(args):
			args = rest
		case is(args[0], "nomkstream"):
			a.noCreate, args = true, args[1:]
		default:
			a.fields = args[1:]
			return a.parseID(args[0])
		}
	}
	return nil
}

func (a *xaddArgs) parseID(arg []byte) (err error) {
	if string(arg) == "*" {
		a.autoMS, a.autoSeq = true, true
		return nil
	}
	if ms, seq, _ := bytes.Cut(arg, []byte("-")); string(seq) == "*" {
		a.autoSeq, arg = true, ms
	}
	a.id, err = parseStreamID(arg, 0)
	return err
}

// newID returns the id for the entry that follows last. If the clock is behind last, "*" continues from last.
func (a *xaddArgs) newID(last streamID, now int64) (streamID, error) {
	next, ok := last.next()
	if !ok {
		return next, resp.Error("ERR The stream has exhausted the last possible ID, unable to add more items")
	}
	id := a.id
	if a.autoMS {
		id.ms = max(uint64(max(now, 0)), next.ms)
	}
	if a.autoSeq && id.ms == next.ms {
		id = next
	}
	if id.less(next) {
		return id, redis.ErrIDTooSmall
	}
	return id, nil
}

func xadd(c *call) error {
	var a xaddArgs
	if err := a.parse(c.args[2:]); err != nil {
		return err
	}
	if err := a.trim.validate(false, c.trimStep); err != nil {
		return err
	}
	if len(a.fields) == 0 || len(a.fields)%2 != 0 {
		return c.errArity()
	}
	if !a.autoSeq && a.id.isZero() {
		return resp.Error("ERR The ID specified in XADD must be greater than 0-0")
	}
	s, err := c.stream(c.args[1])
	if err != nil {
		return err
	}
	if a.noCreate && !s.k.exists {
		c.out.Null()
		return nil
	}
	id, err := a.newID(s.lastID, c.now())
	if err != nil {
		return err
	}
	s.add(id, a.fields)
	trimmed := s.trim(a.trim)
	s.save()
	s.notify("xadd")
	if trimmed > 0 {
		s.notify("xtrim")
	}
	id.reply(c.out)
	return nil
}

func (s *stream) add(id streamID, fields [][]byte) {
	record := make(streamRecord, 0, 256)
	for _, field := range fields {
		s.c.checkValue(len(field))
		record = record.withBytes(field)
	}
	s.k.tree.Put(streamEntryKey(id), record)
	s.length++
	s.lastID = id
	s.entriesAdded = min(s.entriesAdded, math.MaxInt64-1) + 1
}

func xtrim(c *call) error {
	var t streamTrim
	for args := c.args[2:]; len(args) > 0; {
		rest, err := t.parse(args)
		if err != nil {
			return err
		}
		if len(rest) == len(args) {
			return errSyntax
		}
		args = rest
	}
	if err := t.validate(true, c.trimStep); err != nil {
		return err
	}
	s, err := c.stream(c.args[1])
	if err != nil {
		return err
	}
	trimmed := s.trim(t)
	if trimmed > 0 {
		s.save()
		s.notify("xtrim")
	}
	c.out.Int(int64(trimmed))
	return nil
}

func xdel(c *call) error {
	s, err := c.stream(c.args[1])
	if err != nil {
		return err
	}
	ids, err := parseStreamIDs(c.args[2:])
	if err != nil && s.k.exists {
		return err
	}
	before := s.length
	for _, id := range ids {
		if _, ok := s.k.tree.Delete(streamEntryKey(id)); !ok {
			continue
		}
		s.length--
		if s.maxDeletedID.less(id) {
			s.maxDeletedID = id
		}
	}
	if s.length < before {
		s.save()
		s.notify("xdel")
	}
	c.out.Int(int64(before - s.length))
	return nil
}

// xsetidArgs is a parsed XSETID.
type xsetidArgs struct {
	lastID       streamID
	maxDeletedID streamID // 0-0: unchanged
	entriesAdded int64    // -1: unchanged
}

func parseXSetID(args [][]byte) (a xsetidArgs, err error) {
	a.entriesAdded = -1
	a.lastID, err = parseStreamID(args[0], 0)
	for args = args[1:]; err == nil && len(args) > 0; args = args[2:] {
		switch {
		case len(args) > 1 && is(args[0], "entriesadded"):
			if a.entriesAdded, err = parseInt(args[1]); err == nil && a.entriesAdded < 0 {
				err = resp.Error("ERR entries_added must be positive")
			}
		case len(args) > 1 && is(args[0], "maxdeletedid"):
			if a.maxDeletedID, err = parseStreamID(args[1], 0); err == nil && a.lastID.less(a.maxDeletedID) {
				err = resp.Error("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
			}
		default:
			return a, errSyntax
		}
	}
	return a, err
}

func xsetid(c *call) error {
	a, err := parseXSetID(c.args[2:])
	if err != nil {
		return err
	}
	s, err := c.stream(c.args[1])
	switch {
	case err != nil:
		return err
	case !s.k.exists:
		return errNoSuchKey
	case a.lastID.less(s.maxDeletedID):
		return resp.Error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
	case s.length > 0 && a.lastID.less(s.idAt(s.entries().to-1)):
		return resp.Error("ERR The ID specified in XSETID is smaller than the target stream top item")
	case a.entriesAdded >= 0 && a.entriesAdded < int64(s.length):
		return resp.Error("ERR The entries_added specified in XSETID is smaller than the target stream length")
	}
	s.lastID = a.lastID
	if a.entriesAdded >= 0 {
		s.entriesAdded = a.entriesAdded
	}
	if !a.maxDeletedID.isZero() {
		s.maxDeletedID = a.maxDeletedID
	}
	s.save()
	s.notify("xsetid")
	c.out.OK()
	return nil
}

func xlen(c *call) error {
	s, err := c.stream(c.args[1])
	if err == nil {
		c.out.Int(int64(s.length))
	}
	return err
}

// xlastid replies the id that "$" stands for. A front end asks for it before it waits for later entries.
func xlastid(c *call) error {
	s, err := c.stream(c.args[1])
	if err == nil {
		s.lastID.reply(c.out)
	}
	return err
}

func xrange(c *call) error    { return streamRange(c, c.args[2], c.args[3], false) }
func xrevrange(c *call) error { return streamRange(c, c.args[3], c.args[2], true) }

func streamRange(c *call, start, end []byte, reverse bool) error {
	low, high, err := parseStreamInterval(start, end)
	count := int64(math.MaxInt64)
	for args := c.args[4:]; err == nil && len(args) > 0; args = args[2:] {
		if len(args) < 2 || !is(args[0], "count") {
			return errSyntax
		}
		count, err = parseInt(args[1])
	}
	if err != nil {
		return err
	}
	s, err := c.stream(c.args[1])
	if err != nil {
		return err
	}
	switch p := s.between([]byte{streamEntryPrefix}, low, high); {
	case count <= 0 && s.k.exists:
		c.out.NullArray()
	case reverse:
		n := p.first(count).len()
		c.out.Array(n)
		for k, fields := range s.take(n, s.k.tree.Descend(p.to-1)) {
			s.replyEntry(streamIDOfKey(k), fields)
		}
	default:
		s.replyEntries(p.first(count))
	}
	return nil
}
