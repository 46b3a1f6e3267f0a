package metastate

import "errors"

var (
	// ErrBadMeta: a change to the cluster's state contradicts that state.
	ErrBadMeta = errors.New("cluster change refused")
	// ErrStaleReplica: a change names a replica, or a start of a node, that the cluster has gone on from.
	ErrStaleReplica = errors.New("no longer part of the cluster")
	// ErrLastVoter: there is nobody whom the replica could be replaced from. Only `ostraka recover` helps, on a node that
	// still has the data.
	ErrLastVoter = errors.New("a group's only voter can't be replaced")
)
