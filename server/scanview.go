package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/store"
)

const (
	// scanViewLife is how long a view may be read: a client that has stopped asking, and lives, holds one of a shard's few.
	scanViewLife = time.Hour
	// scanViewGrace is what a node that is about to stop leaves to the scans under way.
	scanViewGrace = 2 * time.Second
	// limitScanViews bounds the views of one shard on a node.
	limitScanViews = "scan_views_max"
)

var errScanTooLong = fmt.Errorf("the scan took longer than %s", scanViewLife)

// ScanView implements ostrakapb.KVServer. The view ends with the stream, so whatever becomes of the client, nothing is left of it here; and
// since its moment was confirmed as the stream began, it does not matter who leads the shard meanwhile.
func (s *kvService) ScanView(stream grpc.BidiStreamingServer[ostrakapb.ScanRequest, ostrakapb.ScanResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	p, err := s.openView(stream.Context(), first)
	if err != nil {
		return err
	}
	defer p.view.Close()
	// Also while a page is being sent: a client that takes none holds that up for as long as it lives.
	defer time.AfterFunc(scanViewLife, p.view.Close).Stop()
	asked := make(chan *ostrakapb.ScanRequest)
	s.watches.goes(func() { // ends after this returns, as watchCall's receiver
		defer close(asked)
		for {
			r, err := stream.Recv()
			if err != nil {
				return
			}
			select {
			case asked <- r:
			case <-stream.Context().Done():
				return
			}
		}
	})
	life := time.NewTimer(scanViewLife)
	defer life.Stop()
	stopping, ended := s.stopping, error(errScanTooLong)
	for r := first; r != nil; {
		answer, err := p.page(r, s.node.Limits())
		if errors.Is(err, store.ErrViewClosed) {
			return errScanTooLong
		}
		if err != nil {
			return err
		}
		if err := stream.Send(answer); err != nil || !answer.GetMore() {
			return err
		}
		for waits := true; waits; {
			select {
			case r = <-asked: // nil: the client wants no more
				waits = false
			case <-p.view.Broken():
				return store.ErrViewBroken
			case <-stopping:
				stopping, ended = nil, reqerr.ErrDraining
				life.Reset(scanViewGrace)
			case <-life.C:
				return ended
			}
		}
	}
	return nil
}

// viewPages are the pages of one ScanView.
type viewPages struct {
	shown    shardReader
	view     *store.RangeView
	keysOnly bool
	seen     raftfsm.Seen
}

// openView chooses the moment.
func (s *kvService) openView(ctx context.Context, r *ostrakapb.ScanRequest) (*viewPages, error) {
	if len(r.GetCursor()) > 0 {
		return nil, reqerr.Field("cursor", "a page of Scan can't go on as one of ScanView")
	}
	from, to, err := scanRange(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.node.Limits().RequestTimeout)
	defer cancel()
	p := &viewPages{keysOnly: r.GetKeysOnly()}
	if p.shown, err = s.openScan(ctx, r); err != nil {
		return nil, err
	}
	p.view, err = p.shown.from.freeze(from, to)
	if errors.Is(err, store.ErrTooManyViews) {
		return nil, &limitError{limit: limitScanViews, max: store.RangeViewsMax}
	}
	if err != nil {
		return nil, err
	}
	p.seen = p.shown.from.Seen(p.view.Version())
	return p, nil
}

func (p *viewPages) page(r *ostrakapb.ScanRequest, limits Limits) (*ostrakapb.ScanResponse, error) {
	answer := new(ostrakapb.ScanResponse)
	more, err := p.view.Scan(scanItems(r, limits), p.shown.into(answer, p.keysOnly, limits.ScanBytesMax))
	answer.More = more
	p.shown.tell(answer, p.seen)
	return answer, err
}
