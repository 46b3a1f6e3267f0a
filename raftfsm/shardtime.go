package raftfsm

import (
	"slices"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/store"
)

// Shard time decides when keys expire. It travels in log entries, so that the apply path reads no clock, and it never
// goes back. Within a term it is the leader's monotonic clock. To count the time between terms as well, however long
// the cluster was down, the shard replicates one number:
//
//	offset = wall clock - shard time
//
// A new leader reads its voters' wall clocks and steps shard time forward to wall clock - offset before it serves.
// During its term it keeps the offset up to date, so that the next step covers the gap between the terms and nothing
// else. A wall clock that jumps during a term therefore changes the offset and expires nothing:
//
//	             term 1   clocks jump +1h    down for 60s    term 2
//	wall clock   100 ───► 110, then 3710 ──► 3720 ········► 3780
//	shard time   100 ───► 110 ─────────────► 120 ··········► 180
//	offset         0             3600
//
// The offset also lets shards written below format level 4 join in: their time lags by all their earlier downtime, and
// their first offset says so. This file is the arithmetic; timekeeper.go reads the clocks and commits the results.
// docs/decisions/0005-shard-time.md has the reasons.

const (
	// offsetTolerance is by how much the offset may be wrong before a leader commits another.
	offsetTolerance store.Time = 10
	// offsetSlew is by how much one check may lower an offset below 0.
	offsetSlew store.Time = 100
	// skewMax is how far apart clocks may be and still agree.
	skewMax store.Time = 500
)

// clockSample is a node's wall clock, read between two moments of this node's monotonic clock.
type clockSample struct {
	wall           store.Time
	sent, received time.Duration
}

// wallTime bounds the true wall time, provided that the clocks of a majority of the voters are right.
type wallTime struct {
	// earliest is the latest time that a majority has reached, latest the earliest time that a majority has not passed.
	earliest, latest store.Time
}

// majorityTime returns the bounds at a moment of the monotonic clock. It needs at least quorum samples.
func majorityTime(samples []clockSample, quorum int, at time.Duration) wallTime {
	var lower, upper []store.Time
	for _, s := range samples {
		lower = append(lower, s.wall+store.Time((at-s.received).Milliseconds()))
		upper = append(upper, s.wall+store.Time((at-s.sent).Milliseconds()))
	}
	slices.Sort(lower)
	slices.Sort(upper)
	if knownbad.OneClock {
		return wallTime{earliest: slices.Max(lower), latest: slices.Max(upper)}
	}
	return wallTime{earliest: lower[len(lower)-quorum], latest: upper[quorum-1]}
}

func (w wallTime) agrees() bool { return w.latest-w.earliest <= skewMax }

// shardTime is a shard's time and offset at one moment.
type shardTime struct{ now, offset store.Time }

// gap is how far shard time lags the wall clock at least, beyond its offset.
func (t shardTime) gap(w wallTime) store.Time { return w.earliest - t.offset - t.now }

// stepped closes the gap. The step goes by the earliest bound and the new offset by the latest, so that neither this
// step nor the next can be too long.
func (t shardTime) stepped(w wallTime) shardTime {
	if knownbad.Downtime {
		return t.rebased(w)
	}
	gap := t.gap(w)
	t.now += max(gap, 0)
	if gap >= 0 && !w.agrees() {
		return t // the earliest bound is plausible, so the latest is a fast clock's: it would hide the next gap
	}
	return t.rebased(w)
}

// rebased takes the difference to the wall clock as the offset: no key expires by it, now or later.
//
// Below 0 the offset only slews. Clocks that are behind shard time are more likely wrong than right, and their
// correction during an outage would look like a longer outage.
func (t shardTime) rebased(w wallTime) shardTime {
	t.offset = max(w.latest-t.now, min(t.offset-offsetSlew, 0))
	return t
}

// drifted reports whether the offset is wrong whichever time within the bounds is the true one.
func (t shardTime) drifted(w wallTime) bool {
	wall := t.now + t.offset
	return wall < w.earliest-offsetTolerance || wall > w.latest+offsetTolerance
}
