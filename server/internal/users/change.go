package users

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

// refusal says why a change does not fit the users and roles, and what to do instead. It matches raftfsm.ErrBadMeta.
type refusal string

func (e refusal) Error() string        { return string(e) }
func (e refusal) Is(target error) bool { return target == raftfsm.ErrBadMeta }

func refuse(format string, args ...any) error { return refusal(fmt.Sprintf(format, args...)) }

var errOtherPassword = refuse("the user exists, and the passwords differ: use `ostraka user passwd`")

// checkChange checks what can be checked without the state, and returns the name of the user or role concerned.
func checkChange(r *ostrakapb.ChangeAuthRequest) (name string, err error) {
	takesPassword := false
	switch c := r.GetChange().(type) {
	case *ostrakapb.ChangeAuthRequest_AddRole:
		name = c.AddRole.GetName()
	case *ostrakapb.ChangeAuthRequest_GrantToRole:
		name = c.GrantToRole.GetName()
	case *ostrakapb.ChangeAuthRequest_RevokeFromRole:
		name = c.RevokeFromRole.GetName()
	case *ostrakapb.ChangeAuthRequest_RemoveRole:
		name = c.RemoveRole
	case *ostrakapb.ChangeAuthRequest_AddUser:
		name, takesPassword = c.AddUser.GetName(), true
	case *ostrakapb.ChangeAuthRequest_GrantToUser:
		name = c.GrantToUser.GetName()
	case *ostrakapb.ChangeAuthRequest_RevokeFromUser:
		name = c.RevokeFromUser.GetName()
	case *ostrakapb.ChangeAuthRequest_RemoveUser:
		name = c.RemoveUser
	case *ostrakapb.ChangeAuthRequest_SetPassword:
		name, takesPassword = c.SetPassword, true
	case *ostrakapb.ChangeAuthRequest_SetEnabled:
		name = raftfsm.RootName
	default:
		return "", reqerr.Field("change", "is missing, or of a kind that this node does not know")
	}
	if err := raftfsm.CheckAuthName(name); err != nil {
		return "", reqerr.Field("name", err.Error())
	}
	if r.GetPassword() != nil && !takesPassword {
		return "", reqerr.Field("password", "goes only with add_user and set_password")
	}
	if size := proto.Size(r); size > changeBytesMax { // sorting its lists would hold up other changes
		return "", &reqerr.LimitError{Limit: "auth_change_bytes_max", Max: changeBytesMax, Got: size}
	}
	return name, nil
}

// changeBytesMax is as much as all users and roles together may take.
const changeBytesMax = 256 << 10

// transition returns the state after a caller's change; current itself if that changes nothing. It refuses a result
// that is over a limit or locks the administrators out.
func transition(current *raftfsm.ClusterState, caller Caller,
	change func(raftfsm.Auth) (raftfsm.Auth, error)) (*raftfsm.ClusterState, error) {
	auth, err := change(current.Auth)
	if err != nil {
		return nil, err
	}
	if err := checkLockout(current.Auth, auth, caller); err != nil {
		return nil, err
	}
	next, err := current.WithAuth(auth)
	if err != nil {
		return nil, refusal(err.Error())
	}
	return next, nil
}

// apply returns the users and roles after a change that has passed checkChange, and whose password is hashed.
func apply(a raftfsm.Auth, r *ostrakapb.ChangeAuthRequest) (raftfsm.Auth, error) {
	switch c := r.GetChange().(type) {
	case *ostrakapb.ChangeAuthRequest_AddRole:
		return addRole(a, decodeRole(c.AddRole))
	case *ostrakapb.ChangeAuthRequest_GrantToRole:
		return grantToRole(a, decodeRole(c.GrantToRole))
	case *ostrakapb.ChangeAuthRequest_RevokeFromRole:
		return revokeFromRole(a, decodeRole(c.RevokeFromRole))
	case *ostrakapb.ChangeAuthRequest_RemoveRole:
		return removeRole(a, c.RemoveRole)
	case *ostrakapb.ChangeAuthRequest_AddUser:
		return addUser(a, raftfsm.User{Name: c.AddUser.GetName(), Roles: c.AddUser.GetRoles(),
			PasswordHash: r.GetPassword().GetHash()})
	case *ostrakapb.ChangeAuthRequest_GrantToUser:
		return changeRoles(a, c.GrantToUser, union)
	case *ostrakapb.ChangeAuthRequest_RevokeFromUser:
		return changeRoles(a, c.RevokeFromUser, without)
	case *ostrakapb.ChangeAuthRequest_RemoveUser:
		if c.RemoveUser == raftfsm.RootName {
			return a, refuse("root cannot be removed; `ostraka user passwd root --remove` removes its password")
		}
		return a.WithoutUser(c.RemoveUser), nil
	case *ostrakapb.ChangeAuthRequest_SetPassword:
		return setPassword(a, c.SetPassword, r.GetPassword().GetHash())
	case *ostrakapb.ChangeAuthRequest_SetEnabled:
		a.Enabled = c.SetEnabled
		return a, nil
	}
	return a, errors.New("unchecked change")
}

func addRole(a raftfsm.Auth, role raftfsm.Role) (raftfsm.Auth, error) {
	if old, ok := a.Role(role.Name); ok && !sameGrants(old, role) {
		return a, refuse("role %s exists with other grants: use `ostraka role grant` or `ostraka role revoke`",
			role.Name)
	}
	return a.WithRole(role), nil
}

