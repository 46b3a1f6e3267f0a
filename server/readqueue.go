package server

import (
	"context"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// Reads of a stream take turns to make their answers, in the order in which their shards' memory was ready to be read. There are turns while little
// waits to be sent: what waits as an answer can't be dropped when its caller has given up, and a read can. So it is here that reads pile up
// when more are asked for than can be answered, where they take no memory, and are refused while their callers have time left (raftfsm.QueueDelay).
//
//	reader ─► enter ─┬──────► answer ──► outbox ──► sender
//	                 │          ▲                     │
//	                 └─ waiting ┴─ helper ◄── room ───┘
//
// What waits needs no goroutine. Whoever has had a turn helps the next ones; a helper is started where there is room and nobody else.
//
// Once reads wait, answers that wait to be sent and those being made are a message's each: as much as keeps the sender busy, since all beyond it is
// only delay. Where none wait, answers are small or few, and up to makersMax are made at once. Each turn may bring one value that is larger than a message.
const makersMax = 4

// readQueue is guarded by pipeline.mu.
type readQueue struct {
	first, last *openReads
	// making counts the turns that are being used.
	making int
	// helped: a helper was started and has not looked yet.
	helped bool
}

// openReads are a group's reads whose shard's memory is open.
type openReads struct {
	group *readGroup
	from  shardReader
	// done ends the context of from.
	done context.CancelFunc
	// answered of the group's reads are.
	answered int
	queued   time.Time
	behind   *openReads
}

// push puts reads at the end, or back to the front, where they were.
func (q *readQueue) push(waits openReads, front bool) {
	r := &waits
	switch {
	case q.first == nil:
		q.first, q.last = r, r
	case front:
		r.behind, q.first = q.first, r
	default:
		q.last.behind, q.last = r, r
	}
}

func (q *readQueue) pop() *openReads {
	r := q.first
	q.first, r.behind = r.behind, nil
	return r
}

// answerAtOnce answers a read that might have to wait and seldom does, as one by lease, if it is the stream's only call and does not. So a lone caller is spared a reader
// and a timer. false: nothing was done. It needs no turn, since there is nobody to take turns with.
func (p *pipeline) answerAtOnce(group *readGroup) bool {
	d := group.demand
	if d.Level == raftfsm.Linearizable || !p.hasOneCall() {
		return false
	}
	d.AtOnce = true
	from, err := openReader(p.ctx, group.shard, group.replica, d)
	if err != nil {
		return false
	}
	read, out := &group.reads[0], p.newAnswers()
	if _, err := out.read(&from, read, group.received, nil); err != nil {
		ostrakapb.FreePipelineBuffer(out.buf)
		return false
	}
	out.room = readRoom(read.key)
	p.kv.reads.Count(0, 1, 0)
	p.put(out)
	return true
}

func (p *pipeline) hasOneCall() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.open == 1
}

// answerReads answers a group, as far as there is room. It does not wait for that. more: others may have a turn now.
func (p *pipeline) answerReads(group *readGroup) (more bool) {
	ctx, done := p.ctx, func() {}
	if group.demand.Waits() { // a timer takes longer than the read, and may wake a thread
		ctx, done = context.WithDeadline(ctx, group.latest())
	}
	from, err := openReader(ctx, group.shard, group.replica, group.demand)
	if err != nil {
		done()
		out := p.newAnswers()
		for _, r := range group.reads {
			out.refuse(r.number, p.kv.durations.ofRead(&r), group.received, err)
			out.room += readRoom(r.key)
		}
		p.put(out)
		return false
	}
	r := openReads{group: group, from: from, done: done}
	if limit, ok := p.enter(&r); ok {
		return p.answer(&r, limit, true)
	}
	return true
}

