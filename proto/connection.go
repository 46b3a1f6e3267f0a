package ostrakapb

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/experimental"
)

// Flow control of HTTP/2, for both ends of every connection: what one stream, and all of a connection together, may have
// under way that the receiver has not taken, in bytes. gRPC would find windows by itself, from 64 KiB on, and to do so it
// answers a message that it receives with a ping as soon as the one before has come back. On a connection that carries small
// messages to and fro nearly every message then brings another four system calls, and their wake-ups.
//
// A stream moves at most a window in a round trip: 20 MB/s over 50 ms.
const (
	streamWindowBytes = 1 << 20
	connWindowBytes   = 4 << 20
)

// sendBytes is what the end that dialed hands to the system at once: a whole log entry, or the calls for one. Each piece wakes the other
// end. That one stays at gRPC's 32 KiB, which every client that is slow to read would hold.
const sendBytes = 256 << 10

// DialOptions are those that all connections to a node have.
func DialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(Codec{})),
		grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithStaticConnWindowSize(connWindowBytes),
		grpc.WithWriteBufferSize(sendBytes),
		experimental.WithBufferPool(Buffers),
	}
}

// ServerOptions are DialOptions for the node's end.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ForceServerCodecV2(Codec{}),
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connWindowBytes),
		experimental.BufferPool(Buffers),
	}
}

// ClusterIDKey is the gRPC metadata key under which a caller of KV may name the cluster that it expects. A node of
// another cluster refuses the call with REASON_WRONG_CLUSTER.
const ClusterIDKey = "ostraka-cluster-id"
