package connlimit

import (
	"fmt"
	"math"
	"syscall"
)

// What a node needs besides its clients' connections, in descriptors.
const (
	// baseFiles: standard streams, the poller, listeners, the lock, the meta store, spare log segments.
	baseFiles = 20
	// filesPerReplica: the log keeps every segment open, up to some 25 for a large shard, and snapshots are written,
	// sent and received.
	filesPerReplica = 32
	// connsPerPeer, in each direction: the Raft stream, snapshots, discovery, and one that is being replaced.
	connsPerPeer = 4
	// DescriptorsMin is the lowest limit with which a node starts.
	DescriptorsMin = 64
)

// DescriptorLimit returns the number of files that the process may have open. Go's runtime has raised the soft limit
// to the hard one by then.
func DescriptorLimit() (int, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("reading the open file limit: %w", err)
	}
	return int(min(limit.Cur, math.MaxInt32)), nil
}

// Budget divides a descriptor limit. Its four shares add up to the limit at most.
type Budget struct {
	// Files is reserved for the log, snapshots and connections to peers.
	Files int
	// Peers is reserved for connections from peers, operators and probes, and those that have not spoken yet.
	Peers int
	// HTTP bounds the connections of the HTTP port.
	HTTP int
	// Clients bounds clients' connections.
	Clients int
	// FilesWanted is above Files if the limit is too low for the node's replicas under heavy load.
	FilesWanted int
}

// Divide divides a limit of at least DescriptorsMin for a node with so many replicas and peers. Clients get what is
// left, up to clientsMax.
func Divide(limit, clientsMax, replicas, peers int) Budget {
	b := Budget{
		FilesWanted: baseFiles + replicas*filesPerReplica + peers*connsPerPeer,
		Peers:       min(max(min(limit/8, 1024), peers*connsPerPeer), limit/4),
		HTTP:        min(limit/16, 256),
	}
	b.Files = min(max(b.FilesWanted, min(limit/4, 2048)), limit/2)
	b.Clients = min(limit-b.Files-b.Peers-b.HTTP, clientsMax)
	return b
}

// GRPCLimits are those of the port that clients and peers share.
func (b Budget) GRPCLimits() Limits { return Limits{Total: b.Clients + b.Peers, Clients: b.Clients} }
