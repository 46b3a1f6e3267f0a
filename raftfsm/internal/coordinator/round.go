package coordinator

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/internal/shardstate"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/rediseval"
)

// A script may use keys that it has not declared, and a lock for each would cost a round trip through a log. So a pass
// guesses that such keys are absent, and afterwards all their slots are locked at once. If a guess was wrong, the round
// is evaluated again. A queue's "take the next job" goes like this:
//
//	pass 1   pops ID 7 from the locked list, finds no job:7        locks its slot: job:7 exists
//	pass 2   pops ID 7, reads job:7, writes job:7:lock             locks that slot: absent, as guessed
const (
	// After passesMax passes, the transactions from the first wrong guess on are left to the next round. The first of
	// a round can't be: it gets passesAlone, and then all slots.
	passesMax   = 4
	passesAlone = 16
	// roundWork is the work after which a pass takes no further transaction, and no pass is repeated if it can be helped.
	roundWork = rediseval.EntryWork / 8
	// skewMax is by how much the wall clocks of shards may differ before deadlines are corrected for it.
	skewMax store.Time = 500
)

// round is one batch of transactions.
type round struct {
	*tenure
	id     shardstate.Round
	routes *shard.Map
	txns   []*txn
	// shared means that it began with several transactions.
	shared  bool
	putOff  []*txn
	members map[shard.ID]*member
	locked  map[uint16]*member
	// now is the earliest wall time at which a shard took its locks, so nothing that it has sent has expired by then.
	now  store.Time
	work int64
	source
}

// member is a shard that a round has asked for locks.
type member struct {
	*link
	// joined means that it has locked a slot. down means that a call has failed.
	joined, down bool
	// shift is the round's time minus the shard's.
	shift store.Time
	full  *Full
	// expected are keys of its locked slots that will probably be needed, and have not been fetched.
	expected [][]byte
	counts   map[uint16]store.KeyCounts
}

// runRound takes transactions up to their commit. Without any it only drops delivered parts from the outbox.
func (t *tenure) runRound(txns []*txn) {
	r := &round{tenure: t, id: t.last, routes: t.peers.Map(), txns: txns, shared: len(txns) > 1,
		members: make(map[shard.ID]*member), locked: make(map[uint16]*member), source: newSource()}
	r.id.Number++
	switch {
	case len(txns) == 0:
		r.commit()
	case txns[0].cut != nil:
		r.takeCut(txns[0])
	default:
		r.transact()
	}
	for _, m := range r.members {
		m.owed, m.failed = true, m.down
	}
	t.last = r.id
	if len(r.putOff) > 0 {
		t.requeue(r.putOff)
	}
	if len(txns) > 0 {
		t.hotPages = r.usedPages
	}
}

// transact evaluates the transactions until their results stand, and commits them.
func (r *round) transact() {
	for _, x := range r.txns {
		x.wants, x.guesses = x.slots, x.keys
	}
	r.lockWanted()
	for pass := 1; len(r.txns) > 0; pass++ {
		r.evaluate()
		if r.settleGuesses(pass) && (len(r.txns) == 0 || r.commit()) {
			break
		}
	}
}

// evaluate is one pass over the transactions. It leaves out those for which there is no room.
func (r *round) evaluate() {
	if r.scratch == nil {
		r.scratch = store.NewScratch()
	}
	r.passes.Add(1)
	r.scratch.Reset(r, cmp.Or(r.now, r.home.WallTime()), r.home.Level())
	r.usedPages, r.failure = nil, noFailure
	size, began := 0, r.work
	for i := 0; i < len(r.txns); i++ {
		t := r.txns[i]
		if r.work-began > roundWork {
			r.putOffFrom(i)
			return
		}
		r.current = t
		if i > 0 && t.readsScratchVersion(r.scratch.Store) && r.failure == noFailure {
			r.putOff, r.txns, i = append(r.putOff, t), slices.Delete(r.txns, i, i+1), i-1
			continue
		}
		r.work += t.evaluate(r.scratch.Store)
		switch size += t.size(); {
		case r.failure == shardDown:
			t.stall(time.Now())
		case r.failure == noFailure && max(size, r.bytes) <= BytesMax:
			continue
		case i > 0:
		case r.shared:
			t.alone = true
		case t.divisible && !t.firstOnly:
			t.alone, t.firstOnly = true, true
		default:
			t.refuseAsTooLarge()
			return
		}
		r.putOffFrom(i)
		return
	}
}

