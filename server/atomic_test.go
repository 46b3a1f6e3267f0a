package server

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

func setMessage(key, value string) *ostrakapb.Op {
	return &ostrakapb.Op{Op: &ostrakapb.Op_Set{Set: &ostrakapb.SetRequest{Key: []byte(key), Value: []byte(value)}}}
}

func getMessage(key string) *ostrakapb.Op {
	return &ostrakapb.Op{Op: &ostrakapb.Op_Get{Get: &ostrakapb.GetRequest{Key: []byte(key)}}}
}

func incrementMessage(key string) *ostrakapb.Op {
	return &ostrakapb.Op{Op: &ostrakapb.Op_Increment{Increment: &ostrakapb.IncrementRequest{Key: []byte(key), Delta: 1}}}
}

// TestAtomicAnswers compares whole answers: what other languages see.
func TestAtomicAnswers(t *testing.T) {
	f := serve(t, newFakeNode(t))
	exists := func(key string, yes bool) *ostrakapb.Comparison {
		return &ostrakapb.Comparison{Key: []byte(key), Expected: &ostrakapb.Comparison_Exists{Exists: yes}}
	}
	for i, step := range []struct {
		request *ostrakapb.AtomicRequest
		want    *ostrakapb.AtomicResponse
	}{
		{&ostrakapb.AtomicRequest{ThenOps: []*ostrakapb.Op{setMessage("{t}", "v"), incrementMessage("{t}n"), getMessage("{t}")}},
			&ostrakapb.AtomicResponse{Met: true, Done: true, Version: 1, Results: []*ostrakapb.OpResult{
				{Result: &ostrakapb.OpResult_Set{Set: &ostrakapb.SetResponse{Done: true, Version: 1}}},
				{Result: &ostrakapb.OpResult_Increment{Increment: &ostrakapb.IncrementResponse{Value: 1, Version: 1}}},
				{Result: &ostrakapb.OpResult_Get{Get: &ostrakapb.GetResponse{Found: true, Value: []byte("v"), Version: 1}}}}}},
		{&ostrakapb.AtomicRequest{Compare: []*ostrakapb.Comparison{exists("{t}", true), exists("{t}", false)}, ThenOps: []*ostrakapb.Op{incrementMessage("{t}n")}},
			&ostrakapb.AtomicResponse{Unmet: 1}},
		{&ostrakapb.AtomicRequest{Compare: []*ostrakapb.Comparison{exists("{t}", false)}, ElseOps: []*ostrakapb.Op{getMessage("{t}none")}},
			&ostrakapb.AtomicResponse{Done: true, Results: []*ostrakapb.OpResult{{Result: &ostrakapb.OpResult_Get{Get: &ostrakapb.GetResponse{}}}}}},
		{&ostrakapb.AtomicRequest{ThenOps: []*ostrakapb.Op{incrementMessage("{t}n"), incrementMessage("{t}")}},
			&ostrakapb.AtomicResponse{Met: true, Failed: 1, Results: []*ostrakapb.OpResult{{Result: &ostrakapb.OpResult_Error{Error: &ostrakapb.ErrorDetail{
				Reason: ostrakapb.Reason_REASON_NOT_INTEGER, Outcome: notDone, Message: exec.ErrNotInteger.Error()}}}}}},
	} {
		got, err := f.kv.Atomic(t.Context(), step.request)
		if err != nil || !proto.Equal(got, step.want) {
			t.Errorf("step %d:\n got %v, %v\nwant %v", i, got, err, step.want)
		}
	}
}

