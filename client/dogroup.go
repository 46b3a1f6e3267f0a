package client

import (
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/shard"
)

// This file chooses the commands of a sequence's next request, and its path. It sends nothing.

// path is a way to run a group.
type path uint8

const (
	toShard        path = iota // one request to the shard that has all its keys
	viaCoordinator             // one request to the coordinator of transactions across shards
	readTwice                  // two reads of each shard; see doread.go
	inLanes                    // each shard's commands in parallel with the others; see dolanes.go
)

// roundTrips is about what a path costs, in requests to a shard. The coordinator takes three, and one is added because
// all clients share it.
var roundTrips = [...]int{toShard: 1, viaCoordinator: 4, readTwice: 2, inLanes: 1}

const (
	// groupBytesMax keeps a request of several commands small enough for a shared stream.
	groupBytesMax = pipelineValueBytesMax - 1<<10
	// wideGroupBytesMax bounds a group for several shards. It holds any batch of a Redis port.
	wideGroupBytesMax = 1 << 20
	// longRun is the number of consecutive commands for one shard that are worth a request of their own in any case.
	longRun = 128
)

// group describes the commands of one request.
type group struct {
	path path
	// slot is one of the shard to which it is sent.
	slot         shard.Slot
	count, bytes int
	flags        redis.Flags
	// reads means that one of the commands does not write.
	reads bool
	// These are set only for an atomic program.
	computesKeys, flushesScripts bool
}

// add appends a command, which ends at a position of the sequence's rest.
func (g *group) add(c *redis.Command, end int) {
	g.count, g.bytes, g.flags = g.count+1, end, g.flags|c.Flags
	g.reads = g.reads || !c.Is(redis.Write)
}

// nextGroup puts the next commands that can share a request into s.program. There are none if the first is invalid, or
// has to be split over shards.
func (s *sequence) nextGroup(m *shard.Map) group {
	s.across = s.maySpan()
	g := s.shardGroup(m)
	switch {
	case s.escalated:
		g, _, _ = s.wideGroup(m)
		g.path = viaCoordinator
	case g.bytes == len(s.rest) || len(m.Shards()) == 1:
	case g.count > 0 && s.options.OrderPerKey:
		if lanes, trips := s.laneGroup(m); trips > roundTrips[inLanes] {
			g = lanes
		}
	case s.across && g.count < longRun:
		wide, first, trips := s.wideGroup(m)
		staleReads := s.options.Stale && wide.flags&redis.Write == 0
		if trips > roundTrips[wide.path] && !staleReads && !s.options.OrderPerKey {
			g = wide
		} else if g.count == 0 {
			g = first
		}
	}
	s.program.Commands = s.rest[:g.bytes]
	return g
}

// peek decodes the command after a group, and returns where it ends. It returns nil unless that is valid, and fits.
func (s *sequence) peek(g *group, bytesMax int) (c *redis.Command, end int) {
	if g.bytes == len(s.rest) || g.count == s.countMax {
		return nil, 0
	}
	c, rest, err := s.decode(s.rest[g.bytes:])
	if end = len(s.rest) - len(rest); err != nil || g.count > 0 && end > bytesMax {
		return nil, 0
	}
	return c, end
}

// shardGroup returns the next commands that one shard can run.
func (s *sequence) shardGroup(m *shard.Map) (g group) {
	for {
		c, end := s.peek(&g, groupBytesMax)
		if c == nil || c.Broadcast() {
			return g
		}
		slot, spans := s.place(m, s.program.Database, c)
		switch {
		case spans && (s.across || c.Is(redis.PerKey)): // a shard refuses any other that spans
			return g
		case g.count == 0:
			g.slot = slot
		case m.ShardOf(slot) != m.ShardOf(g.slot):
			return g
		}
		g.add(c, end)
	}
}

