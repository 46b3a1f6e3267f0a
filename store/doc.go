// Package store is the memory of one replica: its keys, values, versions and expiry times, found through
// one table per slot, with one index of all keys in order.
//
// It refuses to know about consensus, the network, shards and how a key hashes: the caller passes the
// slot in. It imports the standard library and leaf data structures only.
//
// # Determinism
//
// Replicas of a shard feed the same operations to their stores and must end up equal, byte for byte.
// So nothing here reads a clock, a random source or the order of a map on the way to a result: time
// arrives by SetTime, out of the log. Two things besides the operations decide results, and must
// therefore be the same on all replicas of a shard: the owned and hidden slots, and the Limits. Limits taken
// from a node's own configuration would make replicas differ; build stores with MaxLimits, or with limits
// that are themselves replicated, and let a narrower bound travel inside the op (Op.ValueBytesMax).
//
// # The lifecycle of a store
//
//	New ──Own──► SetTime, Apply, Reap … ──Freeze──► View ──Slot, Slot, …──► Close
//	                                                          │ items
//	NewBuilder ──Own, Put, Put, …──Finish──► another Store ◄──┘
//
// A store is never emptied or refilled: a restore builds another one aside and the caller swaps
// pointers. Readers of the old one finish undisturbed.
//
// # Moving slots
//
//	source   Export ─ Next, Next, … ─ Hide ─ Next ───────────► Disown
//	                    │                     │
//	target   Hide ─── Import, Import, … ─── Import ─ Reveal
//
// A hidden slot is part of the state, but is not served: see slots.go, then export.go and import.go.
//
// # Batches
//
// An OpBatch does several ops on keys of one slot, or none: see Batch. It is worked out beside the store first, so that nothing is
// ever undone, and written while no reader looks.
//
// # Transactions and collections
//
// A Tx reads and writes keys of any served slots, and commits at one version; Redis commands are evaluated through it.
// A collection is a typed item, its Head, and pages under reserved keys: see head.go and pages.go.
//
// # Transactions across shards
//
// Their slots are locked (slotlock.go), and their items are fetched (fetch.go) into a Scratch store, where they are
// evaluated. Each shard then applies its part of their effects (effect.go).
//
// # Time and expiry
//
// A key with an expiry time is expired from the moment the store's time reaches it. It then reads as
// missing and every operation treats it as missing, but its bytes stay, and stay counted, until Reap, a
// logged operation itself, removes it. Whether a key is expired is decided by the store's time alone. A
// caller whose own clock is ahead looks at Meta.ExpiresAt and commits a time before it calls a key expired.
//
// # History
//
// A store may note its changes in a History (KeepHistory), from which others follow it. It is no part of the store's state: two
// stores are equal whatever their histories hold. Slots that come or go, and imports, are not noted; Mark notes
// what the caller wants followers to know of them.
//
// # Goroutines
//
// One goroutine writes: Own, Hide, Reveal, Disown, Import, SetTime, RaiseVersion, Mark, Apply, Reap, ReapEarliest, Freeze and
// KeepHistory belong to it, and History.Publish. Any number of goroutines read beside it: Lookup, Get, Peek, Inspect,
// Scan, Export, Warm, Due, DueSlots, NextExpiry, Coldest, FirstToExpire, Owns and the statistics. A View may be used
// and closed from any one goroutine. The package starts no goroutine, but for a Builder of a large store.
//
// The writer works a change out before it takes the lock (nobody else can change what it read), so a value is hashed, and a large
// one copied, while readers go on. Readers copy small values out while they hold the lock, since items move; large values
// are replaced, never modified, and copied after it.
//
// # Memory
//
//	Store
//	 ├ table per slot ──► internal/hashindex ──┐ blocks of references by hash
//	 ├ byKey, deadlines ► internal/order ──────┤ nodes of references in order   ──► items: header, key, value in a cell,
//	 ├ byHash ──────────► internal/order ──────┤ the same, for crowded slots        in internal/arena; large values beside
//	 └ View.kept                               ┘
//
// An item lies in one place, outside of the Go heap, and everything else holds its 32-bit reference; so a key of 16 bytes and
// a value of 128 take 172 bytes, and the garbage collector walks nothing. An item moves when it is given a value of another
// size, and when its page has become too empty; the store then changes the reference in all indexes. Where things lie depends on a
// replica's own history and on its process's hash seed, and must show in nothing but MemoryStats.
//
// Start reading at op.go (operations and results), command.go (the table that declares each operation) and eval.go
// (what each does to a key), then batch.go, write.go and item.go.
package store
