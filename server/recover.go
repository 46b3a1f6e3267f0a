package server

import (
	"log/slog"

	"github.com/ostraka-db/ostraka/server/internal/recovery"
)

// Errors of a recovery.
var (
	// ErrRecovery means that the directories are not those of one cluster's nodes, or hold too little.
	ErrRecovery = recovery.ErrImpossible
	// ErrRecoveryUnfinished means that a recovery of the data directory was begun and not finished.
	ErrRecoveryUnfinished = recovery.ErrUnfinished
)

type (
	// Recovery rebuilds a cluster from the data directories of stopped nodes. Its field Report says what its method
	// Run will do. The directories are locked until Close.
	Recovery = recovery.Recovery
	// RecoveryReport is what `ostraka recover --json` prints.
	RecoveryReport = recovery.RecoveryReport
	// RecoveredNode is a node whose data directory was given.
	RecoveredNode = recovery.RecoveredNode
	// RecoveredGroup is one Raft group's part of a recovery.
	RecoveredGroup = recovery.RecoveredGroup
	// RecoveredSlots are slots whose owner or contents a move has left in doubt.
	RecoveredSlots = recovery.RecoveredSlots
)

// What a recovery may lose of a group.
const (
	// LossNone: a majority of its voters survived, and with it every acknowledged write.
	LossNone = recovery.LossNone
	// LossPossible: writes that only the lost replicas had are gone.
	LossPossible = recovery.LossPossible
	// LossAll: no replica survived, and the shard starts empty.
	LossAll = recovery.LossAll
)

// Which copy of some slots a recovery keeps.
const (
	// CopyServed is one that its shard served.
	CopyServed = recovery.CopyServed
	// CopyMoving is one that was set aside for a move.
	CopyMoving = recovery.CopyMoving
	// CopyOutdated is one from before a move to a shard that has no surviving copy.
	CopyOutdated = recovery.CopyOutdated
	// CopyNone means that no shard has one.
	CopyNone = recovery.CopyNone
)

// OpenRecovery inspects the data directories of stopped nodes, and changes them no more than a start would. With
// emptyShards, shards without a surviving replica start empty; without, they are an error. Errors: ErrRecovery,
// disk.ErrLocked for a running node, and those of opening a data directory.
func OpenRecovery(dirs []string, emptyShards bool, log *slog.Logger) (*Recovery, error) {
	return recovery.Open(dirs, emptyShards, log)
}
