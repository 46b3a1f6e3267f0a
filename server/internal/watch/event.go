package watch

import (
	"bytes"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Redis commands note their keyspace events in the history. Native writes and expiry do not, which would cost every
// one of them. A watch of events is sent their changes in the form of events instead, so it gets all in one order.

// seesEvents reports whether the watch's range holds keyspace events and nothing else.
func (s *Spec) seesEvents() bool {
	return !s.Stored && shard.KindOf(s.Start) == shard.KindEvent &&
		len(s.End) > 0 && bytes.Compare(s.End, shard.Reserved(shard.KindEvent+1)) <= 0
}

// impliedEvent returns the event that a change of a key stands for, or nil. Its value is a class and a name.
func impliedEvent(c *store.Change) *store.Change {
	db, name, ok := shard.SplitStoredKey(c.Key)
	var event string
	switch {
	case !ok:
		return nil
	case c.Kind == store.ChangeExpire:
		event = "xexpired"
	case c.ByTx && c.Kind == store.ChangeSet && !c.Existed:
		event = "nnew"
	case c.ByTx:
		return nil
	case c.Kind == store.ChangeSet:
		event = "$set"
	default:
		event = "gdel"
	}
	return &store.Change{Kind: store.ChangeSet, Position: c.Position, Time: c.Time,
		Key: shard.EventKey(shard.SlotIn(db, name), db, name), Value: []byte(event)}
}

// matchEvent appends the watches of the event that a change stands for.
func (x *index) matchEvent(c *store.Change, to []*watch) []*watch {
	if x.events == 0 {
		return to
	}
	event := impliedEvent(c)
	if event == nil {
		return to
	}
	before := len(to)
	to = x.match(event.Key, to)
	return to[:before+len(slices.DeleteFunc(to[before:], func(w *watch) bool { return !w.events }))]
}