// wideGroup returns the next commands that can run together over all shards, and the first of them by itself. trips is
// what they would cost if only consecutive commands for one shard were sent together.
func (s *sequence) wideGroup(m *shard.Map) (g, first group, trips int) {
	g.path = readTwice
	var run shardRun
	for {
		c, end := s.peek(&g, wideGroupBytesMax)
		if c == nil || !s.usesKeys(c) {
			return g, first, trips
		}
		slot, spans := s.place(m, s.program.Database, c)
		own := readTwice
		if c.Is(redis.Write) || c.ComputesKeys() || spans && !c.Is(redis.PerKey) {
			own, g.path = viaCoordinator, viaCoordinator
		}
		if spans {
			trips, run = trips+roundTrips[own], shardRun{}
		} else if run.changes(m.ShardOf(slot)) {
			trips += roundTrips[toShard]
		}
		if g.add(c, end); g.count == 1 {
			first = g
		}
	}
}

// laneGroup returns the next commands that each need one shard, and trips as wideGroup does.
func (s *sequence) laneGroup(m *shard.Map) (g group, trips int) {
	g.path = inLanes
	var run shardRun
	for {
		c, end := s.peek(&g, wideGroupBytesMax)
		if c == nil || !s.usesKeys(c) {
			return g, trips
		}
		slot, spans := s.place(m, s.program.Database, c)
		if spans {
			return g, trips
		}
		if g.add(c, end); run.changes(m.ShardOf(slot)) {
			trips += roundTrips[toShard]
		}
	}
}

// shardRun follows consecutive commands for one shard.
type shardRun struct {
	id    shard.ID
	begun bool
}

// changes notes the next command's shard, and reports whether a new run begins with it.
func (r *shardRun) changes(id shard.ID) bool {
	before := *r
	*r = shardRun{id, true}
	return before != *r
}

// usesKeys reports whether the command in s.args is about single keys or a channel. The others, such as SCAN, are about
// a shard, and mean something else to the coordinator.
func (s *sequence) usesKeys(c *redis.Command) bool {
	for range c.Keys(s.args) {
		return true
	}
	return c.Is(redis.Script) || c.Publishes()
}

// place returns where to send the command in s.args if db is selected, and whether it names keys of several shards.
func (s *sequence) place(m *shard.Map, db int, c *redis.Command) (slot shard.Slot, spans bool) {
	slot, ok := c.Slot(db, s.args)
	if !ok {
		return shard.SlotIn(db, nil), false
	}
	if len(m.Shards()) == 1 {
		return slot, false
	}
	id, target, first := m.ShardOf(slot), c.TargetDatabase(db, s.args), true
	for key := range c.Keys(s.args) {
		name := s.args[key.Index]
		if key.Read && !first && m.ShardOf(shard.SlotIn(db, name)) != id ||
			key.Write && (!first || target != db) && m.ShardOf(shard.SlotIn(target, name)) != id {
			return slot, true
		}
		first = false
	}
	return slot, false
}

// atomicGroup finds the path of an atomic program.
func (s *sequence) atomicGroup(m *shard.Map) (g group, err error) {
	db, placed, together := s.program.Database, false, !s.escalated
	g.slot, s.across = shard.SlotIn(db, nil), s.maySpan()
	need := func(slot shard.Slot) {
		if !placed {
			g.slot, placed = slot, true
		}
		together = together && m.ShardOf(slot) == m.ShardOf(g.slot)
	}
	for _, w := range s.program.Watched {
		need(shard.SlotIn(w.Database, w.Key))
	}
	for rest := s.rest; len(rest) > 0; {
		var c *redis.Command
		if c, rest, err = s.decode(rest); err != nil {
			return g, err
		}
		g.flags, g.computesKeys = g.flags|c.Flags, g.computesKeys || c.ComputesKeys()
		g.flushesScripts = g.flushesScripts || c == scriptFlush
		if c.Selects() {
			db = c.TargetDatabase(db, s.args)
		} else if c.Broadcast() {
			for _, slot := range broadcastSlots(m, db, c) {
				need(slot)
			}
		} else if slot, ok := c.Slot(db, s.args); c.Publishes() { // any shard can publish
			if !placed {
				g.slot = slot
			}
		} else if ok {
			need(slot)
			_, spans := s.place(m, db, c)
			together = together && !spans
		}
	}
	switch {
	case together:
	case s.across:
		g.path = viaCoordinator
	default:
		return g, redis.ErrCrossSlot
	}
	return g, nil
}
