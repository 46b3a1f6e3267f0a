package kvgrpc

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/grpc"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/cursor"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Scan implements pb.KVServer.
func (s *Service) Scan(ctx context.Context, r *pb.ScanRequest) (*pb.ScanResponse, error) {
	call, scan, err := s.beginScan(ctx, r)
	if err != nil {
		return nil, err
	}
	epoch := r.GetHeader().GetEpoch()
	if r.GetShard() == 0 && s.mayForward(ctx, epoch) {
		return s.cfg.Router.Scan(ctx, r)
	}
	response := new(pb.ScanResponse)
	page, err := call.Scan(ctx, scan, r.GetLimit(), appendItems(response))
	if err != nil {
		return forwardOrFail[pb.ScanResponse](ctx, s, r, epoch, err)
	}
	if page.More {
		response.Cursor = cursor.Encode(page.Next)
	}
	setState(response, page.State)
	return response, nil
}

func (s *Service) beginScan(ctx context.Context, r *pb.ScanRequest) (call exec.Call, scan exec.Scan, err error) {
	scan = exec.Scan{Shard: shard.ID(r.GetShard()), Start: r.GetStart(), End: r.GetEnd(), KeysOnly: r.GetKeysOnly()}
	scan.Route, scan.SlotsVersion = decodeRoute(r.GetHeader(), r.GetHeader()), r.SlotsVersion
	if len(r.GetCursor()) > 0 {
		if scan.Start, err = cursor.Decode(r.GetCursor()); err != nil {
			return call, scan, err
		}
	}
	if scan.Demand, err = decodeRead(r); err != nil {
		return call, scan, err
	}
	call, err = s.begin(ctx)
	return call, scan, err
}

func appendItems(r *pb.ScanResponse) func(exec.Item) {
	return func(item exec.Item) {
		r.Items = append(r.Items, &pb.Item{Key: bytes.Clone(item.Key), Value: bytes.Clone(item.Value),
			Version: uint64(item.Version), TtlMs: item.TTL.Milliseconds(), Lease: []byte(item.Lease),
			Type: item.Collection.Type, Length: item.Collection.Length})
	}
}

func setState(r *pb.ScanResponse, state exec.State) {
	r.SeenVersion, r.SeenIndex, r.AgeUs = uint64(state.Seen.Version), state.Seen.Index, microsUp(state.Age)
}

// scanDrainGrace is how long a node that is shutting down lets a ScanView continue.
const scanDrainGrace = 2 * time.Second

type scanStream = grpc.BidiStreamingServer[pb.ScanRequest, pb.ScanResponse]

// ScanView implements pb.KVServer. The snapshot is freed when the stream ends, whatever has become of the client.
func (s *Service) ScanView(stream scanStream) error {
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	if len(request.GetCursor()) > 0 {
		return reqerr.Field("cursor", "ScanView cannot continue from a cursor of Scan")
	}
	call, scan, err := s.beginScan(stream.Context(), request)
	if err != nil {
		return err
	}
	ctx, epoch := stream.Context(), request.GetHeader().GetEpoch()
	snapshot, err := call.OpenSnapshot(ctx, scan)
	if err != nil && s.forwards(ctx, epoch, err) { // shard 0, the whole cluster, is refused like any that is not here
		return s.forwardView(stream, request)
	}
	if err != nil {
		return err
	}
	defer snapshot.Close()
	return s.sendPages(stream, request, func(limit uint32) (*pb.ScanResponse, error) {
		response := new(pb.ScanResponse)
		page, err := snapshot.Next(limit, appendItems(response))
		response.More = page.More
		setState(response, page.State)
		return response, err
	}, snapshot.Broken())
}

// sendPages answers each request with a page, until the last page or the client's last request. broken is
// closed if the snapshot is lost between pages.
func (s *Service) sendPages(stream scanStream, request *pb.ScanRequest,
	next func(limit uint32) (*pb.ScanResponse, error), broken <-chan struct{}) error {
	requests := make(chan *pb.ScanRequest)
	s.cfg.Spawn(func() { receiveScans(stream, requests) })
	timeout, timeoutErr := time.NewTimer(exec.SnapshotLifetime), exec.ErrSnapshotExpired
	defer timeout.Stop()
	for draining := s.draining; request != nil; {
		response, err := next(request.GetLimit())
		if err != nil {
			return err
		}
		if err := stream.Send(response); err != nil || !response.More {
			return err
		}
		for waiting := true; waiting; {
			select {
			case request = <-requests:
				waiting = false
			case <-broken:
				return store.ErrViewBroken
			case <-draining:
				if draining = nil; !s.removed.Load() {
					timeoutErr = reqerr.ErrDraining
					timeout.Reset(scanDrainGrace)
				}
			case <-timeout.C:
				return timeoutErr
			}
		}
	}
	return nil
}

// receiveScans may outlive the handler, whose return is what ends a pending Recv.
func receiveScans(stream scanStream, requests chan<- *pb.ScanRequest) {
	defer close(requests)
	for {
		request, err := stream.Recv()
		if err != nil {
			return
		}
		select {
		case requests <- request:
		case <-stream.Context().Done():
			return
		}
	}
}