func (r *round) putOffFrom(i int) {
	r.putOff, r.txns = slices.Concat(r.txns[i:], r.putOff), r.txns[:i]
}

// settleGuesses locks what the last pass has used, and reports whether its results stand.
func (r *round) settleGuesses(pass int) bool {
	valid, costly := r.lockWanted(), r.work > roundWork
	switch {
	case valid == len(r.txns):
		return true
	case valid > 0 && (pass >= passesMax || costly):
		r.putOffFrom(valid)
		return true
	case valid == 0 && (pass >= passesAlone || costly && pass > 1):
		r.current = r.txns[0]
		r.holdsAll()
		r.lockWanted()
	}
	return false
}

// lockWanted locks the slots that transactions want, and takes out those that can't go on. It returns how many
// transactions, from the first on, would be evaluated as in the last pass.
func (r *round) lockWanted() (valid int) {
	r.lock()
	var kept []*txn
	unchanged := true
	for _, t := range r.txns {
		full := r.fullest(t)
		switch {
		case slices.ContainsFunc(t.wants, func(slot uint16) bool { return r.locked[slot] == nil }),
			full != nil && full.Evicting && (t.grows || t.Op.Grows):
			t.stall(time.Now())
			r.putOff, unchanged = append(r.putOff, t), false
			continue
		case full != nil && t.refusedWhenFull():
			t.fail(full)
			unchanged = false
			continue
		case full != nil && full.State > t.memory:
			t.memory, unchanged = full.State, false
		case t.blind || slices.ContainsFunc(t.guesses, r.mayExist) && !knownbad.Guess:
			unchanged = false
		}
		if kept, t.wants, t.guesses = append(kept, t), nil, nil; unchanged {
			valid++
		}
	}
	r.txns = kept
	return valid
}

// fullest returns the worst state of memory among the shards that a transaction names or writes to.
func (r *round) fullest(t *txn) (worst *Full) {
	for id, m := range r.members {
		if m.full == nil || worst != nil && worst.State >= m.full.State {
			continue
		}
		if slices.ContainsFunc(t.slots, func(slot uint16) bool { return r.locked[slot] == m }) ||
			slices.ContainsFunc(t.effects, func(e shardEffects) bool { return e.shard == id }) {
			worst = m.full
		}
	}
	return worst
}

// lock asks all shards at once for the wanted slots, and for the keys that were guessed.
func (r *round) lock() {
	calls, asked := make(map[*member]*Call), make(map[uint16]*member)
	for _, t := range r.txns {
		for _, slot := range t.wants {
			if r.locked[slot] != nil || asked[slot] != nil {
				continue
			}
			m := r.member(r.routes.ShardOf(shard.Slot(slot)))
			if calls[m] == nil {
				calls[m] = &Call{Round: r.id}
			}
			asked[slot], calls[m].Lock = m, append(calls[m].Lock, slot)
		}
	}
	expect := func(keys [][]byte) {
		for _, key := range keys {
			if m := asked[uint16(shard.SlotOf(key))]; m != nil {
				m.expected = append(m.expected, key)
			}
		}
	}
	for _, t := range r.txns {
		expect(t.guesses)
	}
	expect(r.hotPages)
	r.flush()

	type outcome struct {
		member *member
		answer *Answer
	}
	outcomes, before := make(chan outcome, len(calls)), r.home.WallTime()
	var running sync.WaitGroup
	for m, call := range calls {
		call.Fetch = &Fetch{Keys: r.nextExpected(m, nil)}
		running.Go(func() { outcomes <- outcome{m, r.callLock(m, call)} })
	}
	running.Wait()
	close(outcomes)
	for o := range outcomes {
		if o.answer != nil {
			r.granted(o.member, calls[o.member], o.answer, before)
		}
	}
}

