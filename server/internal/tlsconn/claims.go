package tlsconn

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
)

// Messages between nodes name their sender in a Handshake. These interceptors hold that claim to the certificate of
// the connection, so that one node cannot speak as another. Who may call at all is decided elsewhere.

// CheckUnary is a grpc.UnaryServerInterceptor.
func CheckUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	if err := checkClaim(ctx, req); err != nil {
		return nil, err
	}
	return handler(ctx, req)
}

// CheckStream is a grpc.StreamServerInterceptor.
func CheckStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	if strings.HasPrefix(info.FullMethod, "/"+ostrakapb.Raft_ServiceDesc.ServiceName+"/") {
		stream = checkedStream{stream}
	}
	return handler(srv, stream)
}

type checkedStream struct{ grpc.ServerStream }

func (s checkedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}
	return checkClaim(s.Context(), message)
}

func checkClaim(ctx context.Context, message any) error {
	var claim *ostrakapb.Handshake
	switch m := message.(type) {
	case *ostrakapb.Handshake:
		claim = m
	case interface{ GetHandshake() *ostrakapb.Handshake }:
		claim = m.GetHandshake()
	case interface{ GetFrom() *ostrakapb.Handshake }:
		claim = m.GetFrom()
	}
	if claim == nil {
		return nil
	}
	if peer := PeerOf(ctx); peer.TLS && string(peer.Node) != claim.GetNodeId() {
		return fmt.Errorf("%w: the caller speaks as node %.64q without that node's certificate",
			transport.ErrWrongNode, claim.GetNodeId())
	}
	return nil
}
