package metastate

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
)

// AuthLevel is the first format level with users and roles.
const AuthLevel = 4

// Auth holds the cluster's users and roles. It is immutable, and its zero value has only root and is disabled.
type Auth struct {
	// Enabled means that callers must authenticate, and may do only what their roles grant.
	Enabled bool `msgpack:"e,omitempty"`
	// Revision rises with every change of Auth, so that what was derived from it can be cached.
	Revision uint64 `msgpack:"v,omitempty"`
	// Users are in order of name. Root is among them only while it has a password: look users up with User.
	Users []User `msgpack:"u,omitempty"`
	// Roles are in order of name.
	Roles []Role `msgpack:"r,omitempty"`
	// LastUser is the highest ID that was given to a user other than root.
	LastUser UserID `msgpack:"l,omitempty"`
}

// UserID identifies a user. It is never reused, so a user who is removed and added again inherits no connection or
// session. It is never 0.
type UserID uint64

// The built-in administrator. It always exists, has every right on every key, and has no roles.
const (
	RootName        = "root"
	RootID   UserID = 1
)

// User is known by a client certificate with its name, or by its password.
type User struct {
	Name  string   `msgpack:"n"`
	ID    UserID   `msgpack:"i"`
	Roles []string `msgpack:"r,omitempty"` // sorted
	// PasswordHash is an argon2id hash in PHC string format; empty if the user has no password.
	PasswordHash string `msgpack:"p,omitempty"`
	// SessionSalt goes into the IDs of the user's sessions. It is ID for a user who was added while Auth was enabled,
	// and otherwise 0: a client may have been running under the name already, and its sessions must not change.
	SessionSalt uint64 `msgpack:"s,omitempty"`
}

// Role is a named set of grants.
type Role struct {
	Name string `msgpack:"n"`
	// Read and Write are sorted key prefixes, of any bytes. The empty prefix covers every key. Neither implies the
	// other.
	Read   []string `msgpack:"r,omitempty"`
	Write  []string `msgpack:"w,omitempty"`
	Rights Rights   `msgpack:"x,omitempty"`
}

// Rights is a set of permissions that are not about keys.
type Rights uint8

// The rights.
const (
	RightMonitor Rights = 1 << iota // status and metrics
	RightAdmin                      // changes of the cluster, its users and its roles
	RightBackup                     // reading everything for a backup, password hashes included

	allRights = RightMonitor | RightAdmin | RightBackup
)

// Has reports whether r includes all of want.
func (r Rights) Has(want Rights) bool { return r&want == want }

// Limits of Auth. Every change of the cluster logs the whole state, so it must stay small.
const (
	UsersMax        = 1024
	RolesMax        = 1024
	RolesPerUserMax = 32
	PrefixesMax     = 256 // per role, for reading and for writing each
	PrefixBytesMax  = 1024
	AuthBytesMax    = 256 << 10 // as encoded
)

// ErrBadAuth matches every complaint about users and roles that are invalid or over a limit.
var ErrBadAuth = errors.New("invalid users or roles")

