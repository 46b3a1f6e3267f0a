package client

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// Role is a named set of grants.
type Role struct {
	// Name has 1 to 64 ASCII letters, digits, '_', '.', '@' or '-', and does not begin with one of the last three.
	Name string
	// Read and Write are key prefixes, of any bytes. The empty prefix covers every key. Neither implies the other.
	Read, Write []string
	// Monitor allows status and metrics. Admin allows changes of the cluster, its users and its roles. Backup allows
	// reading everything. The last two include Monitor.
	Monitor, Admin, Backup bool
}

// User is known by a client certificate with its name, or by its password.
type User struct {
	Name        string   `json:"name"`
	Roles       []string `json:"roles"`
	HasPassword bool     `json:"has_password"`
}

// AuthList is a cluster's users and roles, in order of name. Root is always among the users.
type AuthList struct {
	Enabled bool
	Users   []User
	Roles   []Role
}

// Identity is who a node takes a client for.
type Identity struct {
	// AuthEnabled reports that the cluster enforces grants. Otherwise anybody may do anything.
	AuthEnabled bool
	// User has no name if the client is anonymous.
	User User
	// Method is "certificate" or "password"; empty if the client is anonymous.
	Method string
	// Grants is the union of the user's roles. It has no name.
	Grants Role
}

// AuthChange is the result of a change of users or roles.
//
// Every such change needs the admin right and is idempotent. It retries until its deadline while there is no leader,
// and returns once every reachable node has applied it. Errors: [ErrInvalid] or [ErrRefused] with the reason, for
// example that no administrator could log in afterwards; [ErrUnsupported] below format level 4; [ErrUnavailable];
// [ErrOutcomeUnknown].
type AuthChange struct {
	// Changed is false if things were so already, perhaps through an earlier attempt of the same call.
	Changed bool `json:"changed"`
	// PendingNodes did not confirm the change in time. They apply it once they hear from the meta leader.
	PendingNodes []string `json:"pending_nodes,omitempty"`
}

// AuthImport is the result of [Admin.ImportAuth].
type AuthImport struct {
	AuthChange
	// Users and Roles count those in the export.
	Users int `json:"users"`
	Roles int `json:"roles"`
	// Kept names those that the cluster has with another definition, as "user NAME" or "role NAME".
	Kept []string `json:"kept,omitempty"`
	// WasEnabled and Enabled say whether authentication was on at the export, and whether it is now.
	WasEnabled bool `json:"was_enabled"`
	Enabled    bool `json:"enabled"`
}

// WhoAmI tells whether authentication is on, and what this client may do. It needs no right.
func (a *Admin) WhoAmI(ctx context.Context) (Identity, error) {
	resp, err := callAuth(ctx, a, false, ostrakapb.AuthClient.WhoAmI, new(ostrakapb.WhoAmIRequest))
	return Identity{AuthEnabled: resp.GetEnabled(), User: userFromProto(resp.GetUser()), Method: resp.GetMethod(),
		Grants: roleFromProto(resp.GetGrants())}, err
}

// ListAuth returns all users and roles. It needs the admin right.
func (a *Admin) ListAuth(ctx context.Context) (AuthList, error) {
	resp, err := callAuth(ctx, a, false, ostrakapb.AuthClient.List, new(ostrakapb.ListAuthRequest))
	list := AuthList{Enabled: resp.GetEnabled()}
	for _, u := range resp.GetUsers() {
		list.Users = append(list.Users, userFromProto(u))
	}
	for _, r := range resp.GetRoles() {
		list.Roles = append(list.Roles, roleFromProto(r))
	}
	return list, err
}

// AddRole creates a role. It is refused if the role exists with other grants. See [AuthChange].
func (a *Admin) AddRole(ctx context.Context, role Role) (AuthChange, error) {
	return a.changeAuth(ctx, &authRequest{Change: &ostrakapb.ChangeAuthRequest_AddRole{AddRole: role.proto()}})
}

// GrantToRole adds prefixes and rights to the role that grants names. See [AuthChange].
func (a *Admin) GrantToRole(ctx context.Context, grants Role) (AuthChange, error) {
	change := &ostrakapb.ChangeAuthRequest_GrantToRole{GrantToRole: grants.proto()}
	return a.changeAuth(ctx, &authRequest{Change: change})
}

