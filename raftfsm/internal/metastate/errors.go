package metastate

import "errors"

var (
	// ErrBadMeta: a change to the cluster's state contradicts that state.
	ErrBadMeta = errors.New("cluster change refused")
	// ErrStaleReplica: a change names a replica or an incarnation that has been replaced.
	ErrStaleReplica = errors.New("no longer part of the cluster")
	// ErrConflict: an update was computed from a state that has changed since.
	ErrConflict = errors.New("the cluster state has changed")
	// ErrLastVoter: no other voter has the data. Only `ostraka recover` helps, on a node that still has it.
	ErrLastVoter = errors.New("a group's only voter can't be replaced")
)
