package ostrakapb

import "google.golang.org/protobuf/encoding/protowire"

// AppendDelimited appends the record's length and encoding to b. Unlike package protodelim it needs no reflection and
// allocates nothing, which matters because a backup calls it on a node for every key.
func (r *BackupRecord) AppendDelimited(b []byte) []byte {
	var scratch [6 * (1 + 10)]byte // six tags and varints
	numbers := appendVarintField(scratch[:0], 3, r.Version)
	numbers = appendVarintField(numbers, 4, uint64(r.DeadlineMs))
	numbers = appendVarintField(numbers, 6, uint64(r.Type))
	numbers = appendBoolField(numbers, 7, r.Deleted)
	numbers = appendVarintField(numbers, 8, uint64(r.TimeMs))
	numbers = appendVarintField(numbers, 9, uint64(r.Shard))
	size := len(numbers) + sizeBytesField(r.Key) + sizeBytesField(r.Value) + sizeBytesField(r.Lease)

	b = protowire.AppendVarint(b, uint64(size))
	b = appendBytesField(b, 1, r.Key)
	b = appendBytesField(b, 2, r.Value)
	b = appendBytesField(b, 5, r.Lease)
	return append(b, numbers...)
}
