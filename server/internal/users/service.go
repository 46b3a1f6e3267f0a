// Package users serves the Auth service, which manages the users and roles in the cluster's state.
//
// It does not decide who may call it: the node's gate does. A change is a pure function of the state (change.go) that
// the meta leader commits. A password is hashed by the node that receives it, and goes no further.
package users

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/password"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// Caller is who made a call, also while authentication is off and if another node forwarded it.
type Caller struct {
	// User is empty for an anonymous caller.
	User string
	// Certificate means that a client certificate proved User. Otherwise a password did.
	Certificate bool
	// Secure means that the call's connection has TLS or is on loopback.
	Secure bool
}

// Config is what a Service needs of its node.
type Config struct {
	Node      *control.Node
	Passwords *password.Verifier
	CallerOf  func(context.Context) Caller
	// Status returns the status of the whole cluster.
	Status func(context.Context, *ostrakapb.StatusRequest) (*ostrakapb.StatusResponse, error)
}

// Service implements ostrakapb.AuthServer.
type Service struct {
	ostrakapb.UnimplementedAuthServer
	cfg Config
}

// New returns the service of a node.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

// onLeader runs local on the meta leader, with the current state. On another node it runs remote, which forwards the
// request.
func onLeader[R any](ctx context.Context, s *Service, forwarded bool,
	local func(*raftfsm.Meta, *raftfsm.ClusterState) (*R, error), remote func(ostrakapb.AuthClient) (*R, error),
) (*R, error) {
	return control.OnCurrentState(ctx, s.cfg.Node, forwarded, ostrakapb.NewAuthClient, local, remote)
}

// WhoAmI implements ostrakapb.AuthServer.
func (s *Service) WhoAmI(ctx context.Context, _ *ostrakapb.WhoAmIRequest) (*ostrakapb.WhoAmIResponse, error) {
	state := s.cfg.Node.State()
	if state == nil {
		return nil, reqerr.NoMap(s.cfg.Node)
	}
	caller := s.cfg.CallerOf(ctx)
	user, _ := state.Auth.User(caller.User)
	user.Name = caller.User // a certificate may name a user who has not been added
	answer := &ostrakapb.WhoAmIResponse{Enabled: state.Auth.Enabled, User: encodeUser(user),
		Grants: encodeRole(state.Auth.Grants(user))}
	switch {
	case caller.Certificate:
		answer.Method = "certificate"
	case caller.User != "":
		answer.Method = "password"
	}
	return answer, nil
}

// List implements ostrakapb.AuthServer.
func (s *Service) List(ctx context.Context, r *ostrakapb.ListAuthRequest) (*ostrakapb.ListAuthResponse, error) {
	return onLeader(ctx, s, r.GetForwarded(),
		func(_ *raftfsm.Meta, state *raftfsm.ClusterState) (*ostrakapb.ListAuthResponse, error) {
			return encodeList(state.Auth), nil
		},
		func(leader ostrakapb.AuthClient) (*ostrakapb.ListAuthResponse, error) {
			return leader.List(ctx, &ostrakapb.ListAuthRequest{Forwarded: true})
		})
}

// Change implements ostrakapb.AuthServer.
func (s *Service) Change(ctx context.Context, r *ostrakapb.ChangeAuthRequest) (*ostrakapb.ChangeAuthResponse, error) {
	name, err := checkChange(r)
	if err != nil {
		return nil, err
	}
	known := s.storedHash(name)
	answer, err := s.change(ctx, r, known)
	// The same user may have just been added with the same password, under another salt. Judge by that hash.
	if now := s.storedHash(name); err != nil && r.GetAddUser() != nil && !r.GetForwarded() && now != known {
		if again, err := s.change(ctx, r, now); err == nil {
			return again, nil
		}
	}
	return answer, err
}

// change makes a change. known is the hash that this node has for the user concerned.
func (s *Service) change(ctx context.Context, r *ostrakapb.ChangeAuthRequest,
	known string) (_ *ostrakapb.ChangeAuthResponse, err error) {
	hashed := &ostrakapb.ChangeAuthRequest{Forwarded: true, Change: r.GetChange()}
	if r.GetPassword() != nil {
		if hashed.Password, err = s.hash(ctx, r.GetPassword(), known, r.GetForwarded()); err != nil {
			return nil, err
		}
	}
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, state *raftfsm.ClusterState) (*ostrakapb.ChangeAuthResponse, error) {
			if r.GetSetEnabled() && !state.Auth.Enabled && state.FormatLevel >= raftfsm.AuthLevel {
				if err := s.checkNodes(ctx); err != nil {
					return nil, err
				}
			}
			return s.commit(ctx, meta, func(a raftfsm.Auth) (raftfsm.Auth, error) { return apply(a, hashed) })
		},
		func(leader ostrakapb.AuthClient) (*ostrakapb.ChangeAuthResponse, error) {
			return leader.Change(ctx, hashed)
		})
}