func grantToRole(a raftfsm.Auth, grants raftfsm.Role) (raftfsm.Auth, error) {
	role, ok := a.Role(grants.Name)
	if !ok {
		return a, noRole(grants.Name)
	}
	role.Read, role.Write = union(role.Read, grants.Read), union(role.Write, grants.Write)
	role.Rights |= grants.Rights
	return a.WithRole(role), nil
}

func revokeFromRole(a raftfsm.Auth, grants raftfsm.Role) (raftfsm.Auth, error) {
	role, ok := a.Role(grants.Name)
	if !ok {
		return a, noRole(grants.Name)
	}
	var readErr, writeErr error
	role.Read, readErr = revokePrefixes(role.Read, grants.Read)
	role.Write, writeErr = revokePrefixes(role.Write, grants.Write)
	role.Rights &^= grants.Rights
	return a.WithRole(role), cmp.Or(readErr, writeErr)
}

// revokePrefixes refuses to revoke a part of a prefix, which would seem to succeed and take nothing away.
func revokePrefixes(held, revoked []string) ([]string, error) {
	left := without(held, revoked)
	for _, prefix := range without(revoked, held) {
		for _, wider := range left {
			if strings.HasPrefix(prefix, wider) {
				return nil, refuse("%.80q is a part of the role's prefix %.80q: revoke that, and grant narrower ones",
					prefix, wider)
			}
		}
	}
	return left, nil
}

func removeRole(a raftfsm.Auth, name string) (raftfsm.Auth, error) {
	for _, user := range a.Users {
		if slices.Contains(user.Roles, name) {
			return a, refuse("user %s has the role: first run `ostraka user revoke %[1]s --role %s`", user.Name, name)
		}
	}
	return a.WithoutRole(name), nil
}

func addUser(a raftfsm.Auth, user raftfsm.User) (raftfsm.Auth, error) {
	old, exists := a.User(user.Name)
	switch root := user.Name == raftfsm.RootName; {
	case root && len(user.Roles) > 0:
		return a, errRootRoles
	case root && old.PasswordHash == "": // as good as new
	case exists && !sameSet(old.Roles, user.Roles):
		return a, refuse("user %s exists with other roles: use `ostraka user grant` or `ostraka user revoke`",
			user.Name)
	case exists && old.PasswordHash != user.PasswordHash:
		return a, errOtherPassword
	}
	return a.WithUser(user), checkRolesExist(a, user.Roles)
}

var errRootRoles = refuse("root has every right, and takes no roles")

// changeRoles gives a user the combination of its roles and the request's.
func changeRoles(a raftfsm.Auth, r *ostrakapb.User, combine func(a, b []string) []string) (raftfsm.Auth, error) {
	user, ok := a.User(r.GetName())
	switch {
	case !ok:
		return a, noUser(r.GetName())
	case user.Name == raftfsm.RootName:
		return a, errRootRoles
	}
	user.Roles = combine(user.Roles, r.GetRoles())
	return a.WithUser(user), checkRolesExist(a, r.GetRoles()) // a misspelled role must not pass for revoked
}

func setPassword(a raftfsm.Auth, name, hash string) (raftfsm.Auth, error) {
	user, ok := a.User(name)
	if !ok {
		return a, noUser(name)
	}
	user.PasswordHash = hash
	return a.WithUser(user), nil
}

func checkRolesExist(a raftfsm.Auth, names []string) error {
	for _, name := range names {
		if _, ok := a.Role(name); !ok {
			return noRole(name)
		}
	}
	return nil
}

func noRole(name string) error {
	return refuse("there is no role %.80q: see `ostraka role list` and `ostraka role add`", name)
}

func noUser(name string) error {
	return refuse("there is no user %.80q: see `ostraka user list` and `ostraka user add`", name)
}

// checkLockout refuses a change after which no administrator is known to be able to log in. Root's certificate counts
// only if the caller has shown it: the cluster cannot know whether there is one, or a CA key to make one with.
func checkLockout(before, after raftfsm.Auth, caller Caller) error {
	reachable := func(a raftfsm.Auth) bool {
		byPassword := func(u raftfsm.User) bool { return u.PasswordHash != "" && isAdmin(a, u.Name) }
		return caller.Certificate && isAdmin(a, caller.User) || slices.ContainsFunc(a.Users, byPassword)
	}
	switch {
	case !after.Enabled || reachable(after):
		return nil
	case !before.Enabled:
		return refuse("no administrator could log in afterwards: run this with root's certificate (--certs-dir), " +
			"or first give root a password with `ostraka user passwd root`")
	case reachable(before):
		return refuse("no administrator could log in afterwards: make this change with root's certificate, " +
			"or first give another administrator a password")
	}
	return nil // a user who is no administrator changes its own password
}

func isAdmin(a raftfsm.Auth, name string) bool {
	user, ok := a.User(name)
	return ok && a.Grants(user).Rights.Has(raftfsm.RightAdmin)
}

func sameGrants(a, b raftfsm.Role) bool {
	return a.Rights == b.Rights && sameSet(a.Read, b.Read) && sameSet(a.Write, b.Write)
}

func sameSet(a, b []string) bool { return len(without(a, b)) == 0 && len(without(b, a)) == 0 }

func union(a, b []string) []string { return slices.Concat(a, b) }

func without(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) })
}
