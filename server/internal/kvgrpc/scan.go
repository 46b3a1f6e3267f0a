package kvgrpc

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A cursor says where the next page starts. It is opaque to clients.
//
//	format (1 byte, 1) │ lowest key that the next page may have
const cursorFormat = 1

func encodeCursor(next []byte) []byte { return append([]byte{cursorFormat}, next...) }

func decodeCursor(cursor []byte) (next []byte, err error) {
	switch {
	case cursor[0] != cursorFormat:
		return nil, reqerr.Field("cursor",
			fmt.Sprintf("has format %d, but this node reads format %d: restart the scan", cursor[0], cursorFormat))
	case len(cursor) == 1:
		return nil, reqerr.Field("cursor", "is truncated")
	}
	return cursor[1:], nil
}

// Scan implements pb.KVServer.
func (s *Service) Scan(ctx context.Context, r *pb.ScanRequest) (*pb.ScanResponse, error) {
	call, scan, err := s.beginScan(ctx, r)
	if err != nil {
		return nil, err
	}
	response := new(pb.ScanResponse)
	page, err := call.Scan(ctx, scan, r.GetLimit(), appendItems(response))
	if err != nil {
		return nil, err
	}
	if page.More {
		response.Cursor = encodeCursor(page.Next)
	}
	setState(response, page.State)
	return response, nil
}

func (s *Service) beginScan(ctx context.Context, r *pb.ScanRequest) (call exec.Call, scan exec.Scan, err error) {
	scan = exec.Scan{Shard: shard.ID(r.GetShard()), Start: r.GetStart(), End: r.GetEnd(), KeysOnly: r.GetKeysOnly()}
	scan.Route, scan.SlotsVersion = decodeRoute(r.GetHeader(), r.GetHeader()), r.SlotsVersion
	if len(r.GetCursor()) > 0 {
		if scan.Start, err = decodeCursor(r.GetCursor()); err != nil {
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
			Version: uint64(item.Version), TtlMs: item.TTL.Milliseconds(), Lease: []byte(item.Lease)})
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
	snapshot, err := call.OpenSnapshot(stream.Context(), scan)
	if err != nil {
		return err
	}
	defer snapshot.Close()
	return s.sendPages(stream, snapshot, request)
}

// sendPages answers each request with a page, until the last page or the client's last request.
func (s *Service) sendPages(stream scanStream, snapshot *exec.Snapshot, request *pb.ScanRequest) error {
	requests := make(chan *pb.ScanRequest)
	s.cfg.Spawn(func() { receiveScans(stream, requests) })
	timeout, timeoutErr := time.NewTimer(exec.SnapshotLifetime), exec.ErrSnapshotExpired
	defer timeout.Stop()
	for draining := s.draining; request != nil; {
		response := new(pb.ScanResponse)
		page, err := snapshot.Next(request.GetLimit(), appendItems(response))
		if err != nil {
			return err
		}
		response.More = page.More
		setState(response, page.State)
		if err := stream.Send(response); err != nil || !page.More {
			return err
		}
		for waiting := true; waiting; {
			select {
			case request = <-requests:
				waiting = false
			case <-snapshot.Broken():
				return store.ErrViewBroken
			case <-draining:
				draining, timeoutErr = nil, reqerr.ErrDraining
				timeout.Reset(scanDrainGrace)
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