// RevokeFromRole takes prefixes and rights from the role that grants names. A part of a prefix cannot be revoked. See
// [AuthChange].
func (a *Admin) RevokeFromRole(ctx context.Context, grants Role) (AuthChange, error) {
	change := &ostrakapb.ChangeAuthRequest_RevokeFromRole{RevokeFromRole: grants.proto()}
	return a.changeAuth(ctx, &authRequest{Change: change})
}

// RemoveRole deletes a role. It is refused while a user has it. See [AuthChange].
func (a *Admin) RemoveRole(ctx context.Context, name string) (AuthChange, error) {
	return a.changeAuth(ctx, &authRequest{Change: &ostrakapb.ChangeAuthRequest_RemoveRole{RemoveRole: name}})
}

// AddUser creates a user, whose name follows the rule for a [Role]'s. With an empty password the user can log in only
// with a certificate. It is refused if the user exists with other roles or another password. See [AuthChange].
func (a *Admin) AddUser(ctx context.Context, name, password string, roles ...string) (AuthChange, error) {
	change := &ostrakapb.ChangeAuthRequest_AddUser{AddUser: &ostrakapb.User{Name: name, Roles: roles}}
	if password == "" {
		return a.changeAuth(ctx, &authRequest{Change: change})
	}
	return a.changeAuth(ctx, &authRequest{Change: change, Password: clearPassword(password)})
}

// GrantToUser gives roles to a user. See [AuthChange].
func (a *Admin) GrantToUser(ctx context.Context, name string, roles ...string) (AuthChange, error) {
	change := &ostrakapb.ChangeAuthRequest_GrantToUser{GrantToUser: &ostrakapb.User{Name: name, Roles: roles}}
	return a.changeAuth(ctx, &authRequest{Change: change})
}

// RevokeFromUser takes roles from a user. See [AuthChange].
func (a *Admin) RevokeFromUser(ctx context.Context, name string, roles ...string) (AuthChange, error) {
	change := &ostrakapb.ChangeAuthRequest_RevokeFromUser{RevokeFromUser: &ostrakapb.User{Name: name, Roles: roles}}
	return a.changeAuth(ctx, &authRequest{Change: change})
}

// RemoveUser deletes a user, and ends its access on open connections too. See [AuthChange].
func (a *Admin) RemoveUser(ctx context.Context, name string) (AuthChange, error) {
	return a.changeAuth(ctx, &authRequest{Change: &ostrakapb.ChangeAuthRequest_RemoveUser{RemoveUser: name}})
}

// SetPassword sets a user's password, of 1 to 1024 bytes. Connections that logged in with another lose their access.
// See [AuthChange].
func (a *Admin) SetPassword(ctx context.Context, name, password string) (AuthChange, error) {
	change := &ostrakapb.ChangeAuthRequest_SetPassword{SetPassword: name}
	return a.changeAuth(ctx, &authRequest{Change: change, Password: clearPassword(password)})
}

// RemovePassword leaves a user only certificates to log in with. See [AuthChange].
func (a *Admin) RemovePassword(ctx context.Context, name string) (AuthChange, error) {
	return a.changeAuth(ctx, &authRequest{Change: &ostrakapb.ChangeAuthRequest_SetPassword{SetPassword: name}})
}

// ChangeOwnPassword is [Admin.SetPassword] for the user of [WithPassword], and needs no right. Afterwards this Admin
// has the wrong password: make a new one.
func (a *Admin) ChangeOwnPassword(ctx context.Context, password string) (AuthChange, error) {
	req := &ostrakapb.ChangeOwnPasswordRequest{Password: clearPassword(password)}
	resp, err := callAuth(ctx, a, true, ostrakapb.AuthClient.ChangeOwnPassword, req)
	return authChangeFromProto(resp.GetResult()), err
}

// EnableAuth makes the cluster require a login and enforce grants. It is refused unless this client has an
// administrator's certificate or an administrator has a password, and unless every node requires TLS or listens only
// on loopback. See [AuthChange].
func (a *Admin) EnableAuth(ctx context.Context) (AuthChange, error) {
	return a.changeAuth(ctx, &authRequest{Change: &ostrakapb.ChangeAuthRequest_SetEnabled{SetEnabled: true}})
}

