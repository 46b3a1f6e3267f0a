package kvgrpc

import (
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// This file decodes the fields that several requests share.

// The longest durations that a time.Duration holds, about 292 years.
const (
	millisMax = math.MaxInt64 / int64(time.Millisecond)
	microsMax = math.MaxInt64 / int64(time.Microsecond)
)

// microsUp rounds up, so that an age is never understated and only 0 becomes 0.
func microsUp(d time.Duration) int64 { return int64((d + time.Microsecond - 1) / time.Microsecond) }

type hasHeader interface {
	proto.Message
	GetHeader() *pb.Header
}

// decodeRoute takes the epoch from the header of a message, and the shard from that of an operation in it. A unary call
// has one header for both.
func decodeRoute(message, own *pb.Header) exec.Route {
	return exec.Route{Epoch: shard.Epoch(message.GetEpoch()), Shard: shard.ID(own.GetShard())}
}

const clientIDBytes = len(raftfsm.Session{}.ClientID)

func checkClientID(h *pb.Header) error {
	if n := len(h.GetClientId()); n != 0 && n != clientIDBytes {
		return reqerr.Field("header.client_id", fmt.Sprintf("must be empty or %d bytes, got %d", clientIDBytes, n))
	}
	return nil
}

// decodeSession fills in the zero session of a write. The header of a batch or pipeline message names the client, and
// the operation's own header gives the rest; a unary call has one header for both. open means that the caller only asks
// for a time to start a session at.
func decodeSession(session *raftfsm.Session, message, own *pb.Header) (open bool, err error) {
	if err := checkClientID(message); err != nil || len(message.GetClientId()) == 0 {
		return false, err
	}
	born := own.GetSessionBorn()
	switch {
	case own.GetRequest() == 0:
		return false, reqerr.Field("header.request", "must be at least 1 in a write with a client_id")
	case born < 0:
		return false, reqerr.Field("header.session_born", "must not be negative")
	case born > 0 && own.GetLowestUnanswered() > own.GetRequest():
		return false, reqerr.Field("header.lowest_unanswered", "must not be greater than header.request")
	}
	*session = raftfsm.Session{ClientID: [clientIDBytes]byte(message.GetClientId()), Born: store.Time(born),
		Request: own.GetRequest(), Lowest: own.GetLowestUnanswered(), Attempt: max(own.GetAttempt(), 1)}
	if born == 0 {
		session.Lowest = message.GetLowestUnanswered() // where clients without sessions put it
	}
	if own.GetUndone() {
		session.Attempt = 1
	}
	return own.GetOpenSession() && born == 0, nil
}

// readRequest is a request with a read level.
type readRequest interface {
	hasHeader
	GetLevel() pb.ReadLevel
	GetAtLeastVersion() uint64
	GetAtLeastIndex() uint64
	GetMaxAgeUs() int64
}

type keyReadRequest interface {
	readRequest
	GetKey() []byte
}

func decodeKeyRead(r keyReadRequest, kind exec.ReadKind) exec.Read {
	read := exec.Read{Kind: kind, Key: r.GetKey()}
	if query, ok := r.(*pb.QueryRequest); ok {
		read.Program, read.ReplyBytesMax = query.GetProgram(), query.GetReplyBytesMax()
	}
	return read
}

// decodeRead is decodeDemand for a request that has a call of its own, and so a header that counts.
func decodeRead(r readRequest) (raftfsm.Demand, error) {
	d, err := decodeDemand(r)
	if err != nil {
		return d, err
	}
	return d, checkClientID(r.GetHeader())
}

func decodeDemand(r readRequest) (raftfsm.Demand, error) {
	d := raftfsm.Demand{Seen: raftfsm.Seen{Version: store.Version(r.GetAtLeastVersion()), Index: r.GetAtLeastIndex()}}
	switch r.GetLevel() {
	case pb.ReadLevel_READ_LEVEL_LINEARIZABLE:
		d.Level = raftfsm.Linearizable
	case pb.ReadLevel_READ_LEVEL_LEASE:
		d.Level = raftfsm.Lease
	case pb.ReadLevel_READ_LEVEL_STALE:
		d.Level = raftfsm.Stale
	default:
		return d, fmt.Errorf("%w: read level %d", reqerr.ErrUnsupported, r.GetLevel())
	}
	age := r.GetMaxAgeUs()
	if age == 0 {
		return d, nil
	}
	if err := reqerr.CheckRange("max_age_us", age, 0, microsMax); err != nil {
		return d, err
	}
	if d.Level != raftfsm.Stale {
		return d, reqerr.Field("max_age_us", "applies only to stale reads")
	}
	d.MaxAge = time.Duration(age) * time.Microsecond
	return d, nil
}
