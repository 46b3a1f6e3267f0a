package users

import (
	"context"
	"errors"
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/password"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// exportFormat is the first byte of an export. The rest is raftfsm.EncodeAuth's.
const exportFormat = 1

func encodeExport(a raftfsm.Auth) []byte {
	return append([]byte{exportFormat}, raftfsm.EncodeAuth(a)...)
}

func decodeExport(data []byte) (raftfsm.Auth, error) {
	if len(data) == 0 || data[0] != exportFormat {
		return raftfsm.Auth{}, errors.New("not an export of users and roles in a format that this build reads")
	}
	a, err := raftfsm.DecodeAuth(data[1:])
	for _, user := range a.Users {
		if user.PasswordHash != "" && password.CheckHash(user.PasswordHash) != nil {
			return raftfsm.Auth{}, fmt.Errorf("user %s: %w", user.Name, password.ErrBadHash)
		}
	}
	return a, err
}

// Export implements ostrakapb.AuthServer.
func (s *Service) Export(ctx context.Context, r *ostrakapb.ExportAuthRequest) (*ostrakapb.ExportAuthResponse, error) {
	answer, err := onLeader(ctx, s, r.GetForwarded(),
		func(_ *raftfsm.Meta, state *raftfsm.ClusterState) (*ostrakapb.ExportAuthResponse, error) {
			return &ostrakapb.ExportAuthResponse{Data: encodeExport(state.Auth)}, nil
		},
		func(leader ostrakapb.AuthClient) (*ostrakapb.ExportAuthResponse, error) {
			return leader.Export(ctx, &ostrakapb.ExportAuthRequest{Forwarded: true})
		})
	if errors.Is(err, raftfsm.ErrChangeLevel) { // such a cluster has no users
		return &ostrakapb.ExportAuthResponse{Data: encodeExport(raftfsm.Auth{})}, nil
	}
	return answer, err
}

// Import implements ostrakapb.AuthServer.
func (s *Service) Import(ctx context.Context, r *ostrakapb.ImportAuthRequest) (*ostrakapb.ImportAuthResponse, error) {
	export, err := decodeExport(r.GetData())
	if err != nil {
		return nil, reqerr.Field("data", err.Error())
	}
	return onLeader(ctx, s, r.GetForwarded(),
		func(meta *raftfsm.Meta, state *raftfsm.ClusterState) (_ *ostrakapb.ImportAuthResponse, err error) {
			answer := &ostrakapb.ImportAuthResponse{Users: uint32(len(export.Users)), Roles: uint32(len(export.Roles)),
				WasEnabled: export.Enabled}
			enable := export.Enabled && !state.Auth.Enabled && s.checkNodes(ctx) == nil
			answer.Result, err = s.commit(ctx, meta, func(a raftfsm.Auth) (raftfsm.Auth, error) {
				a, answer.Kept = merge(a, export)
				a.Enabled = a.Enabled || enable && isAdmin(a, s.cfg.CallerOf(ctx).User)
				answer.Enabled = a.Enabled
				return a, nil
			})
			return answer, err
		},
		func(leader ostrakapb.AuthClient) (*ostrakapb.ImportAuthResponse, error) {
			return leader.Import(ctx, &ostrakapb.ImportAuthRequest{Forwarded: true, Data: r.GetData()})
		})
}

// merge adds the users and roles that a lacks, and names those that it has with another definition. Since it changes
// nothing that is there, it cannot lock anybody out.
func merge(a, export raftfsm.Auth) (_ raftfsm.Auth, kept []string) {
	for _, role := range export.Roles {
		if old, ok := a.Role(role.Name); !ok {
			a = a.WithRole(role)
		} else if !sameGrants(old, role) {
			kept = append(kept, "role "+role.Name)
		}
	}
	for _, user := range export.Users {
		if old, ok := a.User(user.Name); !ok || old.Name == raftfsm.RootName && old.PasswordHash == "" {
			a = a.WithUser(user)
		} else if old.PasswordHash != user.PasswordHash || !sameSet(old.Roles, user.Roles) {
			kept = append(kept, "user "+user.Name)
		}
	}
	return a, kept
}
