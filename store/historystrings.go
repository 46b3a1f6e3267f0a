package store

import (
	"math"
	"time"
)

// The history keeps no value of a paged string, which would cost its whole size at each change. It keeps the heads, and
// what each changed page held before. An earlier value is the store's pages with the later changes undone. Its head
// says how many bytes of pages it had, which shows whether all were found.

// applyWaitMax bounds the wait for the writer to finish a log entry.
const applyWaitMax = 5 * time.Second

// HasPagedString reports whether the Value or Previous of a cloned change is the head of a paged string.
func (c *Change) HasPagedString() bool {
	return c.Typed && c.Type == TypeString || c.PreviousTyped && len(c.Previous) > 0
}

// Whole returns a cloned change with values in place of the heads of paged strings. A string that is longer than
// bytesMax has none, like a collection. Errors: ErrCompacted.
func (h *History) Whole(c Change, bytesMax int) (_ Change, err error) {
	s, version := h.store.Load(), c.Position.Version
	if !awaitWriter(func() bool { return s.Version() >= version }) { // a follower may see a change before the store
		return c, ErrCompacted
	}
	whole := func(head []byte, at Version) (value []byte, typed bool) {
		p := pagedString(head, at)
		if p == nil || p.Length > bytesMax || err != nil {
			return nil, true
		}
		value, err = s.AppendString(nil, p)
		return value, false
	}
	if c.Typed && c.Type == TypeString {
		if c.Typed = len(c.Value) > 0; c.Typed { // otherwise no value was asked for
			c.Value, c.Typed = whole(c.Value, version)
		}
	}
	if c.PreviousTyped {
		c.Previous, c.PreviousTyped = whole(c.Previous, version-1)
	}
	return c, err
}

// addReplaced adds the pages that a string had at a version and has lost by the version latest, as far as they are kept.
func (h *History) addReplaced(a *assembly, at, latest Version) {
	last := behindVersion(latest)
	awaitWriter(func() bool { return !last.After(h.Front().Position) })
	from, err := h.SeekKeys(behindVersion(at))
	if err != nil {
		from = h.records.shown.Load().from
	}
	for {
		next, err := h.ReadKeys(from, math.MaxInt, func(_ uint64, c *Change) bool {
			if a.missing <= 0 || c.Position.After(last) {
				return false
			}
			if c.Existed && c.PreviousVersion <= at && at < c.Position.Version && a.hasPage(c.Key) {
				page, err := h.Clone(c, PartPrevious)
				if err != nil {
					return false
				}
				a.add(page.Key, page.Previous)
			}
			return true
		})
		if err != nil || next == from {
			return
		}
		from = next
	}
}

// awaitWriter polls, because it is rarely needed and a signal would cost every write.
func awaitWriter(done func() bool) bool {
	for waited := time.Duration(0); !done(); waited += time.Millisecond {
		if waited == applyWaitMax {
			return false
		}
		time.Sleep(time.Millisecond)
	}
	return true
}
