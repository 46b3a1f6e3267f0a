package rediseval

import (
	"bytes"
	"fmt"
	"iter"
	"slices"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

func init() {
	register(handlers{
		"xgroup|create": xgroupCreate, "xgroup|setid": xgroupSetID, "xgroup|destroy": xgroupDestroy,
		"xgroup|createconsumer": xgroupCreateConsumer, "xgroup|delconsumer": xgroupDelConsumer,
	})
}

// unknownEntriesRead is a group's count of entries read when deletions or an arbitrary start make it unknown.
const unknownEntriesRead = -1

// A streamGroup is a consumer group. Changes to its fields are stored by put.
type streamGroup struct {
	s           *stream
	name        []byte
	lastID      streamID // of the last entry delivered
	entriesRead int64    // how many of the stream's entriesAdded are at or before lastID
}

// A streamConsumer is a member of a group. Times are wall milliseconds.
type streamConsumer struct {
	name   []byte
	seen   int64 // the last attempt to read or claim
	active int64 // the last success, or -1
}

// A pendingEntry records that an entry was delivered and is not yet acknowledged. It can outlive the entry.
type pendingEntry struct {
	id         streamID
	owner      []byte
	delivered  int64 // wall milliseconds
	deliveries int64
}

func streamGroupKey(name []byte) []byte { return append([]byte{streamGroupPrefix}, name...) }

// group returns nil if there is no such group.
func (s *stream) group(name []byte) *streamGroup {
	record, ok := s.k.tree.Get(streamGroupKey(name))
	if !ok {
		return nil
	}
	return s.decodeGroup(name, record)
}

func (s *stream) decodeGroup(name []byte, r streamRecord) *streamGroup {
	return &streamGroup{s: s, name: name, lastID: r.id(), entriesRead: r.int()}
}

// streamGroup opens a group that must exist.
func (c *call) streamGroup(key, name []byte) (*streamGroup, error) {
	s, err := c.stream(key)
	if err != nil {
		return nil, err
	}
	if g := s.group(name); g != nil {
		return g, nil
	}
	return nil, resp.Error(fmt.Sprintf("NOGROUP No such key '%s' or consumer group '%s'", key, name))
}

func (g *streamGroup) put() {
	g.s.k.tree.Put(streamGroupKey(g.name), streamRecord(nil).withID(g.lastID).withInt(g.entriesRead))
}

// prefix returns what the group's keys of one kind begin with.
func (g *streamGroup) prefix(kind byte) streamRecord {
	g.s.c.spend(len(g.name)) // a command may copy a long name once for each of many ids
	g.s.c.surcharge(visitSurcharge)
	return streamRecord{kind}.withBytes(g.name)
}

func (g *streamGroup) consumerKey(name []byte) []byte {
	return append(g.prefix(streamConsumerPrefix), name...)
}

func (g *streamGroup) ownedPrefix(consumer []byte) []byte {
	return g.prefix(streamOwnedPrefix).withBytes(consumer)
}

func (g *streamGroup) pendingKey(id streamID) []byte {
	return id.appendKey(g.prefix(streamPendingPrefix))
}

func (g *streamGroup) consumerSpan() streamSpan { return g.s.under(g.prefix(streamConsumerPrefix)) }
func (g *streamGroup) pendingSpan() streamSpan  { return g.s.under(g.prefix(streamPendingPrefix)) }

func (g *streamGroup) ownedSpan(consumer []byte) streamSpan {
	return g.s.under(g.ownedPrefix(consumer))
}

// consumer returns a consumer as seen now. If it is new, saveWith will create it.
func (g *streamGroup) consumer(name []byte) (_ streamConsumer, exists bool) {
	consumer := streamConsumer{name: name, active: -1}
	record, exists := g.s.k.tree.Get(g.consumerKey(name))
	if exists {
		consumer = decodeStreamConsumer(name, record)
	}
	consumer.seen = g.s.c.now()
	return consumer, exists
}

func decodeStreamConsumer(name []byte, r streamRecord) streamConsumer {
	return streamConsumer{name: name, seen: r.int(), active: r.int()}
}

// saveWith stores a consumer and then the stream.
func (g *streamGroup) saveWith(consumer streamConsumer) {
	record := streamRecord(nil).withInt(consumer.seen).withInt(consumer.active)
	_, existed := g.s.k.tree.Put(g.consumerKey(consumer.name), record)
	g.s.save()
	if !existed {
		g.s.notify("xgroup-createconsumer")
	}
}

// consumers yields the consumers in the order of their names.
func (g *streamGroup) consumers() iter.Seq[streamConsumer] {
	return func(yield func(streamConsumer) bool) {
		skip := len(g.prefix(streamConsumerPrefix))
		for k, record := range g.s.all(g.consumerSpan()) {
			if !yield(decodeStreamConsumer(slices.Clone(k[skip:]), record)) {
				return
			}
		}
	}
}

func (g *streamGroup) pending(id streamID) (pendingEntry, bool) {
	record, ok := g.s.k.tree.Get(g.pendingKey(id))
	return decodePendingEntry(id, record), ok
}

func decodePendingEntry(id streamID, r streamRecord) pendingEntry {
	return pendingEntry{id: id, delivered: r.int(), deliveries: r.int(), owner: r.bytes()}
}

// putPending stores p, and takes it from its previous owner.
func (g *streamGroup) putPending(p pendingEntry) {
	tree := g.s.k.tree
	record := streamRecord(nil).withInt(p.delivered).withInt(p.deliveries).withBytes(p.owner)
	if old, existed := tree.Put(g.pendingKey(p.id), record); existed {
		tree.Delete(p.id.appendKey(g.ownedPrefix(decodePendingEntry(p.id, old).owner)))
	}
	tree.Put(p.id.appendKey(g.ownedPrefix(p.owner)), nil)
}

func (g *streamGroup) deletePending(id streamID) bool {
	old, ok := g.s.k.tree.Delete(g.pendingKey(id))
	if ok {
		g.s.k.tree.Delete(id.appendKey(g.ownedPrefix(decodePendingEntry(id, old).owner)))
	}
	return ok
}

// deleteOwned removes a consumer's pending entries, and returns their number. Among the group's they are removed a leaf
// at a time, until the rest is contiguous.
func (g *streamGroup) deleteOwned(consumer []byte) int {
	s, owned := g.s, g.ownedSpan(consumer)
	if s.c.level < bulkLevel {
		for _, id := range s.ids(owned) {
			g.deletePending(id)
		}
		return owned.len()
	}
	for left := owned; left.len() > 0; { // these ranks stay valid, because the group's entries sort after them
		among := s.between(g.prefix(streamPendingPrefix), s.idAt(left.from), s.idAt(left.to-1))
		if among.len() == left.len() {
			s.remove(among)
			break
		}
		deleted, _ := s.k.tree.DeleteInLeaf(among.from, among.to, func(_, record []byte) bool {
			return bytes.Equal(decodePendingEntry(streamID{}, record).owner, consumer)
		})
		if left.from += deleted; deleted == 0 {
			s.c.abort(errDamaged)
		}
	}
	s.remove(owned)
	return owned.len()
}

// advance moves the group on to the next entry, which has the given id.
func (g *streamGroup) advance(id streamID) {
	if g.entriesRead != unknownEntriesRead && !g.lastID.less(g.s.firstID()) && !g.s.hasGapFrom(g.lastID) {
		g.entriesRead++
	} else if g.s.entriesAdded > 0 {
		g.entriesRead = g.s.entriesUpTo(id)
	}
	g.lastID = id
}

// lag returns the number of entries that the group has yet to read, if the counters tell it.
func (g *streamGroup) lag() (_ int64, known bool) {
	if first := g.s.firstID(); g.s.length == 0 || g.lastID.less(first) && g.s.maxDeletedID.less(first) {
		return int64(g.s.length), true
	}
	read := g.entriesRead
	if read == unknownEntriesRead || g.s.hasGapFrom(g.lastID) {
		read = g.s.entriesUpTo(g.lastID)
	}
	return g.s.entriesAdded - read, read != unknownEntriesRead
}

// hasGapFrom reports whether XDEL has removed an entry at or after id that trimming would not have removed by now.
func (s *stream) hasGapFrom(id streamID) bool {
	return s.length > 0 && !s.maxDeletedID.isZero() && !s.maxDeletedID.less(id) && !s.maxDeletedID.less(s.firstID())
}

// entriesUpTo returns how many entries were ever added with at most the given id. A rank would answer in more cases,
// but clients see the result, so it is unknownEntriesRead wherever it is in Redis: anywhere but at the stream's ends.
func (s *stream) entriesUpTo(id streamID) int64 {
	switch first := s.firstID(); {
	case s.entriesAdded == 0, id == s.lastID, s.length == 0 && id.less(s.lastID):
		return s.entriesAdded
	case s.lastID.less(id), s.hasGapFrom(first), first.less(id):
		return unknownEntriesRead
	case id == first:
		return s.entriesAdded - int64(s.length) + 1
	}
	return s.entriesAdded - int64(s.length)
}

// xgroupArgs is a parsed XGROUP, with the stream that it names.
type xgroupArgs struct {
	s           *stream
	g           *streamGroup // nil if there is none
	create      bool         // MKSTREAM
	entriesRead int64
}

func openXGroup(c *call, needsGroup bool) (a xgroupArgs, err error) {
	a.entriesRead = unknownEntriesRead
	for args := c.args[min(5, len(c.args)):]; len(args) > 0; args = args[1:] {
		switch {
		case is(args[0], "mkstream") && is(c.args[1], "create"):
			a.create = true
		case is(args[0], "entriesread") && len(args) > 1:
			args = args[1:]
			if a.entriesRead, err = parseInt(args[0]); err != nil {
				return a, err
			}
			if a.entriesRead < unknownEntriesRead {
				return a, resp.Error("ERR value for ENTRIESREAD must be positive or -1")
			}
		default:
			return a, errStreamSubcommand(c, "XGROUP")
		}
	}
	if a.s, err = c.stream(c.args[2]); err != nil {
		return a, err
	}
	if !a.s.k.exists && !a.create {
		return a, resp.Error("ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want " +
			"to use the MKSTREAM option to create an empty stream automatically.")
	}
	if a.g = a.s.group(c.args[3]); a.g == nil && needsGroup {
		return a, errNoGroup(c)
	}
	return a, nil
}

// errNoGroup is for subcommands whose arguments begin with a key and a group.
func errNoGroup(c *call) error {
	return resp.Error(fmt.Sprintf("NOGROUP No such consumer group '%s' for key name '%s'", c.args[3], c.args[2]))
}

func errStreamSubcommand(c *call, command string) error {
	const format = "ERR unknown subcommand or wrong number of arguments for '%s'. Try %s HELP."
	return resp.Error(fmt.Sprintf(format, c.args[1], command))
}

func xgroupCreate(c *call) error {
	a, err := openXGroup(c, false)
	if err != nil {
		return err
	}
	if len(c.args) > 8 {
		return errStreamSubcommand(c, "XGROUP")
	}
	g := streamGroup{s: a.s, name: c.args[3], lastID: a.s.lastID, entriesRead: a.entriesRead}
	if string(c.args[4]) != "$" {
		if g.lastID, err = parseStreamID(c.args[4], 0); err != nil {
			return err
		}
	}
	if a.g != nil {
		return redis.ErrGroupExists
	}
	g.put()
	a.s.save()
	a.s.notify("xgroup-create")
	c.out.OK()
	return nil
}

func xgroupSetID(c *call) error {
	a, err := openXGroup(c, true)
	if err != nil {
		return err
	}
	if len(c.args) > 7 {
		return errStreamSubcommand(c, "XGROUP")
	}
	a.g.lastID, a.g.entriesRead = a.s.lastID, a.entriesRead
	if string(c.args[4]) != "$" {
		if a.g.lastID, err = parseStreamBound(c.args[4], 0); err != nil {
			return err
		}
	}
	a.g.put()
	a.s.save()
	a.s.notify("xgroup-setid")
	c.out.OK()
	return nil
}

func xgroupDestroy(c *call) error {
	a, err := openXGroup(c, false)
	if err != nil {
		return err
	}
	if a.g == nil {
		c.out.Int(0)
		return nil
	}
	for _, kind := range []byte{streamConsumerPrefix, streamOwnedPrefix, streamPendingPrefix} {
		a.s.remove(a.s.under(a.g.prefix(kind)))
	}
	a.s.k.tree.Delete(streamGroupKey(a.g.name))
	a.s.save()
	a.s.notify("xgroup-destroy")
	c.out.Int(1)
	return nil
}

func xgroupCreateConsumer(c *call) error {
	a, err := openXGroup(c, true)
	if err != nil {
		return err
	}
	consumer, exists := a.g.consumer(c.args[4])
	if exists {
		c.out.Int(0)
		return nil
	}
	a.g.saveWith(consumer)
	c.out.Int(1)
	return nil
}

func xgroupDelConsumer(c *call) error {
	a, err := openXGroup(c, true)
	if err != nil {
		return err
	}
	owned := a.g.deleteOwned(c.args[4])
	if _, ok := a.s.k.tree.Delete(a.g.consumerKey(c.args[4])); ok {
		a.s.save()
		a.s.notify("xgroup-delconsumer")
	}
	c.out.Int(int64(owned))
	return nil
}
