package server

import (
	"fmt"
	"log/slog"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/exec"
	"github.com/ostraka-db/ostraka/server/internal/tlsconn"
	"github.com/ostraka-db/ostraka/server/internal/watch"
	"github.com/ostraka-db/ostraka/store"
)

// Limits bound what callers may ask of a node. Zero fields take the defaults. What is over a limit is refused
// with a typed error that names the limit, and nothing of it is done.
type Limits struct {
	// KeyBytesMax: a key, 1 to 32 KiB. Default 32 KiB.
	KeyBytesMax int
	// ValueBytesMax: a value, 1 B to 64 MiB, the result of an append included. Default 8 MiB. Memory for a
	// few values of this size is needed per call that carries one. It is checked by the node that leads the
	// key's shard: give all nodes the same.
	ValueBytesMax int
	// BatchOpsMax: operations of one batch; of an atomic one with its comparisons, and 1024 at most. Default 1024.
	BatchOpsMax int
	// BatchBytesMax: one batch's message, and the values of its answer, where the first value always passes.
	// Default 16 MiB; at least a key and a value fit.
	BatchBytesMax int
	// ScanItemsMax and ScanBytesMax: one page of a scan. The item that reaches ScanBytesMax is the page's last.
	// Defaults 1000 and 1 MiB.
	ScanItemsMax int
	ScanBytesMax int
	// WatchesMax: watches on this node, one for each shard that a watch of a client's needs. Default 65536. A quiet one takes half a
	// kilobyte.
	WatchesMax int
	// WatchBytesMax: those half kilobytes and the keys that the watches name, together. Default 64 MiB.
	WatchBytesMax int
	// WatchBacklogBytes: changes that wait to be sent to watches, together. Default 512 MiB, which holds the largest
	// transaction. Beyond it the slowest watches end, as does one that stays more than a sixteenth of it behind.
	WatchBacklogBytes int
	// ConnectionsMax: connections of clients. Default 16384, or what the open file limit leaves after a reserve for
	// files and peers; a value that the limit can't hold is refused. Calls on further ones are refused as overload.
	ConnectionsMax int
	// StreamsPerConnectionMax: calls under way on one connection. Default 4096. gRPC clients hold back what is
	// over it.
	StreamsPerConnectionMax int
	// CallsMax: calls on keys under way on this node that came outside of clients' pipelines, such as scans and those of grpcurl. Default 4096.
	// One more is refused as overload.
	CallsMax int
	// RequestTimeout is given to a call that came without a deadline. Default 10 s.
	RequestTimeout time.Duration
}

// Names of limits, as errors and the configuration give them. The packages that enforce the others name them.
const (
	limitCalls  = "calls_max"
	limitMemory = "max_memory"
)

// withDefaults fills in what was left out and says which field is out of its range.
func (l Limits) withDefaults() (Limits, error) {
	byDefault := store.DefaultLimits()
	if l.KeyBytesMax == 0 {
		l.KeyBytesMax = byDefault.KeyBytesMax
	}
	if l.ValueBytesMax == 0 {
		l.ValueBytesMax = byDefault.ValueBytesMax
	}
	for _, f := range []struct {
		field    *int
		fallback int
	}{
		{&l.BatchOpsMax, 1024},
		{&l.BatchBytesMax, max(16<<20, l.leastBatchBytes())},
		{&l.ScanItemsMax, 1000},
		{&l.ScanBytesMax, 1 << 20},
		{&l.WatchesMax, 65536},
		{&l.WatchBytesMax, 64 << 20},
		{&l.WatchBacklogBytes, 512 << 20},
		{&l.ConnectionsMax, 16384},
		{&l.StreamsPerConnectionMax, 4096},
		{&l.CallsMax, 4096},
	} {
		if *f.field == 0 {
			*f.field = f.fallback
		}
	}
	if l.RequestTimeout == 0 {
		l.RequestTimeout = 10 * time.Second
	}
	return l, l.validate()
}

func (l Limits) validate() error {
	if err := l.store().Validate(); err != nil {
		return err
	}
	for _, f := range []struct {
		name     string
		got, min int
	}{
		{exec.LimitBatchOps, l.BatchOpsMax, 1},
		{exec.LimitBatchBytes, l.BatchBytesMax, l.leastBatchBytes()},
		{"scan_items_max", l.ScanItemsMax, 1},
		{"scan_bytes_max", l.ScanBytesMax, 1},
		{watch.LimitWatches, l.WatchesMax, 1},
		{watch.LimitBytes, l.WatchBytesMax, 1},
		{watch.LimitBacklog, l.WatchBacklogBytes, 1},
		{"connections_max", l.ConnectionsMax, 1},
		{"streams_per_connection_max", l.StreamsPerConnectionMax, 1},
		{limitCalls, l.CallsMax, 1},
	} {
		if f.got < f.min {
			return fmt.Errorf("%s is %d, want at least %d", f.name, f.got, f.min)
		}
		if f.got > math.MaxInt32 && f.name != watch.LimitBytes && f.name != watch.LimitBacklog { // gRPC has 32 bits
			return fmt.Errorf("%s is %d, want at most %d", f.name, f.got, math.MaxInt32)
		}
	}
	if l.RequestTimeout < 0 {
		return fmt.Errorf("request_timeout is %s, want more than 0", l.RequestTimeout)
	}
	return nil
}

// messageOverhead covers headers and field tags around keys and values.
const messageOverhead = 64 << 10

// leastBatchBytes lets any single operation travel in a batch; a compare-and-set carries two values.
func (l Limits) leastBatchBytes() int {
	return 2*l.ValueBytesMax + l.KeyBytesMax + messageOverhead
}

// store returns the limits of keys and values.
func (l Limits) store() store.Limits {
	return store.Limits{KeyBytesMax: l.KeyBytesMax, ValueBytesMax: l.ValueBytesMax}
}

// messageBytesMax bounds one message of KV either way: a batch, an answer to one, or a page of a scan whose
// last item is as large as can be; or the replies to a program.
func (l Limits) messageBytesMax() int {
	return max(max(l.BatchBytesMax, l.ScanBytesMax)+l.leastBatchBytes(), exec.EntryValuesMax+messageOverhead)
}

// Timers of connections. Clients and nodes may send keepalive pings from keepaliveMin on, calls or no calls.
const (
	keepaliveMin     = 5 * time.Second
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 5 * time.Second
	// handshakeTimeout bounds the time in which a connection must begin to speak HTTP/2.
	handshakeTimeout = 10 * time.Second
	headerBytesMax   = 16 << 10
)

// serverOptions returns what bounds and watches every call to the gRPC port.
func serverOptions(node nodeView, m *metrics, logger *slog.Logger) []grpc.ServerOption {
	l := node.Limits()
	g := &gate{limits: l, explain: explainer{node}, metrics: m, logger: logger}
	messageMax := max(l.messageBytesMax(), transport.MessageBytesMax)
	return append(ostrakapb.ServerOptions(),
		grpc.MaxRecvMsgSize(messageMax),
		grpc.MaxSendMsgSize(messageMax),
		grpc.MaxHeaderListSize(headerBytesMax),
		grpc.MaxConcurrentStreams(uint32(l.StreamsPerConnectionMax)),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMin, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.ChainUnaryInterceptor(g.unary, tlsconn.CheckUnary, claimUnary),
		grpc.ChainStreamInterceptor(g.stream, tlsconn.CheckStream, claimStream),
		// Stop returns once no handler runs, so that what handlers use can be closed after it.
		grpc.WaitForHandlers(true),
	)
}