// enter has reads wait for their turn; ok: they have it.
func (p *pipeline) enter(r *openReads) (limit raftfsm.DelayLimit, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.queued = time.Now() // the wait for other nodes does not count: it is as long as it is, however much is asked
	if p.reads.first != nil || p.reads.making == makersMax || p.answers.bytes > answerMessageBytes || p.failed {
		r.group.keepKeys()
		p.reads.push(*r, false)
		return limit, false
	}
	p.reads.making++
	return p.delay.Look(r.queued, r.queued), true
}

// keepKeys copies the keys of reads that are going to wait. They are parts of the message that they came with, which may be any times larger, and would stay
// with them.
func (g *readGroup) keepKeys() {
	size := 0
	for i := range g.reads {
		size += len(g.reads[i].key)
	}
	keys := make([]byte, 0, size)
	for i := range g.reads {
		from := len(keys)
		keys = append(keys, g.reads[i].key...)
		g.reads[i].key = keys[from:]
	}
}

// nextReads returns the reads that have waited longest, if it is their turn, or, without one, if they have waited for too long; nil: neither.
func (p *pipeline) nextReads() (r *openReads, limit raftfsm.DelayLimit, turn bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads.helped = false
	if p.reads.first == nil || p.failed {
		return nil, limit, false
	}
	r, turn = p.reads.first, p.roomLocked()
	limit = p.delay.Look(time.Now(), r.queued)
	if !turn && limit.Refuse(r.queued, r.group.reads[r.answered].deadline) == nil {
		return nil, limit, false
	}
	p.reads.pop()
	if turn {
		p.reads.making++
	}
	return r, limit, turn
}

// roomLocked tells whether there may be another turn for reads that wait.
func (p *pipeline) roomLocked() bool {
	return p.answers.bytes+p.reads.making*answerMessageBytes <= answerMessageBytes && !p.failed
}

// help answers reads that wait, while there is room.
func (p *pipeline) help() {
	for more := true; more; {
		r, limit, turn := p.nextReads()
		more = r != nil && p.answer(r, limit, turn)
	}
}

// helpLocked starts a helper where there is something for one.
func (p *pipeline) helpLocked() {
	if p.reads.first != nil && !p.reads.helped && p.roomLocked() {
		p.reads.helped = true
		p.running.Go(p.help)
	}
}

// leave gives a turn back before its answers are put.
func (p *pipeline) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reads.making--
	p.helpLocked()
}

// answer uses a turn for a message of answers. The group's other reads are the next to have one. more: some wait.
func (p *pipeline) answer(r *openReads, limit raftfsm.DelayLimit, turn bool) (more bool) {
	out := p.newAnswers()
	taken, refused := 0, 0
	var value []byte
	if turn {
		r.from.from.OnWait(func() { // for an expiry to be logged, which may take long
			if turn {
				turn = false
				p.leave()
			}
		})
	}
	for ; r.answered < len(r.group.reads) && len(*out.buf) < answerMessageBytes; r.answered++ {
		read := &r.group.reads[r.answered]
		if late := limit.Refuse(r.queued, read.deadline); late != nil {
			out.refuse(read.number, p.kv.durations.ofRead(read), r.group.received, reqerr.AtShard(r.group.shard, late))
			refused++
		} else if turn {
			r.from.warm(r.group, r.answered)
			var err error
			if value, err = out.read(&r.from, read, r.group.received, value[:0]); err != nil {
				out.refuse(read.number, p.kv.durations.ofRead(read), r.group.received, err)
			}
			taken++
		} else {
			break
		}
		out.room += readRoom(read.key)
	}
	p.kv.reads.Count(time.Duration(taken)*limit.Waited(), taken, refused)
	out.tally.Flush()
	over := r.answered == len(r.group.reads)
	if over {
		r.done()
	}
	p.mu.Lock()
	if turn {
		p.reads.making--
	}
	if !over {
		p.reads.push(*r, true)
	}
	p.putLocked(out)
	more = p.reads.first != nil
	p.mu.Unlock()
	p.signal()
	return more
}
