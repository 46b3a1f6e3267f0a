package kvgrpc

import (
	"google.golang.org/grpc/codes"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/latency"
)

// failureCodes are those of failures that the cluster causes, not the request.
var failureCodes = []codes.Code{
	codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Unknown, codes.Internal}

// RequestCounts sums up the durations of all operations on keys, however they arrived.
func (s *Service) RequestCounts() *pb.RequestCounts {
	var reads, writes, failed latency.Buckets
	for i := range operations {
		method := s.durations.ofRow(&operations[i])
		if operations[i].read != nil {
			method.AddTo(&reads, codes.OK)
		} else {
			method.AddTo(&writes, codes.OK)
		}
		for _, code := range failureCodes {
			method.AddTo(&failed, code)
		}
	}
	counts := &pb.RequestCounts{Reads: reads[:], Writes: writes[:], Failed: failed.Count()}
	if s.cfg.Router != nil {
		forwarded := s.cfg.Router.Stats()
		counts.ForwardedReads, counts.ForwardedWrites = forwarded.UnaryReads, forwarded.UnaryWrites
	}
	return counts
}
