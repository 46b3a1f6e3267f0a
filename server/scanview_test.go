package server

import (
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/store"
)

// viewer reads a ScanView of shard 1.
type viewer struct {
	t      *testing.T
	stream grpc.BidiStreamingClient[ostrakapb.ScanRequest, ostrakapb.ScanResponse]
}

func view(t *testing.T, f *fakeServer) viewer {
	t.Helper()
	stream, err := f.kv.ScanView(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return viewer{t, stream}
}

// page asks for the next page, and returns its keys.
func (v viewer) page(r *ostrakapb.ScanRequest) (keys []string, more bool, err error) {
	v.t.Helper()
	r.Shard = 1
	if err := v.stream.Send(r); err != nil && !errors.Is(err, io.EOF) { // that says: ask Recv
		v.t.Fatal(err)
	}
	answer, err := v.stream.Recv()
	for _, item := range answer.GetItems() {
		if string(item.GetValue()) == "later" {
			v.t.Errorf("%s shows a later moment", item.GetKey())
		}
		keys = append(keys, string(item.GetKey()))
	}
	return keys, answer.GetMore(), err
}

// TestScanViewShowsOneMoment: between any two pages, everything is overwritten, and half of it deleted.
func TestScanViewShowsOneMoment(t *testing.T) {
	f := serve(t, newFakeNode(t))
	keys := fillShard(t, f, 40, 50)
	v := view(t, f)
	var got []string
	for more := true; more; {
		page, left, err := v.page(&ostrakapb.ScanRequest{Start: []byte(keys[3]), Limit: 7})
		if err != nil {
			t.Fatal(err)
		}
		got, more = append(got, page...), left
		for i, key := range keys {
			if _, err := f.kv.Set(t.Context(), &ostrakapb.SetRequest{Key: []byte(key), Value: []byte("later")}); err != nil {
				t.Fatal(err)
			}
			if i%2 == 0 {
				if _, err := f.kv.Delete(t.Context(), &ostrakapb.DeleteRequest{Key: []byte(key)}); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	if !slices.Equal(got, keys[3:]) {
		t.Errorf("%d keys, want %d: %v", len(got), len(keys)-3, got)
	}
	if _, _, err := v.page(new(ostrakapb.ScanRequest)); !errors.Is(err, io.EOF) {
		t.Errorf("behind the last page: %v", err)
	}
}

// TestScanViewEnds: each end says why, and leaves nothing that writers would have to care for.
func TestScanViewEnds(t *testing.T) {
	f := serve(t, newFakeNode(t))
	fillShard(t, f, 10, 1)
	held := f.replicas[1].Store
	one := func() *ostrakapb.ScanRequest { return &ostrakapb.ScanRequest{Limit: 1} }

	_, _, err := view(t, f).page(&ostrakapb.ScanRequest{Cursor: []byte("\x01k")})
	if d := wantReason(t, err, ostrakapb.Reason_REASON_INVALID); d.GetField() != "cursor" {
		t.Errorf("field %q", d.GetField())
	}

	v := view(t, f)
	if _, more, err := v.page(one()); !more || err != nil {
		t.Fatalf("more %v, %v", more, err)
	}
	held.BreakRanges()
	_, _, err = v.page(one())
	wantReason(t, err, ostrakapb.Reason_REASON_VIEW_LOST)

	var all []viewer
	for range store.RangeViewsMax {
		v := view(t, f)
		if _, _, err := v.page(one()); err != nil {
			t.Fatal(err)
		}
		all = append(all, v)
	}
	_, _, err = view(t, f).page(one())
	if d := wantReason(t, err, ostrakapb.Reason_REASON_LIMIT); d.GetLimit() != exec.LimitScanViews {
		t.Errorf("limit %q", d.GetLimit())
	}
	for _, v := range all {
		if err := v.stream.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if _, err := v.stream.Recv(); !errors.Is(err, io.EOF) {
			t.Errorf("a client that wants no more: %v", err)
		}
	}
	last := view(t, f)
	if _, _, err := last.page(one()); err != nil {
		t.Errorf("after the others have ended: %v", err)
	}
	f.service.Drain()
	if _, more, err := last.page(one()); !more || err != nil {
		t.Errorf("a node that is about to stop: %v", err)
	}
	_, err = last.stream.Recv()
	wantReason(t, err, ostrakapb.Reason_REASON_DRAINING)
}

// A client that asks for pages and takes none holds none of a shard's few views for longer than others may.
func TestScanViewThatNobodyTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := serve(t, newFakeNode(t))
		fillShard(t, f, 10, 100<<10)
		v := view(t, f)
		for range 10 {
			if err := v.stream.Send(&ostrakapb.ScanRequest{Shard: 1, Limit: 1}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(exec.SnapshotLifetime + time.Minute) // virtual
		for range store.RangeViewsMax {
			if _, err := f.replicas[1].Store.FreezeRange(nil, nil); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A panic in a stream's handler ends that stream, and not the node.
func TestScanViewSurvivesAPanic(t *testing.T) {
	f := serve(t, newFakeNode(t))
	f.replicas[1].GetPanics = true
	_, _, err := view(t, f).page(new(ostrakapb.ScanRequest))
	if status.Code(err) != codes.Internal {
		t.Errorf("%v", err)
	}
	f.replicas[1].GetPanics = false
	if _, _, err := view(t, f).page(new(ostrakapb.ScanRequest)); err != nil {
		t.Errorf("after a panic: %v", err)
	}
	if n := sample(t, f.metrics, "ostraka_handler_panics_total"); n != 1 {
		t.Errorf("%v panics counted", n)
	}
}
