package shardstate

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// FuzzSteps applies any steps to a shard that owns a few slots. It must not panic, and after each step
// its snapshot must restore the same state.
func FuzzSteps(f *testing.F) {
	script := func(steps ...Step) (data []byte) {
		for _, step := range steps {
			step.Move = 5
			data = codec.AppendBytes(data, step.Encode())
		}
		return data
	}
	slot := uint16(shard.SlotOf([]byte("b")))
	in, out := []shard.Range{{From: slot, To: slot + 2}}, []shard.Range{{From: 16380, To: 16382}}
	item := AppendItem(nil, &store.Item{Key: []byte("b"), Value: []byte("v"), Version: 9, ExpiresAt: 5000})
	deleted := AppendItem(nil, &store.Item{Key: []byte("b")})
	open, chunk := Step{Kind: StepOpen, Peer: 2, Ranges: in}, Step{Kind: StepChunk, Items: item}
	begin, fence, drop := Step{Kind: StepBegin, Peer: 2, Ranges: out}, Step{Kind: StepFence}, Step{Kind: StepDrop}
	f.Add(script(open, chunk, Step{Kind: StepReady, Number: 1, Items: deleted}, Step{Kind: StepActivate, Version: 20}))
	f.Add(script(open, chunk, Step{Kind: StepReady, Number: 1}, drop, drop))
	f.Add(script(open, Step{Kind: StepChunk, Items: item[:len(item)-1]}, drop))
	f.Add(script(Step{Kind: StepOpen, Ranges: out}, drop))
	f.Add(script(begin, fence, Step{Kind: StepRelease}, Step{Kind: StepAbort}, drop, drop))
	f.Add(script(begin, fence, Step{Kind: StepAbort}, Step{Kind: StepRelease}))
	f.Fuzz(func(t *testing.T, data []byte) {
		h := &machineHarness{t: t, m: New(1, 0)}
		h.apply(&Entry{Kind: KindOwn, Time: 1000, Ranges: []shard.Range{{From: 16376, To: shard.SlotCount}}})
		for r := (codec.Reader{Data: data}); r.Left() > 0 && r.Err == nil; {
			step, err := DecodeStep(r.Bytes())
			if err != nil {
				return
			}
			h.apply(&Entry{Kind: KindMove, Time: 1000, Step: step})
			var written bytes.Buffer
			frozen, restored := h.m.Freeze(h.index), New(1, 0)
			if err := frozen.Persist(&written); err != nil {
				t.Fatal(err)
			}
			frozen.Release()
			if _, err := restored.Load(&written); err != nil {
				t.Fatal(err)
			}
			a, b := h.m.Store(), restored.Store()
			if !reflect.DeepEqual(h.m.Move(), restored.Move()) || *h.m.Layout() != *restored.Layout() || a.Stats() != b.Stats() ||
				!slices.Equal(a.OwnedSlots(), b.OwnedSlots()) || !slices.Equal(a.HiddenSlots(), b.HiddenSlots()) {
				t.Fatalf("after %+v the snapshot restores %+v, not %+v", step, restored.Move(), h.m.Move())
			}
		}
	})
}

func FuzzDecodeMarker(f *testing.F) {
	f.Add(Marker{Arrived: true, Peer: 2, PeerVersion: 7, Ranges: []shard.Range{{From: 1, To: 3}}}.Encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := DecodeMarker(data)
		if err != nil {
			return
		}
		if again, err := DecodeMarker(m.Encode()); err != nil || !reflect.DeepEqual(m, again) {
			t.Fatalf("%+v became %+v: %v", m, again, err)
		}
	})
}
