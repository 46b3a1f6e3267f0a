package client

import (
	"bytes"
	"context"
	"hash/maphash"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

const (
	// nearChangedMax is how many versions a shard's part of a near cache remembers for keys that have changed.
	nearChangedMax = 1024
	// nearEntryOverhead is about what an entry takes beside its key and value.
	nearEntryOverhead = 256
	// nearProofEvery bounds how often a leader is asked. Reads that allow no more than twice that are left to the replicas.
	nearProofEvery = 10 * time.Millisecond

	// The keys that are read here are told to a leader that evicts what is not used: so many, and so many bytes, so often.
	nearUsedMax      = 1024
	nearUsedBytesMax = 64 << 10
	nearUsedEvery    = time.Second
)

// nearShard is one shard's part of a near cache.
//
// An entry is the key's state at reached, or later. It must never be older, since no change would take it out any more. What a replica answers may
// well be: so changed remembers how far the shard had come when a key last changed, and an answer that shows less is not kept.
type nearShard struct {
	part *watchPart
	seed maphash.Seed
	// wanted holds a token when a read would have liked a newer proof.
	wanted chan struct{}

	mu              sync.Mutex
	entries         *simplelru.LRU[string, *nearEntry] // bounded by bytes
	bytes, bytesMax int64
	reached         position               // of the changes: those up to it have been taken
	changed         [nearChangedMax]uint64 // by the key's hash, the highest version of a change of one of these keys
	proven          time.Time              // reached is behind every write that was acknowledged before it; zero: not known
	question        nearQuestion
	notBefore       time.Time // what was proven up to then may lack something that this client has seen
	used            nearUse
}

// nearUse are the keys that were read here since the leader was told of some, those that were read first: of a thousand at once, they are likely the most used.
type nearUse struct {
	counts bool // the leader wants to know
	told   time.Time
	round  uint64 // from 1; of the keys
	keys   [][]byte
	bytes  int
}

type nearEntry struct {
	value   []byte
	version uint64
	// Of a key with a TTL or a lease: until is when it is over, if it has an end, and asOf the moment of which the answer is. What makes it vanish may be
	// another key, its lease, and no change tells when that is given an end, or a nearer one.
	until, asOf time.Time
	// shown is how far the shard had come by that answer.
	shown uint64
	// used is the last round in which the entry was read; see nearUse.
	used uint64
}

// nearQuestion is where changes stood when a leader was asked.
type nearQuestion struct {
	sent    time.Time
	at      position
	settled chan struct{} // closed once all up to there have been taken; nil: no question is open
}

func newNearShard(p *watchPart, bytesMax int64) *nearShard {
	s := &nearShard{part: p, seed: maphash.MakeSeed(), wanted: make(chan struct{}, 1), bytesMax: bytesMax, reached: p.start}
	for i := range s.changed {
		s.changed[i] = p.start.Version
	}
	s.entries, _ = simplelru.NewLRU(math.MaxInt, func(key string, e *nearEntry) { s.bytes -= nearSize(key, e.value) }) // fails for no size only
	return s
}

func nearSize(key string, value []byte) int64 { return int64(len(key)+len(value)) + nearEntryOverhead }

// get answers a stale read that begins now; false: a replica has to.
func (s *nearShard) get(c *Client, key []byte, d *demand, now time.Time) (Value, bool) {
	within := NearCacheAge
	seen, maxAge := d.of(c.routes.Load(), s.part.shard, true)
	if maxAge > 0 {
		within = min(within, time.Duration(maxAge)*time.Microsecond)
	}
	e, age, ok := s.find(key, seen, within, now)
	if !ok {
		return Value{}, false
	}
	v := Value{Value: bytes.Clone(e.value), Version: e.version, State: c.stateOf(s.part.shard, e.version, 0, max((age+time.Microsecond-1).Microseconds(), 1))}
	if !e.until.IsZero() {
		v.TTL = max(e.until.Sub(now).Round(time.Millisecond), time.Millisecond)
	}
	return v, true
}

// find returns the entry of a key if it may be shown, and how old that state is at most.
func (s *nearShard) find(key []byte, seen seen, within time.Duration, now time.Time) (found nearEntry, age time.Duration, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	asOf := s.proven
	if (elapsed(asOf, now) > within/2 || !asOf.After(s.notBefore)) && within > 2*nearProofEvery {
		signal(s.wanted)
	}
	e, ok := s.entries.Get(string(key))
	if !ok {
		return nearEntry{}, 0, false
	}
	if !e.asOf.IsZero() {
		asOf = e.asOf
		// An answer with an index may be one that showed that the key had expired. So may any write since, or it may have changed the lease.
		if !e.until.IsZero() && !e.until.After(now) || seen.index > 0 || seen.version > e.shown {
			return nearEntry{}, 0, false
		}
	}
	age = elapsed(asOf, now)
	behind := e.version < seen.version && ostrakapb.AfterVersion(seen.version).After(s.reached)
	if age > within || behind || !asOf.After(s.notBefore) {
		return nearEntry{}, 0, false
	}
	s.used.note(key, e)
	return *e, age, true
}

func (u *nearUse) note(key []byte, e *nearEntry) {
	if u.counts && e.used != u.round && len(u.keys) < nearUsedMax && u.bytes+len(key) <= nearUsedBytesMax {
		e.used = u.round
		u.keys, u.bytes = append(u.keys, bytes.Clone(key)), u.bytes+len(key)
	}
}

// takeUsed returns the keys that the leader is to be told of now.
func (s *nearShard) takeUsed(now time.Time) [][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := &s.used
	if !u.counts || now.Sub(u.told) < nearUsedEvery {
		return nil
	}
	keys := u.keys
	*u = nearUse{counts: true, told: now, round: u.round + 1}
	return keys
}

// elapsed is how much time has passed, on the clock that counted more: a machine's monotonic clock stands still while the machine sleeps, and its
// wall clock may be set back.
func elapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

// put keeps what a replica has answered to a read that was begun then.
func (s *nearShard) put(key []byte, v *Value, began time.Time) {
	size := nearSize(string(key), v.Value)
	if v.State.shard != s.part.shard || size > s.bytesMax {
		return
	}
	e := &nearEntry{version: v.Version, shown: v.State.version}
	if v.TTL > 0 || v.leased {
		if v.Age == 0 {
			return
		}
		e.asOf = began.Add(-v.Age)
	}
	if v.TTL > 0 {
		e.until = began.Add(v.TTL)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if v.State.version < s.changed[s.place(key)] {
		return
	}
	if old, ok := s.entries.Peek(string(key)); ok && old.version > e.version {
		return
	}
	e.value = bytes.Clone(v.Value)
	s.entries.Remove(string(key))
	s.entries.Add(string(key), e)
	for s.bytes += size; s.bytes > s.bytesMax; {
		s.entries.RemoveOldest()
	}
}

func (s *nearShard) place(key []byte) uint64 { return maphash.Bytes(s.seed, key) % nearChangedMax }

// take is the part's sink.
func (s *nearShard) take(c *ostrakapb.Change, at position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c != nil {
		s.changeLocked(c.GetKey(), at.Version)
	}
	s.reached = at
	s.settleLocked()
}

func (s *nearShard) changeLocked(key []byte, version uint64) {
	place := s.place(key)
	s.changed[place] = max(s.changed[place], version)
	if e, ok := s.entries.Peek(string(key)); ok && e.version < version {
		s.entries.Remove(string(key))
	}
}

// wrote is told of what this client has written, before the watch may be. version 0: the answer names none, as where there was nothing to delete.
func (s *nearShard) wrote(key []byte, version uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if version == 0 {
		s.notBefore = time.Now()
		return
	}
	s.changeLocked(key, version)
}

// prove is the goroutine that finds out how old the entries are. It asks while there are reads that want to know, one question at a time.
func (s *nearShard) prove(ctx context.Context, c *Client) {
	for {
		select {
		case <-s.wanted:
		case <-ctx.Done():
			return
		}
		sent := time.Now()
		at, err := s.ask(ctx, c, s.takeUsed(sent))
		if err != nil {
			c.cfg.logger.Debug("cannot confirm that the near cache is current", "shard", s.part.shard, "error", err)
		} else if settled := s.open(nearQuestion{sent: sent, at: at, settled: make(chan struct{})}); settled != nil {
			s.part.hasten(at)
			select {
			case <-settled:
			case <-time.After(NearCacheAge): // the watch may be on its way to another node
			case <-ctx.Done():
				return
			}
		}
		if !sleep(ctx, nearProofEvery) {
			return
		}
		select {
		case <-s.wanted: // by reads that came before the answer
		default:
		}
	}
}

// ask asks the leader where changes stand. It makes no span and no measurement: it is nobody's call.
func (s *nearShard) ask(ctx context.Context, c *Client, used [][]byte) (position, error) {
	ctx, cancel := context.WithTimeout(ctx, NearCacheAge)
	defer cancel()
	o := c.newPositionCall("near cache", s.part.shard, used)
	err := o.doUnobserved(ctx, o)
	if err == nil {
		s.count(o.response.GetCountsUse())
	}
	return o.response.GetPosition().Value(), err
}

// count begins to note what is used, or ends it.
func (s *nearShard) count(use bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if use != s.used.counts {
		s.used = nearUse{counts: use, round: s.used.round + 1}
	}
}

// open notes the answer to a question. It returns a channel that is closed once that proves something; nil: it does already.
func (s *nearShard) open(q nearQuestion) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.question = q
	s.settleLocked()
	return s.question.settled
}

// settleLocked looks whether the open question proves something by now.
func (s *nearShard) settleLocked() {
	if q := s.question; q.settled != nil && !q.at.After(s.reached) {
		s.proven = q.sent
		close(q.settled)
		s.question = nearQuestion{}
	}
}
