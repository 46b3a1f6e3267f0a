package shardstate

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// runHarness applies Redis programs to a machine.
type runHarness struct{ machineHarness }

func newRunHarness(t *testing.T, id shard.ID, ranges ...shard.Range) *runHarness {
	h := &runHarness{machineHarness{t: t, m: New(id, 0)}}
	if len(ranges) > 0 {
		h.apply(&Entry{Kind: KindOwn, Time: 1000, Ranges: ranges})
	}
	return h
}

var allSlots = shard.Range{To: shard.SlotCount}

// do runs one command, as a request of a session unless that is 0.
func (h *runHarness) do(request uint64, command ...string) (resp.Value, error) {
	args := make([][]byte, len(command))
	for i := range command {
		args[i] = []byte(command[i])
	}
	p := redis.Program{Commands: resp.AppendCommand(nil, args...)}
	op := SessionOp{Op: store.Op{Kind: store.OpRun, Key: args[1], Value: p.Append(nil)}}
	if request > 0 {
		op.Session = Session{ClientID: [16]byte{1}, Born: 1000, Request: request, Attempt: 1}
	}
	data, _ := new(Encoder).Encode(&Entry{Kind: KindOps, Time: 1000, Ops: []SessionOp{op}})
	h.index++
	response, err := h.m.Apply(h.index, data)
	if err != nil {
		h.t.Fatal(err)
	}
	results := response.(Results)
	if err := results.Err(0, 1); err != nil {
		return resp.Value{}, err
	}
	v, _, err := resp.Parse(results.All[0].Previous)
	return v, err
}

// restart replaces the machine with one that is loaded from its snapshot.
func (h *runHarness) restart() {
	var written bytes.Buffer
	frozen, restored := h.m.Freeze(h.index), New(h.m.shard, 0)
	defer frozen.Release()
	if err := frozen.Persist(&written); err != nil {
		h.t.Fatal(err)
	}
	if _, err := restored.Load(&written); err != nil || restored.Store().Stats() != h.m.Store().Stats() {
		h.t.Fatalf("%+v became %+v: %v", h.m.Store().Stats(), restored.Store().Stats(), err)
	}
	h.m = restored
}

func (h *runHarness) step(step Step) {
	step.Move = 5
	if got := h.apply(&Entry{Kind: KindMove, Time: 1000, Step: &step}); !strings.Contains(got, "<nil>") {
		h.t.Fatalf("step %d: %s", step.Kind, got)
	}
}

func TestALargePoppedElementSurvivesAFailover(t *testing.T) {
	h, job := newRunHarness(t, 1, allSlots), strings.Repeat("j", 20<<20)
	h.do(1, "rpush", "queue", job, "second")
	for range 2 {
		if v, err := h.do(2, "lpop", "queue"); err != nil || string(v.Bytes) != job {
			t.Fatalf("popped %d bytes: %v", len(v.Bytes), err)
		}
		h.restart()
	}
	if v, _ := h.do(0, "llen", "queue"); v.Int != 1 {
		t.Errorf("%v elements are left", v)
	}
}

func TestACollectionMovesAndIsDroppedInSlices(t *testing.T) {
	slot := uint16(shard.SlotOf([]byte("big")))
	moved := []shard.Range{{From: slot, To: slot + 1}}
	source, target := newRunHarness(t, 1, allSlots), newRunHarness(t, 2)
	add := []string{"zadd", "big"}
	for i := range 5000 {
		add = append(add, fmt.Sprint(i), fmt.Sprint("member ", i))
	}
	source.do(0, add...)
	source.step(Step{Kind: StepBegin, Peer: 2, Ranges: moved})
	source.step(Step{Kind: StepFence})
	if _, err := source.do(0, "del", "other", "big"); !errors.Is(err, ErrSlotFenced) {
		t.Errorf("a command whose second key is fenced: %v", err)
	}
	var items []byte
	export := source.m.Store().Export([]uint16{slot})
	export.Next(1<<30, func(_ uint16, item store.Item) { items = AppendItem(items, &item) })
	export.Close()
	target.step(Step{Kind: StepOpen, Peer: 1, Ranges: moved, Time: 1000})
	target.step(Step{Kind: StepReady, Items: items, Checksum: source.m.Move().Checksum, Time: 1000})
	source.step(Step{Kind: StepRelease})
	target.step(Step{Kind: StepActivate})
	if v, _ := target.do(0, "zrank", "big", "member 4321"); v.Int != 4321 {
		t.Errorf("the rank at the target is %v", v)
	}
	if v, _ := source.do(0, "del", "other", "big"); !strings.HasPrefix(string(v.Bytes), "CROSSSLOT") {
		t.Errorf("a command whose second key has left: %v", v)
	}
	for s := source; len(s.m.Store().HiddenSlots()) > 0; s.restart() {
		before := s.m.Store().Stats().Keys
		s.step(Step{Kind: StepDrop, Number: 100})
		if freed := before - s.m.Store().Stats().Keys; freed > 100 || slices.Contains(s.m.Holdings().Hidden, slot) {
			t.Fatalf("one step freed %d items, and a recovery would take %v as complete", freed, s.m.Holdings().Hidden)
		}
	}
}

func TestTheRepliesOfAnEntryAreBounded(t *testing.T) {
	h := newRunHarness(t, 1, allSlots)
	h.do(0, "set", "big", strings.Repeat("v", 8<<20))
	p := redis.Program{Commands: resp.AppendCommand(nil, []byte("getex"), []byte("big"))}
	op := SessionOp{Op: store.Op{Kind: store.OpRun, Key: []byte("big"), Value: p.Append(nil)}}
	data, _ := new(Encoder).Encode(&Entry{Kind: KindOps, Time: 1000, Ops: slices.Repeat([]SessionOp{op}, 100)})
	response, _ := h.m.Apply(h.index+1, data)
	results, replied := response.(Results), 0
	for _, r := range results.All {
		replied += len(r.Previous)
	}
	if replied == 0 || replied > 137<<20 || !errors.Is(results.Err(99, 1), ErrEntryBusy) {
		t.Errorf("%d bytes of replies; the last program got %v", replied, results.Err(99, 1))
	}
	if v, err := h.do(0, "strlen", "big"); v.Int != 8<<20 {
		t.Errorf("the next entry got %v, %v", v, err)
	}
}