// DisableAuth lets anybody do anything again. Users and roles are kept. See [AuthChange].
func (a *Admin) DisableAuth(ctx context.Context) (AuthChange, error) {
	return a.changeAuth(ctx, &authRequest{Change: &ostrakapb.ChangeAuthRequest_SetEnabled{}})
}

// ExportAuth returns the users, roles and password hashes in an opaque form for [Admin.ImportAuth]. It needs the backup
// right. Errors: [ErrUnavailable]; [ErrUnsupported] from a node whose build has no users.
func (a *Admin) ExportAuth(ctx context.Context) ([]byte, error) {
	resp, err := callAuth(ctx, a, false, ostrakapb.AuthClient.Export, new(ostrakapb.ExportAuthRequest))
	return resp.GetData(), err
}

// ImportAuth adds the users and roles of an export that the cluster lacks, and changes none that it has. If
// authentication was on, it turns it on, provided that this client stays an administrator and [Admin.EnableAuth] would
// succeed. See [AuthChange].
func (a *Admin) ImportAuth(ctx context.Context, export []byte) (AuthImport, error) {
	resp, err := callAuth(ctx, a, true, ostrakapb.AuthClient.Import, &ostrakapb.ImportAuthRequest{Data: export})
	return AuthImport{AuthChange: authChangeFromProto(resp.GetResult()), Users: int(resp.GetUsers()),
		Roles: int(resp.GetRoles()), Kept: resp.GetKept(), WasEnabled: resp.GetWasEnabled(),
		Enabled: resp.GetEnabled()}, err
}

type authRequest = ostrakapb.ChangeAuthRequest

func (a *Admin) changeAuth(ctx context.Context, req *authRequest) (AuthChange, error) {
	if _, err := proto.Marshal(req); err != nil { // gRPC would report it as a failure of the connection
		return AuthChange{}, &InvalidError{Field: "name", Message: "is not valid UTF-8"}
	}
	resp, err := callAuth(ctx, a, true, ostrakapb.AuthClient.Change, req)
	return authChangeFromProto(resp), err
}

// callAuth is callCluster for the Auth service. It passes over nodes to which the request's password must not be sent.
func callAuth[Req, Resp any](ctx context.Context, a *Admin, changes bool,
	method func(ostrakapb.AuthClient, context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (resp Resp, err error) {
	carrier, ok := any(req).(interface{ GetPassword() *ostrakapb.Password })
	secret := ok && carrier.GetPassword() != nil
	if secret && !slices.ContainsFunc(a.endpoints, a.cfg.keepsSecrets) {
		return resp, plaintextError(a.endpoints[0])
	}
	err = a.callMember(ctx, changes, func(ctx context.Context, n *node) (err error) {
		if secret && !a.cfg.keepsSecrets(n.address) {
			return fmt.Errorf("%v", plaintextError(n.address)) // this node is unavailable; the argument is not invalid
		}
		resp, err = method(ostrakapb.NewAuthClient(n.conn), ctx, req)
		return err
	})
	return resp, err
}

func clearPassword(password string) *ostrakapb.Password {
	return &ostrakapb.Password{Form: &ostrakapb.Password_Clear{Clear: []byte(password)}}
}

func (r Role) proto() *ostrakapb.Role {
	return &ostrakapb.Role{Name: r.Name, Read: convertAll[[]byte](r.Read), Write: convertAll[[]byte](r.Write),
		Monitor: r.Monitor, Admin: r.Admin, Backup: r.Backup}
}

func roleFromProto(p *ostrakapb.Role) Role {
	return Role{Name: p.GetName(), Read: convertAll[string](p.GetRead()), Write: convertAll[string](p.GetWrite()),
		Monitor: p.GetMonitor(), Admin: p.GetAdmin(), Backup: p.GetBackup()}
}

func convertAll[To, From string | []byte](all []From) (converted []To) {
	for _, one := range all {
		converted = append(converted, To(one))
	}
	return converted
}

func userFromProto(p *ostrakapb.User) User {
	return User{Name: p.GetName(), Roles: append([]string{}, p.GetRoles()...), HasPassword: p.GetHasPassword()}
}

func authChangeFromProto(p *ostrakapb.ChangeAuthResponse) AuthChange {
	return AuthChange{Changed: p.GetChanged(), PendingNodes: p.GetPendingNodes()}
}