// A name has no colon, which ends the name in Basic credentials, and is safe as a file name and on a terminal.
var namePattern = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._@-]{0,63}$`)

// CheckAuthName accepts the name of a user or role.
func CheckAuthName(name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%.80q is not a valid name: use 1 to 64 ASCII letters, digits, '_', '.', '@' or '-', "+
			"and none of the last three first", name)
	}
	return nil
}

// User looks a user up. It always finds root.
func (a *Auth) User(name string) (User, bool) {
	if at, ok := a.findUser(name); ok {
		return a.Users[at], true
	}
	if name == RootName {
		return User{Name: RootName, ID: RootID}, true
	}
	return User{}, false
}

// Role looks a role up.
func (a *Auth) Role(name string) (Role, bool) {
	if at, ok := a.findRole(name); ok {
		return a.Roles[at], true
	}
	return Role{}, false
}

// Grants returns the union of a user's roles, as a role without a name. RightAdmin and RightBackup each
// bring RightMonitor with them.
func (a *Auth) Grants(u User) Role {
	if u.Name == RootName {
		return Role{Read: []string{""}, Write: []string{""}, Rights: allRights}
	}
	var all Role
	for _, name := range u.Roles {
		role, _ := a.Role(name)
		all.Read, all.Write = append(all.Read, role.Read...), append(all.Write, role.Write...)
		all.Rights |= role.Rights
	}
	if all.Rights&(RightAdmin|RightBackup) != 0 {
		all.Rights |= RightMonitor
	}
	all.Read, all.Write = sortedSet(all.Read), sortedSet(all.Write)
	return all
}

// WithUser adds a user or replaces the one of that name. It sets ID and SessionSalt itself.
func (a Auth) WithUser(u User) Auth {
	if old, ok := a.User(u.Name); ok {
		u.ID, u.SessionSalt = old.ID, old.SessionSalt
	} else {
		a.LastUser = max(a.LastUser, RootID) + 1
		u.ID, u.SessionSalt = a.LastUser, 0
		if a.Enabled {
			u.SessionSalt = uint64(u.ID)
		}
	}
	u.Roles = sortedSet(u.Roles)
	a = a.WithoutUser(u.Name)
	if u.Name != RootName || u.PasswordHash != "" || len(u.Roles) > 0 {
		at, _ := a.findUser(u.Name)
		a.Users = slices.Concat(a.Users[:at], []User{u}, a.Users[at:])
	}
	return a
}

// WithoutUser removes a user, if it exists. Root loses only its password.
func (a Auth) WithoutUser(name string) Auth {
	if at, ok := a.findUser(name); ok {
		a.Users = slices.Concat(a.Users[:at], a.Users[at+1:])
	}
	return a
}

// WithRole adds a role or replaces the one of that name.
func (a Auth) WithRole(r Role) Auth {
	r.Read, r.Write = sortedSet(r.Read), sortedSet(r.Write)
	a = a.WithoutRole(r.Name)
	at, _ := a.findRole(r.Name)
	a.Roles = slices.Concat(a.Roles[:at], []Role{r}, a.Roles[at:])
	return a
}

// WithoutRole removes a role, if it exists. The result is not valid while a user has the role.
func (a Auth) WithoutRole(name string) Auth {
	if at, ok := a.findRole(name); ok {
		a.Roles = slices.Concat(a.Roles[:at], a.Roles[at+1:])
	}
	return a
}

// WithAuth returns the state with other users and roles, at the next revision; s itself if they are the same.
// Errors: ErrBadAuth.
func (s *ClusterState) WithAuth(a Auth) (*ClusterState, error) {
	a.Revision = s.Auth.Revision
	if slices.Equal(EncodeAuth(a), EncodeAuth(s.Auth)) {
		return s, nil
	}
	a.Revision++
	if err := a.check(); err != nil {
		return nil, err
	}
	next := *s
	next.Auth = a
	return &next, nil
}

// EncodeAuth returns users and roles as they are stored.
func EncodeAuth(a Auth) []byte {
	data, err := msgpack.Marshal(&a)
	if err != nil {
		panic(err) // every field has a type that msgpack encodes
	}
	return data
}

// DecodeAuth is the inverse of EncodeAuth. Errors: ErrBadAuth.
func DecodeAuth(data []byte) (Auth, error) {
	if len(data) > AuthBytesMax {
		return Auth{}, errAuthTooLarge
	}
	var a Auth
	if err := codec.Unmarshal(data, &a); err != nil {
		return Auth{}, fmt.Errorf("%w: %w", ErrBadAuth, err)
	}
	if err := a.check(); err != nil {
		return Auth{}, err
	}
	return a, nil
}

var errAuthTooLarge = fmt.Errorf("%w: together they may take at most %d KiB", ErrBadAuth, AuthBytesMax>>10)

func (a *Auth) check() error {
	if len(a.Users) > UsersMax || len(a.Roles) > RolesMax {
		return fmt.Errorf("%w: a cluster has at most %d users and %d roles", ErrBadAuth, UsersMax, RolesMax)
	}
	for i, r := range a.Roles {
		if i > 0 && a.Roles[i-1].Name >= r.Name {
			return fmt.Errorf("%w: roles are out of order", ErrBadAuth)
		}
		if err := r.check(); err != nil {
			return fmt.Errorf("%w: %w", ErrBadAuth, err)
		}
	}
	for i, u := range a.Users {
		if i > 0 && a.Users[i-1].Name >= u.Name {
			return fmt.Errorf("%w: users are out of order", ErrBadAuth)
		}
		if err := a.checkUser(u); err != nil {
			return fmt.Errorf("%w: %w", ErrBadAuth, err)
		}
	}
	if len(EncodeAuth(*a)) > AuthBytesMax {
		return errAuthTooLarge
	}
	return nil
}

func (r *Role) check() error {
	if err := CheckAuthName(r.Name); err != nil {
		return err
	}
	tooLong := func(prefix string) bool { return len(prefix) > PrefixBytesMax }
	switch {
	case !allRights.Has(r.Rights):
		return fmt.Errorf("role %s has an unknown right", r.Name)
	case len(r.Read) > PrefixesMax || len(r.Write) > PrefixesMax:
		return fmt.Errorf("role %s: a role has at most %d read and %[2]d write prefixes", r.Name, PrefixesMax)
	case slices.ContainsFunc(r.Read, tooLong) || slices.ContainsFunc(r.Write, tooLong):
		return fmt.Errorf("role %s: a prefix has at most %d bytes", r.Name, PrefixBytesMax)
	}
	return nil
}

func (a *Auth) checkUser(u User) error {
	if err := CheckAuthName(u.Name); err != nil {
		return err
	}
	switch root := u.Name == RootName; {
	case u.ID == 0, root != (u.ID == RootID), !root && u.ID > a.LastUser:
		return fmt.Errorf("user %s has the invalid ID %d", u.Name, u.ID)
	case root && len(u.Roles) > 0:
		return errors.New("root has every right, and takes no roles")
	case len(u.Roles) > RolesPerUserMax:
		return fmt.Errorf("user %s: a user has at most %d roles", u.Name, RolesPerUserMax)
	}
	for _, role := range u.Roles {
		if _, ok := a.findRole(role); !ok {
			return fmt.Errorf("user %s has the role %.80q, which does not exist", u.Name, role)
		}
	}
	return nil
}

func (a *Auth) findUser(name string) (int, bool) {
	return slices.BinarySearchFunc(a.Users, name,
		func(u User, name string) int { return strings.Compare(u.Name, name) })
}

func (a *Auth) findRole(name string) (int, bool) {
	return slices.BinarySearchFunc(a.Roles, name,
		func(r Role, name string) int { return strings.Compare(r.Name, name) })
}

// sortedSet returns a sorted copy without duplicates.
func sortedSet(all []string) []string { return slices.Compact(slices.Sorted(slices.Values(all))) }