// member returns a shard as a member of the round. From then on the round's calls end its earlier rounds.
func (r *round) member(id shard.ID) *member {
	m := r.members[id]
	if m == nil {
		m = &member{link: r.link(id)}
		m.owed = false
		r.members[id] = m
	}
	return m
}

// callLock returns nil if the shard has not answered.
func (r *round) callLock(m *member, call *Call) *Answer {
	if <-m.tried; m.down || m.delivering.Load() {
		m.down = true
		return nil
	}
	if !m.joined {
		call.End = m.end(r.last)
	}
	answer, err := m.step(r.ctx, call)
	if m.down = err != nil; call.End != nil && !m.down {
		m.release(true)
	}
	return answer
}

// granted notes the answer to a Lock that was sent after a wall time.
func (r *round) granted(m *member, call *Call, a *Answer, sent store.Time) {
	if !m.joined && len(a.Refused) < len(call.Lock) {
		at := a.Time + a.Offset
		if now := r.home.WallTime(); at < sent-skewMax || at > now+skewMax {
			at = now
		}
		m.joined, m.shift, r.now = true, at-a.Time, min(cmp.Or(r.now, at), at)
	}
	m.full, m.counts = a.Full, nil
	for _, slot := range call.Lock {
		r.locked[slot] = m
	}
	for _, slot := range a.Refused {
		delete(r.locked, slot)
	}
	r.receive(m, call.Fetch, a)
}

// commit reports false if the remaining transactions must be evaluated again.
func (r *round) commit() (over bool) {
	step := &shardstate.RoundStep{Kind: shardstate.RoundCommit, Round: r.id, Parts: r.parts(), Delivered: r.delivered()}
	var inSession []*txn
	for _, t := range r.txns {
		if !t.Session.None() {
			step.Replies, inSession = append(step.Replies, shardstate.NewReply(&t.Session, &t.result)), append(inSession, t)
		}
	}
	result, refused, err := r.home.Propose(r.ctx, step)
	if err != nil || result.Err != nil {
		r.doubtful = err != nil && !refused
		failAll(r.txns, cmp.Or(err, result.Err))
		return true
	}
	if len(result.Repeated) > 0 {
		for _, repeated := range result.Repeated {
			r.answerRepeated(inSession[repeated.Reply], &repeated)
		}
		return false
	}
	if len(r.txns) > 0 && r.txns[0].cut == nil {
		r.rounds.Add(1)
		r.transactions.Add(uint64(len(r.txns)))
	}
	for _, part := range step.Parts {
		r.members[part.Shard].setPending(part)
	}
	for _, t := range r.txns {
		t.result.Version = result.Version
		r.noteBounds(t)
		t.awaited.Store(1)
		for _, e := range t.effects {
			r.members[e.shard].hold(t)
		}
		t.release(true)
	}
	return true
}

// parts joins the transactions' effects by shard.
func (r *round) parts() (parts []*shardstate.Part) {
	byShard := make(map[shard.ID]*shardstate.Part)
	for _, t := range r.txns {
		for _, e := range t.effects {
			part := byShard[e.shard]
			if part == nil {
				part = &shardstate.Part{Round: r.id, Shard: e.shard, Epoch: r.routes.Epoch(), Shift: r.members[e.shard].shift}
				byShard[e.shard], parts = part, append(parts, part)
			}
			part.Effects = append(part.Effects, e.encoded...)
		}
	}
	return parts
}

// answerRepeated gives a retry the outcome of its earlier attempt, once no part of that can be on its way.
func (r *round) answerRepeated(t *txn, repeated *shardstate.Repeated) {
	r.txns = slices.DeleteFunc(r.txns, func(other *txn) bool { return other == t })
	t.result, t.err = repeated.Outcome(t.Op)
	r.noteBounds(t)
	t.awaited.Store(1)
	for _, l := range r.links {
		l.hold(t)
	}
	t.release(true)
}
