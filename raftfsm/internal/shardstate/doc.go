// Package shardstate is the state machine of one shard: it applies log entries to a store, and writes and reads
// snapshots.
//
// It knows nothing of Raft, disks or networks, and reads no clock, random source or map order: the same entries give
// the same state on every replica. A tool can therefore read a shard's files with this package alone.
//
//	Encoder ─► entry bytes ─► Machine.Apply ─► sessions ─► store.Store
//	                          Machine.Freeze ─► Snapshot.Persist ─► bytes ─► Machine.Load
//
// Start reading at machine.go. entry.go and snapshot.go draw the formats, and session.go explains how a retried write
// is applied once, and move.go how slots move between shards.
package shardstate
