package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// A message of a multi-operation carries at most so many operations and, unless one alone is larger, so
	// many bytes of keys and values. Larger messages save little and make others wait behind them.
	messageOpsMax   = 256
	messageBodyMax  = 1 << 20
	messagesAtOnce  = 16
	opOverheadBytes = 16
)

// multi is one running multi-operation. It goes in rounds: route what is pending by the newest map, pack it
// into messages by node, send them side by side, settle what was answered.
type multi struct {
	c *Client
	kind
	demand *demand // of reads; nil: none
	parts  []part
	room   *[]part // of parts
	// given is the time that it has, from began on.
	given time.Duration
	began time.Time
	// shards are those of its keys.
	shards map[shard.ID]*multiShard
	// opsMax shrinks when a message turns out too large as a whole.
	opsMax int
	// last is the latest attempt of any part, for telemetry.
	last attempt
}

// multiShard is a shard on the way of a multi-operation.
type multiShard struct {
	// way remembers what earlier rounds met.
	way      course
	throttle *throttle
	// held is why the shard's backlog, in which all its parts count as one call, has no room; nil: it has. answered: one of them was.
	held     error
	answered bool
	// Of this round: any is the node for stale reads, leader that for all else, nil: none was chosen yet. drawn: the shard has drawn its consequences.
	any, leader *node
	drawn       bool
	pause       time.Duration // that it asks for before the next one
	throttled   bool          // its further parts wait for the next one
}

// part is one key's operation. It is pending until it has a result or an error.
type part struct {
	slot   shard.Slot
	bytes  int
	op     *ostrakapb.Op
	header *ostrakapb.Header // nil: a read
	name   writeName         // of a write
	leads  bool              // a stale read that has to be the leader's, after all
	// route and shard are those of the latest attempt.
	route *shardRoute
	shard *multiShard
	// result, failure or err: what the latest attempt came to, err for good.
	result  *ostrakapb.OpResult
	failure *failure
	err     error
	unheard int // as in keyOperation
}

func (p *part) pending() bool { return p.result == nil && p.err == nil }

func (c *Client) newMulti(k kind, size int) *multi {
	room := spareParts.take(size)
	return &multi{c: c, kind: k, parts: (*room)[:0], room: room, shards: make(map[shard.ID]*multiShard), opsMax: messageOpsMax}
}

// release is called when the results have been taken.
func (m *multi) release() { spareParts.give(m.room) }

// add appends a part, of which there must be no more than were announced. err, or a size over its limit, fails it before anything is sent.
func (m *multi) add(key, value []byte, err error, op *ostrakapb.Op) *part {
	m.parts = append(m.parts, part{op: op, bytes: len(key) + len(value) + opOverheadBytes, err: err})
	p := &m.parts[len(m.parts)-1]
	if err == nil {
		p.err = m.c.checkSizes(key, value)
	}
	if p.err == nil {
		p.slot = shard.SlotOf(key)
	}
	return p
}

func (m *multi) run(ctx context.Context) {
	if m.c.telemetry == nil {
		m.rounds(ctx)
		return
	}
	_ = m.c.telemetry.observe(ctx, m.name, func(ctx context.Context) callReport {
		m.rounds(ctx)
		r := callReport{last: &m.last, keys: len(m.parts)}
		for i := 0; i < len(m.parts) && r.err == nil; i++ {
			r.err = m.parts[i].err
		}
		return r
	})
}

func (m *multi) rounds(ctx context.Context) {
	ctx, cancel := m.c.cfg.bounded(ctx)
	defer cancel()
	deadline, _ := ctx.Deadline()
	m.began = time.Now()
	m.given = deadline.Sub(m.began)
	defer func() {
		for _, s := range m.shards {
			m.c.leave(s.throttle, s.answered)
		}
	}()
	pending := make([]*part, len(m.parts))
	for i := range m.parts {
		pending[i] = &m.parts[i]
	}
	for {
		pending = slices.DeleteFunc(pending, func(p *part) bool {
			if !p.pending() {
				p.name.drop()
			}
			return !p.pending()
		})
		if len(pending) == 0 {
			return
		}
		if m.c.ctx.Err() != nil || ctx.Err() != nil || m.c.cluster.mismatch.Load() != nil {
			m.giveUp(ctx, pending)
			continue
		}
		rt := m.c.routes.Load()
		messages, waiting := m.pack(rt, pending)
		again := m.settle(ctx, rt, m.sendAll(ctx, rt, messages))
		if (again || waiting) && !m.pause(ctx, pending) {
			m.giveUp(ctx, pending)
		}
	}
}

