package metastate

// UnfinishedRestore records a restore from a backup that has begun and not finished. The cluster only keeps it, for
// the command that does the work. The zero value means that there is none.
type UnfinishedRestore struct {
	// Floor is the version that all write counters were raised to. It identifies the restore.
	Floor uint64 `msgpack:"f"`
	// Backup is the backup's ID, Point names the exact state, and Request is how the operator asked for it.
	Backup  string `msgpack:"b"`
	Point   string `msgpack:"p"`
	Request string `msgpack:"r"`
	// Done counts the backup's first items, which need not be written again.
	Done uint64 `msgpack:"d"`
}

// IsZero keeps the field out of the states of a cluster below level 4.
func (r UnfinishedRestore) IsZero() bool { return r == UnfinishedRestore{} }
