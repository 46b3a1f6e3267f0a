package exec_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/exec/exectest"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// receiver is the least that a front end needs: it answers each request into a channel.
type receiver chan string

func (r receiver) WritesDone(_ shard.ID, writes []*raftfsm.Write, _ bool) {
	for _, w := range writes {
		r <- fmt.Sprint(w.Number, " ", w.Result.Number, " ", w.Err)
		exec.ReleaseWrite(w)
	}
}

func (r receiver) ServeReads(g *exec.ReadGroup) {
	go func() {
		view, err := g.Open(context.Background())
		for i := range g.Reads {
			var result exec.ReadResult
			if err == nil {
				err = view.Read(&g.Reads[i], nil, &result)
			}
			r <- fmt.Sprint(g.Reads[i].Number, " ", string(result.Value), " ", err)
		}
	}()
}

func write(number uint64, op store.Op) *raftfsm.Write {
	w := exec.NewWrite()
	w.Number, w.Op = number, op
	return w
}

func begin(t *testing.T, cfg exec.Config) (*exec.Call, *exec.Dispatcher, receiver) {
	t.Helper()
	e, answers := exec.New(cfg), make(receiver, 100)
	call, err := e.Begin(t.Context(), exec.Caller{})
	d := e.NewDispatcher(exec.Caller{}, answers)
	if err := errors.Join(err, d.Begin(t.Context(), time.Now())); err != nil {
		t.Fatal(err)
	}
	return &call, d, answers
}

func TestDispatcherBatchesByShard(t *testing.T) {
	node := exectest.NewNode(t)
	call, d, answers := begin(t, node.Config())
	text := []byte("{t}text")
	if _, err := call.Write(t.Context(), exec.Route{}, write(0, store.Op{Kind: store.OpSet, Key: text, Value: []byte("v")}), false); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(
		d.AddWrite(exec.Route{}, write(1, store.Op{Kind: store.OpIncrement, Key: []byte("{t}n"), Delta: 7}), false),
		d.AddRead(exec.Route{}, exec.Read{Number: 2, Key: text}, raftfsm.Demand{}, 3),
		d.AddWrite(exec.Route{}, write(3, store.Op{Kind: store.OpIncrement, Key: text}), false),
		d.AddRead(exec.Route{}, exec.Read{Number: 4, Key: []byte("{t}none")}, raftfsm.Demand{}, 1),
	); err != nil {
		t.Fatal(err)
	}
	d.Flush()
	got := []string{<-answers, <-answers, <-answers, <-answers}
	slices.Sort(got)
	refusal := reqerr.AtShard(node.Routes.ShardOf(shard.SlotOf(text)), exec.ErrNotInteger)
	if want := []string{"1 7 <nil>", "2 v <nil>", "3 0 " + refusal.Error(), "4  <nil>"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if r := node.Replicas.Of(node.Routes, "{t}"); r.Submits != 1 || r.Reads != 1 {
		t.Errorf("%d submissions and %d opens, want one of each", r.Submits, r.Reads)
	}
}

func TestUnknownKindsAreRefused(t *testing.T) {
	call, d, _ := begin(t, exectest.NewNode(t).Config())
	k := []byte("k")
	for _, op := range []store.Op{{Key: k}, {Kind: 200, Key: k}, {Kind: store.OpGet, Key: k}, {Kind: store.OpBatch, Key: k},
		{Kind: store.OpBatch, Batch: &store.Batch{Then: []store.Op{{Kind: 200, Key: k}}}}} {
		_, err := call.Write(t.Context(), exec.Route{}, write(0, op), false)
		if !errors.Is(err, store.ErrOpUnknown) || !errors.Is(d.AddWrite(exec.Route{}, write(0, op), false), store.ErrOpUnknown) {
			t.Errorf("%v: %v", op.Kind, err)
		}
	}
	if _, err := call.Read(t.Context(), exec.Route{}, exec.Read{Kind: exec.ReadKinds, Key: k}, raftfsm.Demand{}); !errors.Is(err, reqerr.ErrUnsupported) {
		t.Errorf("read: %v", err)
	}
}

func TestCompareAndSetMustFitALogEntry(t *testing.T) {
	cfg := exectest.NewNode(t).Config()
	cfg.Limits.Sizes = store.MaxLimits()
	call, _, _ := begin(t, cfg)
	op := store.Op{Kind: store.OpCompareAndSet, Key: []byte("k"), Old: make([]byte, exec.EntryValuesMax), Value: []byte("v")}
	if _, err := call.Write(t.Context(), exec.Route{}, write(0, op), false); !errors.Is(err, reqerr.ErrLimit) {
		t.Errorf("got %v", err)
	}
}

// recorder is an Authorizer that allows everything and records what it was asked.
type recorder []string

func (r *recorder) Authorize(_ exec.Caller, a exec.Access) error {
	what := [...]string{exec.ScopeKey: "read ", exec.ScopeRange: "range ", exec.ScopeShard: "shard"}[a.Scope]
	if a.Write {
		what = "write "
	}
	*r = append(*r, what+string(a.Key)+string(a.End))
	return nil
}

func (*recorder) Prefixes(exec.Caller) (read, write []string, err error) { return nil, nil, nil }

func TestAuthorizerSeesEveryKeyOfARequest(t *testing.T) {
	var asked recorder
	cfg := exectest.NewNode(t).Config()
	cfg.Authorizer = &asked
	call, d, _ := begin(t, cfg)
	ctx, a, b, c := t.Context(), []byte("{t}a"), []byte("{t}b"), []byte("{t}c")
	want := func(accesses ...string) {
		t.Helper()
		if !slices.Equal(asked, accesses) {
			t.Errorf("asked about %q, want %q", asked, accesses)
		}
		asked = nil
	}
	call.Write(ctx, exec.Route{}, write(0, store.Op{Kind: store.OpDelete, Key: a, ReturnPrevious: true}), false)
	want("read {t}a", "write {t}a")
	d.AddWrite(exec.Route{}, write(0, store.Op{Kind: store.OpAttach, Key: a, Lease: b}), false)
	want("write {t}a", "write {t}b")
	d.AddWrite(exec.Route{}, write(0, store.Op{Kind: store.OpBatch, Batch: &store.Batch{If: []store.Comparison{{Key: a}},
		Then: []store.Op{{Kind: store.OpGet, Key: b}}, Else: []store.Op{{Kind: store.OpTouch, Key: c}}}}), false)
	want("read {t}a", "read {t}b", "write {t}c")
	call.Read(ctx, exec.Route{}, exec.Read{Key: a}, raftfsm.Demand{})
	d.AddRead(exec.Route{}, exec.Read{Key: b}, raftfsm.Demand{}, 1)
	want("read {t}a", "read {t}b")
	call.Scan(ctx, exec.Scan{Shard: 1, Start: a, End: b}, 0, func(exec.Item) {})
	want("range {t}a{t}b")
	call.Position(ctx, exec.Route{Shard: 1}, [][]byte{a})
	want("read {t}a", "shard")
	stream, err := call.OpenWatch(1, "")
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	stream.Create(ctx, watch.Spec{Start: b, End: c})
	want("shard", "range {t}b{t}c")
}