// pause waits before the next round, for as long as the shards ask. One that asks for more than there is is given up, and holds no other up.
func (m *multi) pause(ctx context.Context, pending []*part) bool {
	deadline, _ := ctx.Deadline() // rounds gave it one
	left := time.Until(deadline) - retryRoom
	var longest time.Duration
	var late []*part
	again := false
	for _, p := range pending {
		switch {
		case !p.pending():
		case p.shard.pause >= left:
			late = append(late, p)
		default:
			longest, again = max(longest, p.shard.pause), true
		}
	}
	m.giveUp(ctx, late)
	return !again || m.c.pause(ctx, longest, retryRoom)
}

// giveUp fails what is still pending. None of it is done, but what may have been done by a sending before.
func (m *multi) giveUp(ctx context.Context, pending []*part) {
	for _, p := range pending {
		if p.pending() {
			way := new(course)
			if p.shard != nil {
				way = &p.shard.way
			}
			p.err = fmt.Errorf("%s: %w", m.name, m.c.ended(ctx, way, &p.name))
		}
	}
}

// message is the part of a round that goes to one node in one request.
type message struct {
	node  *node
	parts []*part
	bytes int
	// large: its parts, or the answers to them, are too large for the stream. held: as in attempt, of any part.
	large, held bool
	// calls are its parts on the way over pipe, unless pushErr kept them from it; nil: it goes by itself.
	calls   []*pipelineCall
	group   *callGroup
	pipe    *pipe
	pushErr error
	// failure of the request as a whole; nil: it was answered.
	failure *failure
}

// pack chooses a node for each shard and fills messages, in the order of the parts. waiting: some are left for a later round.
func (m *multi) pack(rt *routes, pending []*part) (messages []*message, waiting bool) {
	for _, s := range m.shards {
		s.any, s.leader, s.drawn, s.pause, s.throttled = nil, nil, false, 0, false
	}
	var open []*message // those that take more, at most one for each node and size
	for _, p := range pending {
		sr := rt.of(p.slot)
		p.route, p.shard = sr, m.shard(sr)
		if !m.admit(p) {
			waiting = waiting || p.pending()
			continue
		}
		n := p.shard.node(sr, m.stale && !p.leads)
		m.last.node, m.last.route, m.last.number = n, sr, uint32(p.shard.way.attempts)
		large := p.bytes > pipelineValueBytesMax || p.unheard >= unheardMax
		i := slices.IndexFunc(open, func(msg *message) bool { return msg.node == n && msg.large == large })
		if i < 0 || len(open[i].parts) >= m.opsMax || open[i].bytes+p.bytes > messageBodyMax {
			msg := &message{node: n, large: large, parts: make([]*part, 0, min(len(pending), m.opsMax))}
			if messages = append(messages, msg); i < 0 {
				i, open = len(open), append(open, msg)
			}
			open[i] = msg
		}
		msg := open[i]
		msg.held = msg.held || p.header != nil && !p.name.repeatable()
		msg.parts = append(msg.parts, p)
		msg.bytes += p.bytes
	}
	return messages, waiting
}

// admit makes a part ready for its next sending. false: it has failed, or waits for a later round.
func (m *multi) admit(p *part) bool {
	stale := m.stale && !p.leads
	if !p.name.maybeDone && m.holdBack(p, stale) {
		return false
	}
	m.demand.fill(p.op, p.route.id, stale)
	if p.header != nil {
		if err := p.name.take(p.route.session, m.c.haveSessions()); err != nil {
			p.err = fmt.Errorf("%s: %w", m.name, err)
			return false
		}
		p.header.Attempt++
		p.name.fill(p.header)
	}
	return true
}

