package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// passwordRecorder stands for every node. Its map names a node on another machine, and it serves nothing else.
type passwordRecorder struct {
	ostrakapb.UnimplementedAdminServer
	ostrakapb.UnimplementedAuthServer

	removed atomic.Bool

	mu sync.Mutex
	// got holds the passwords and authorization headers that arrived, by the address that was dialed.
	got map[string]string
}

const remoteNode = "db2.example:7400"

func (r *passwordRecorder) record(ctx context.Context, password []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	md, _ := metadata.FromIncomingContext(ctx)
	r.got[md[":authority"][0]] += strings.Join(md["authorization"], "") + string(password)
}

func (r *passwordRecorder) Map(ctx context.Context, _ *ostrakapb.MapRequest) (*ostrakapb.MapResponse, error) {
	r.record(ctx, nil)
	m := &ostrakapb.Map{Epoch: 1, Nodes: []*ostrakapb.MapNode{{Address: remoteNode}}}
	return &ostrakapb.MapResponse{Map: m}, nil
}

func (r *passwordRecorder) Change(ctx context.Context,
	req *ostrakapb.ChangeAuthRequest) (*ostrakapb.ChangeAuthResponse, error) {
	r.record(ctx, req.GetPassword().GetClear())
	if req.GetRemoveUser() != "" && r.removed.Swap(true) {
		refusal, _ := status.New(codes.Unauthenticated, "no such user").WithDetails(&ostrakapb.ErrorDetail{
			Reason: ostrakapb.Reason_REASON_UNAUTHENTICATED, Outcome: ostrakapb.Outcome_OUTCOME_NOT_DONE})
		return nil, refusal.Err()
	}
	return nil, status.Error(codes.Unavailable, "the connection broke")
}

func startPasswordRecorder(t *testing.T) (*passwordRecorder, Option) {
	recorder := &passwordRecorder{got: make(map[string]string)}
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	ostrakapb.RegisterAdminServer(server, recorder)
	ostrakapb.RegisterAuthServer(server, recorder)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	return recorder, WithDialer(dial)
}

func TestARetryRefusedByItsOwnChangeHasAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, dial := startPasswordRecorder(t)
		admin, err := NewAdmin([]string{"127.0.0.1:7400"}, dial)
		if err != nil {
			t.Fatal(err)
		}
		defer admin.Close()
		if _, err := admin.RemoveUser(t.Context(), "alice"); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("got %v", err)
		}
	})
}

func TestPasswordsStayOffThePlaintextNetwork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recorder, dial := startPasswordRecorder(t)
		addUser := func(endpoint string, opts ...Option) error {
			admin, err := NewAdmin([]string{endpoint}, append(opts, dial)...)
			if err != nil {
				return err
			}
			defer admin.Close()
			_, err = admin.AddUser(t.Context(), "bob", "new")
			return err
		}
		for _, login := range [][]Option{nil, {WithPassword("alice", "secret")}} {
			for _, endpoint := range []string{remoteNode, "10.0.0.1:7400", "localhost.example:7400", "0.0.0.0:7400"} {
				if err := addUser(endpoint, login...); !errors.Is(err, ErrInvalid) {
					t.Errorf("%s: %v", endpoint, err)
				}
			}
			// The node on loopback fails, so the client tries the other member too.
			if err := addUser("127.0.0.1:7400", login...); !errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("got %v", err)
			}
		}
		recorder.mu.Lock()
		defer recorder.mu.Unlock()
		if local := recorder.got["127.0.0.1:7400"]; !strings.Contains(local, "Basic YWxpY2U6c2VjcmV0new") {
			t.Errorf("the node on loopback got %q", local)
		}
		if remote, asked := recorder.got[remoteNode]; remote != "" || !asked || len(recorder.got) != 2 {
			t.Errorf("the nodes got %q", recorder.got)
		}
	})
}
