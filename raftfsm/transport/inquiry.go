package transport

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A follower may ask its leader how far it has applied, so that it can show how new its own state is. The question is a ReadConfirm of
// one group that names the replica which asks. The leader has to ask a majority before it answers, so each has a goroutine there.

// inquiriesMax bounds the questions of followers that are under way here. A follower has one at a time; those over it are refused.
const inquiriesMax = 1024

// OnInquiry sets who answers followers that ask how far their leader has applied: an index that covers all writes which were
// acknowledged before the call. It may take until ctx ends.
func (t *Transport) OnInquiry(answer func(ctx context.Context, item ConfirmItem) (applied uint64, err error)) {
	t.inquiry.Store(&answer)
}

// LeaderApplied asks the leader of a term how far it had applied at a moment after the call, by when all writes that were
// acknowledged before the call are included.
func (f *Facade) LeaderApplied(ctx context.Context, leader raft.ServerAddress, term uint64) (uint64, error) {
	to, err := f.target(leader)
	if err != nil {
		return 0, err
	}
	until := limit{ctx: ctx}
	d, err := to.peer.link.acquire(until, false)
	if err != nil {
		return 0, err
	}
	item := ConfirmItem{Group: f.group, Replica: to.replica, Term: term}
	request := &ostrakapb.Envelope{Group: uint32(f.group), FromReplica: uint64(f.replica), ToReplica: uint64(to.replica),
		Body: &ostrakapb.Envelope_Confirm{Confirm: encodeConfirm([]ConfirmItem{item})}}
	w := f.t.calls.get(0) // ctx has the deadline
	defer f.t.calls.put(w)
	if err := d.submit(request, w); err != nil {
		return 0, err
	}
	answer, err := d.wait(until, request, w)
	if err != nil {
		return 0, err
	}
	applied := answer.GetConfirmReply().GetApplied()
	if applied == 0 { // as of a build that takes it for a question of a leader
		return 0, fmt.Errorf("transport: node %s did not report its applied index", to.peer.node)
	}
	return applied, nil
}

// LearnCommitted tells raft that a term's leader has committed so much, which a heartbeat would do up to a third of an election timeout
// later. What this replica's log does not hold yet it can't learn, and raft is told nothing then: it takes whatever it is told for a sign that
// the leader lives.
func (f *Facade) LearnCommitted(leader raft.ServerAddress, term, index uint64) error {
	node, from, err := ParseAddress(leader)
	if err != nil || f.commitIndex() >= index || f.gate.Stalled() {
		return err
	}
	known := f.agreed.lower(from, term, index)
	if known <= f.commitIndex() {
		return nil
	}
	s := f.senders.of(node, from)
	request := &raft.AppendEntriesRequest{Term: term, LeaderCommitIndex: known,
		RPCHeader: raft.RPCHeader{ID: s.id, Addr: s.address, ProtocolVersion: raft.ProtocolVersionMax}}
	return f.tellRaft(request)
}

// tellRaft hands raft a request whose answer nobody waits for.
func (f *Facade) tellRaft(request any) error {
	f.inbox.Lock()
	defer f.inbox.Unlock()
	if err := f.roomLocked(); err != nil {
		return err
	}
	if _, stands := request.(*raft.TimeoutNowRequest); stands && f.promiseLeftLocked(0) > 0 {
		return ErrPromised
	}
	f.consumer <- raft.RPC{Command: request, RespChan: make(chan raft.RPCResponse, 1)}
	return nil
}

// answerInquiry answers a follower's question, later.
func (p *pipe) answerInquiry(request *ostrakapb.Envelope) error {
	answer, items := p.t.inquiry.Load(), decodeConfirm(request.GetConfirm())
	if answer == nil || len(items) != 1 {
		return fmt.Errorf("%w: read index request for %d groups", ErrMalformed, len(items))
	}
	if p.t.inquiries.Add(1) > inquiriesMax {
		p.t.inquiries.Add(-1)
		return ErrQueueFull
	}
	if !p.t.start(func() {
		defer p.t.inquiries.Add(-1)
		ctx, cancel := context.WithTimeout(p.t.ctx, p.t.cfg.VoteTimeout)
		defer cancel()
		applied, err := (*answer)(ctx, items[0])
		if err != nil {
			p.answer(refusal(request, err), false)
			return
		}
		reply := answerTo(request)
		reply.Body = &ostrakapb.Envelope_ConfirmReply{ConfirmReply: &ostrakapb.ReadConfirmReply{SameTerm: []bool{true}, Applied: applied}}
		p.answer(reply, false)
	}) {
		p.t.inquiries.Add(-1)
		return ErrClosed
	}
	return nil
}