// ChangeOwnPassword implements ostrakapb.AuthServer.
func (s *Service) ChangeOwnPassword(ctx context.Context,
	r *ostrakapb.ChangeOwnPasswordRequest) (*ostrakapb.ChangeOwnPasswordResponse, error) {
	caller := s.cfg.CallerOf(ctx)
	if caller.User == "" || caller.Certificate { // a password would outlive the certificate
		return nil, refuse("to change your own password, log in with it; an administrator can set any user's")
	}
	hashed, err := s.hash(ctx, r.GetPassword(), s.storedHash(caller.User), r.GetForwarded())
	if err != nil {
		return nil, err
	}
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, _ *raftfsm.ClusterState) (*ostrakapb.ChangeOwnPasswordResponse, error) {
			result, err := s.commit(ctx, meta, func(a raftfsm.Auth) (raftfsm.Auth, error) {
				return setPassword(a, caller.User, hashed.GetHash())
			})
			return &ostrakapb.ChangeOwnPasswordResponse{Result: result}, err
		},
		func(leader ostrakapb.AuthClient) (*ostrakapb.ChangeOwnPasswordResponse, error) {
			return leader.ChangeOwnPassword(ctx, &ostrakapb.ChangeOwnPasswordRequest{Forwarded: true, Password: hashed})
		})
}

// storedHash returns a user's hash as this node knows it; empty if there is none.
func (s *Service) storedHash(name string) string {
	state := s.cfg.Node.State()
	if state == nil {
		return ""
	}
	user, _ := state.Auth.User(name)
	return user.PasswordHash
}

// hash returns a password in the form in which it is forwarded and stored. That is known, if the password matches it.
func (s *Service) hash(ctx context.Context, p *ostrakapb.Password, known string,
	forwarded bool) (*ostrakapb.Password, error) {
	if forwarded && password.CheckHash(p.GetHash()) == nil {
		return p, nil
	}
	switch size := len(p.GetClear()); {
	case !s.cfg.CallerOf(ctx).Secure:
		return nil, reqerr.Field("password", "is refused without TLS, except on loopback; treat this one as exposed")
	case size == 0 || size > password.BytesMax:
		return nil, reqerr.Field("password", fmt.Sprintf("must have 1 to %d bytes", password.BytesMax))
	}
	hash, err := s.cfg.Passwords.Hash(ctx, string(p.GetClear()), known)
	if err != nil { // the call has ended while it waited
		return nil, fmt.Errorf("%w: %w", raftfsm.ErrDeadline, err)
	}
	return &ostrakapb.Password{Form: &ostrakapb.Password_Hash{Hash: hash}}, nil
}

// checkNodes refuses unless every node is out of reach of plaintext from other machines. Such a node could not tell its
// peers from anybody else.
func (s *Service) checkNodes(ctx context.Context) error {
	cluster, err := s.cfg.Status(ctx, new(ostrakapb.StatusRequest))
	if err != nil {
		return err
	}
	var exposed, silent []string
	for _, n := range cluster.GetNodes() {
		switch {
		case n.GetTlsMode() == "":
			silent = append(silent, n.GetId())
		case n.GetTlsMode() != "require" && !n.GetLoopbackOnly():
			exposed = append(exposed, n.GetId())
		}
	}
	switch {
	case len(exposed) > 0:
		return refuse("plaintext from other machines is accepted by %s, so anybody could pose as a node: "+
			"first make every node require TLS (see docs/tls.md)", strings.Join(exposed, ", "))
	case len(silent) > 0:
		return fmt.Errorf("%w: %s, and every node must confirm that it requires TLS or listens only on loopback",
			control.ErrNodeUnreachable, strings.Join(silent, ", "))
	}
	return nil
}

// commit makes a change on the meta leader, and waits for the nodes.
func (s *Service) commit(ctx context.Context, meta *raftfsm.Meta,
	change func(raftfsm.Auth) (raftfsm.Auth, error)) (*ostrakapb.ChangeAuthResponse, error) {
	caller := s.cfg.CallerOf(ctx)
	answer := new(ostrakapb.ChangeAuthResponse)
	state, err := meta.Update(ctx, func(current *raftfsm.ClusterState) (*raftfsm.ClusterState, error) {
		next, err := transition(current, caller, change)
		answer.Changed = next != current
		return next, err
	})
	if errors.Is(err, errOtherPassword) { // Change, on the node that has the password, needs the newest hash
		s.awaitNodes(ctx, s.cfg.Node.State())
	}
	if err != nil {
		return nil, err
	}
	answer.PendingNodes = s.awaitNodes(ctx, state)
	return answer, nil
}

// awaitNodes waits up to a second for all nodes to apply a state's users and roles, and returns those that have not.
func (s *Service) awaitNodes(caller context.Context, state *raftfsm.ClusterState) (pending []string) {
	// The node asks in its own name, since the change may have removed the caller.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(caller, cancel)()
	request := &ostrakapb.AwaitAuthRequest{Revision: state.Auth.Revision}
	applied := control.AskEach(ctx, s.cfg.Node, state.Map, func() bool { return true },
		func(ctx context.Context, conn *grpc.ClientConn, _ shard.NodeID) (bool, error) {
			_, err := ostrakapb.NewAuthClient(conn).Await(ctx, request)
			return true, err
		})
	for i, node := range state.Map.Nodes() {
		if !applied[i] {
			pending = append(pending, string(node.ID))
		}
	}
	return pending
}

// awaitInterval is how often Await looks at the state, which a node also learns without a meta replica to signal it.
const awaitInterval = 5 * time.Millisecond

// Await implements ostrakapb.AuthServer.
func (s *Service) Await(ctx context.Context, r *ostrakapb.AwaitAuthRequest) (*ostrakapb.AwaitAuthResponse, error) {
	ticker := time.NewTicker(awaitInterval)
	defer ticker.Stop()
	for {
		if state := s.cfg.Node.State(); state != nil && state.Auth.Revision >= r.GetRevision() {
			return new(ostrakapb.AwaitAuthResponse), nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil, reqerr.Overdue(ctx)
		}
	}
}