// holdBack tells whether a part is one too many for its shard just now. It fails the part, unless that is to wait.
func (m *multi) holdBack(p *part, stale bool) bool {
	s, err := p.shard, p.shard.held
	if err == nil && !stale {
		if s.throttled {
			return true
		}
		if err = s.throttle.hold(); err != nil && m.patient(s) {
			s.throttled, s.way.last, s.pause = true, err, jitter(throttleSpread/4)
			return true
		}
	}
	if err != nil {
		p.err = &heldError{m.name, err}
	}
	return err != nil
}

// patient tells whether parts wait for an overloaded shard, where single calls would fail. A few callers with thousands of keys each fill its queue, and
// yet it does all of them in a small part of their time; while they wait they ask for no more. So they do, as long as it answers some and the client is not crowded,
// for as large a part of their time as a backlog may take.
func (m *multi) patient(s *multiShard) bool {
	now := time.Now()
	return s.throttle.moves(now) && m.c.underWay.Load() <= backlogFree && now.Sub(m.began) < m.given/backlogParts
}

func (m *multi) shard(sr *shardRoute) *multiShard {
	s := m.shards[sr.id]
	if s == nil {
		s = &multiShard{throttle: sr.throttles.of(&m.kind, m.given)}
		s.held = m.c.enter(sr, s.throttle, time.Now(), m.given)
		m.shards[sr.id] = s
	}
	return s
}

// node is the one to which the shard's parts go in this round.
func (s *multiShard) node(sr *shardRoute, stale bool) *node {
	chosen := &s.leader
	if stale {
		chosen = &s.any
	}
	if *chosen == nil {
		*chosen = s.way.next(sr, stale)
	}
	return *chosen
}

// settle looks at all answers of a round. Parts that may be sent again become pending again, and each of
// their shards draws its consequences once.
func (m *multi) settle(ctx context.Context, rt *routes, messages []*message) (again bool) {
	for _, msg := range messages {
		if m.tooLarge(msg) {
			again = true
			continue
		}
		for _, p := range msg.parts {
			f := m.failureOf(msg, p)
			stale, enough := m.stale && !p.leads, false
			if f == nil || m.write || msg.calls != nil || msg.failure != nil { // else a Batch's answer had no room for it, which it calls overload
				m.c.hedging.note(f)
				enough = !stale && p.shard.throttle.note(f)
			}
			if f == nil {
				m.answered(msg, p)
				continue
			}
			if m.write {
				p.name.judge(f)
			}
			if f.remedy == askLeader {
				k := kind{stale: stale, strict: m.strict}
				if p.leads = k.tooOld(f, p.shard.way.attempts, len(p.route.replicas)) || p.leads; p.leads {
					linearizable(p.op)
				}
			}
			if f.remedy == giveUp || enough && !p.name.maybeDone && !m.patient(p.shard) {
				p.err = fmt.Errorf("%s: %w", m.name, f.err)
				continue
			}
			again = true
			switch {
			case p.shard.drawn:
			case ctx.Err() != nil: // its end is the caller's, and says nothing of nodes
				p.shard.way.last = f.err
			default:
				p.shard.drawn = true
				p.shard.pause, _ = m.c.settle(ctx, &p.shard.way, rt, p.route, msg.node, f)
			}
		}
	}
	return again
}

// answered draws the consequences of a part that is done.
func (m *multi) answered(msg *message, p *part) {
	p.shard.answered = true
	if !m.stale || p.leads {
		p.route.learn(msg.node)
	}
	if m.write {
		m.c.near.wrote(p.route.id, p.op, p.result)
	}
}

// failureOf is why a part of a message failed, the part's own; nil: it has its result.
func (m *multi) failureOf(msg *message, p *part) *failure {
	if msg.failure != nil {
		f := *msg.failure
		return &f
	}
	f := p.failure
	if detail := p.result.GetError(); detail != nil {
		understood := understandDetail(detail, m.write)
		f = &understood
	} else if f == nil && m.demand != nil && m.stale && !p.leads {
		f = m.demand.judge(p.result, p.route.id)
	}
	if f != nil {
		p.result, p.failure = nil, nil
	}
	return f
}

// tooLarge says whether a message was refused for its size as a whole, and halves the next ones.
func (m *multi) tooLarge(msg *message) bool {
	if msg.failure == nil || len(msg.parts) == 1 || !errors.Is(msg.failure.err, ErrLimit) {
		return false
	}
	m.opsMax = min(m.opsMax, max(1, len(msg.parts)/2))
	return true
}
