package raftfsm

import "github.com/ostraka-db/ostraka/raftfsm/internal/metastate"

// The parts of ClusterState that say who may do what.
type (
	// Auth holds the cluster's users and roles. It is immutable.
	Auth = metastate.Auth
	// User is known by a client certificate with its name, or by its password.
	User = metastate.User
	// UserID identifies a user, and is never reused.
	UserID = metastate.UserID
	// Role is a named set of grants.
	Role = metastate.Role
	// Rights is a set of permissions that are not about keys.
	Rights = metastate.Rights
)

// AuthLevel is the first format level with users and roles.
const AuthLevel = metastate.AuthLevel

// The built-in administrator.
const (
	RootName = metastate.RootName
	RootID   = metastate.RootID
)

// The rights.
const (
	RightMonitor = metastate.RightMonitor
	RightAdmin   = metastate.RightAdmin
	RightBackup  = metastate.RightBackup
)

// ErrBadAuth matches every complaint about users and roles that are invalid or over a limit.
var ErrBadAuth = metastate.ErrBadAuth

// CheckAuthName accepts the name of a user or role.
func CheckAuthName(name string) error { return metastate.CheckAuthName(name) }

// EncodeAuth returns users and roles as they are stored.
func EncodeAuth(a Auth) []byte { return metastate.EncodeAuth(a) }

// DecodeAuth is the inverse of EncodeAuth. Errors: ErrBadAuth.
func DecodeAuth(data []byte) (Auth, error) { return metastate.DecodeAuth(data) }
