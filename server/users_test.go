package server

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
)

// authClient connects to a node in plaintext, from another machine.
func (c *virtualCluster) authClient(i int) ostrakapb.AuthClient {
	conn, err := ostrakapb.Dial(c.specs[i].GetAddress(), c.clients.Dial)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { conn.Close() })
	return ostrakapb.NewAuthClient(conn)
}

// changeAuth retries a change until the cluster accepts or refuses it.
func changeAuth(ctx context.Context, node ostrakapb.AuthClient,
	r *ostrakapb.ChangeAuthRequest) (*ostrakapb.ChangeAuthResponse, error) {
	for {
		answer, err := node.Change(ctx, r)
		code := status.Code(err)
		if code == codes.OK || code == codes.InvalidArgument || strings.Contains(err.Error(), "plaintext") ||
			ctx.Err() != nil {
			return answer, err
		}
		time.Sleep(100 * time.Millisecond) // virtual
	}
}

func addRoleRequest(name string) *ostrakapb.ChangeAuthRequest {
	role := &ostrakapb.Role{Name: name}
	return &ostrakapb.ChangeAuthRequest{Change: &ostrakapb.ChangeAuthRequest_AddRole{AddRole: role}}
}

func TestAChangeOfUsersWaitsForTheNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 3, 1)
		defer c.stop()
		knows := func(i int, role string) bool {
			state := c.nodes[i].control.State()
			named := func(r raftfsm.Role) bool { return r.Name == role }
			return state != nil && slices.ContainsFunc(state.Auth.Roles, named)
		}
		for i, spec := range c.specs { // two of them forward
			answer, err := changeAuth(ctx, c.authClient(i), addRoleRequest(spec.GetId()))
			if err != nil || len(answer.GetPendingNodes()) > 0 ||
				!knows(0, spec.GetId()) || !knows(1, spec.GetId()) || !knows(2, spec.GetId()) {
				t.Fatalf("through %s: %v, %v", spec.GetId(), answer, err)
			}
		}
		c.stops[2]()
		answer, err := changeAuth(ctx, c.authClient(0), addRoleRequest("late"))
		if c.run(2); err != nil || !slices.Equal(answer.GetPendingNodes(), []string{"n3"}) {
			t.Fatalf("without n3: %v, %v", answer, err)
		}
		for !knows(2, "late") {
			if time.Sleep(100 * time.Millisecond); ctx.Err() != nil {
				t.Fatal("n3 has not caught up")
			}
		}
	})
}

func TestPlaintextBeyondLoopbackGetsNoPasswordsAndNoUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newClusterWithKey(t, 1, 1)
		defer c.stop()
		_, err := changeAuth(ctx, c.authClient(0), &ostrakapb.ChangeAuthRequest{
			Change:   &ostrakapb.ChangeAuthRequest_SetPassword{SetPassword: "root"},
			Password: &ostrakapb.Password{Form: &ostrakapb.Password_Clear{Clear: []byte("secret")}}})
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "without TLS") {
			t.Errorf("a password: %v", err)
		}
		_, err = changeAuth(ctx, c.authClient(0),
			&ostrakapb.ChangeAuthRequest{Change: &ostrakapb.ChangeAuthRequest_SetEnabled{SetEnabled: true}})
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "accepted by n1") {
			t.Errorf("enabling: %v", err)
		}
		if auth := c.nodes[0].control.State().Auth; auth.Revision != 0 {
			t.Errorf("the state has %+v", auth)
		}
	})
}

func TestUsersNeedTheFormatLevel(t *testing.T) {
	t.Parallel()
	nodes, req := startBlank(t, 1)
	plan := planFor(t, req)
	plan.FormatLevel = raftfsm.AuthLevel - 1
	carryOut(t, nodes, plan, 2*len(nodes))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	node := ostrakapb.NewAuthClient(nodes[0].conn)
	whenLed(ctx, t, func() error {
		_, err := node.Change(ctx, addRoleRequest("shop"))
		if err == nil {
			t.Fatal("the role was added")
		}
		if !strings.Contains(err.Error(), "ostraka cluster upgrade") {
			return err
		}
		_, err = node.Export(ctx, new(ostrakapb.ExportAuthRequest)) // so that a backup works
		return err
	})
}