func TestAtomicRefuses(t *testing.T) {
	f := serve(t, newFakeNode(t))
	then := func(ops ...*ostrakapb.Op) *ostrakapb.AtomicRequest { return &ostrakapb.AtomicRequest{ThenOps: ops} }
	nested := &ostrakapb.Op{Op: &ostrakapb.Op_Atomic{Atomic: then(getMessage("k"))}}
	long := "{t}" + strings.Repeat("x", 20_000)
	for name, test := range map[string]struct {
		request *ostrakapb.AtomicRequest
		reason  ostrakapb.Reason
		says    string // in the message
	}{
		"nothing":         {then(), ostrakapb.Reason_REASON_INVALID, "no operations"},
		"an empty op":     {then(getMessage("k"), new(ostrakapb.Op)), ostrakapb.Reason_REASON_INVALID, "then_ops[1]"},
		"another batch":   {then(nested), ostrakapb.Reason_REASON_INVALID, "then_ops[0]: an atomic batch"},
		"no expectation":  {&ostrakapb.AtomicRequest{Compare: []*ostrakapb.Comparison{{Key: []byte("k")}}, ThenOps: then(getMessage("k")).ThenOps}, ostrakapb.Reason_REASON_INVALID, "compare[0]: is missing"},
		"an empty key":    {then(getMessage("")), ostrakapb.Reason_REASON_INVALID, "then_ops[0]"},
		"a long key":      {then(getMessage(strings.Repeat("k", 33<<10))), ostrakapb.Reason_REASON_LIMIT, "key_bytes_max"},
		"two slots":       {then(setMessage(long, "v"), getMessage("{u}")), ostrakapb.Reason_REASON_CROSS_SLOT, "{u}"},
		"many operations": {then(make([]*ostrakapb.Op, 1025)...), ostrakapb.Reason_REASON_LIMIT, "batch_ops_max is 1024, got 1025"},
	} {
		_, err := f.kv.Atomic(t.Context(), test.request)
		d := wantReason(t, err, test.reason)
		if !strings.Contains(d.GetMessage(), test.says) || d.GetOutcome() != notDone {
			t.Errorf("%s: %v", name, d)
		}
		if test.reason == ostrakapb.Reason_REASON_CROSS_SLOT && (len(d.GetKeys()) != 2 || !bytes.Equal(d.GetKeys()[0], []byte(long[:detailKeyBytesMax])) || string(d.GetKeys()[1]) != "{u}") {
			t.Errorf("%s: keys %.40q", name, d.GetKeys())
		}
	}
	resp, err := f.kv.Batch(t.Context(), &ostrakapb.BatchRequest{Ops: []*ostrakapb.Op{nested}})
	if err != nil || resp.GetResults()[0].GetError().GetReason() != ostrakapb.Reason_REASON_INVALID {
		t.Errorf("in a batch of independent operations: %v, %v", resp, err)
	}
}

// A few bytes may ask for gigabytes to be written anew, all at once.
func TestAtomicAppendsToSoMuch(t *testing.T) {
	f := serve(t, newFakeNode(t))
	r := f.replicas.Of(f.node.m, "{t}")
	value := make([]byte, 8<<20)
	var ops []*ostrakapb.Op
	for i := range 9 {
		key := fmt.Append(nil, "{t}", i)
		r.Store.Apply(uint16(shard.SlotOf(key)), &store.Op{Kind: store.OpSet, Key: key, Value: value})
		ops = append(ops, &ostrakapb.Op{Op: &ostrakapb.Op_Append{Append: &ostrakapb.AppendRequest{Key: key}}}) // nothing, or the value would be too large
	}
	_, err := f.kv.Atomic(t.Context(), &ostrakapb.AtomicRequest{ThenOps: ops[:5], ElseOps: ops[4:]})
	if d := wantReason(t, err, ostrakapb.Reason_REASON_LIMIT); d.GetLimit() != exec.LimitAppended || d.GetLimitMax() != 64<<20 || d.GetLimitGot() != 72<<20 || d.GetOutcome() != notDone {
		t.Errorf("%v", d)
	}
	p := openPipeline(t, f)
	p.send(1, nil, &ostrakapb.Op{Op: &ostrakapb.Op_Atomic{Atomic: &ostrakapb.AtomicRequest{ThenOps: ops}}})
	if d := p.answers(1)[1].GetError(); d.GetLimit() != exec.LimitAppended {
		t.Errorf("over a stream: %v", d)
	}
	ops = append(ops[:8], ops[:8]...) // each counts once
	if got, err := f.kv.Atomic(t.Context(), &ostrakapb.AtomicRequest{ThenOps: ops}); err != nil || !got.GetDone() {
		t.Errorf("as much as is allowed: %v, %v", got.GetDone(), err)
	}
}

// A node that does not know yet that the level was raised asks for patience; nothing that older builds can't read gets into the log.
func TestAtomicNeedsItsLevel(t *testing.T) {
	node := newFakeNode(t)
	node.level = 2
	f := serve(t, node)
	_, err := f.kv.Atomic(t.Context(), &ostrakapb.AtomicRequest{ThenOps: []*ostrakapb.Op{getMessage("k")}})
	if d := wantReason(t, err, ostrakapb.Reason_REASON_NO_LEADER); d.GetRetryAfterMs() == 0 {
		t.Errorf("%v", d)
	}
	for id, r := range f.replicas {
		if len(r.Ops) > 0 {
			t.Errorf("shard %d was asked", id)
		}
	}
}
