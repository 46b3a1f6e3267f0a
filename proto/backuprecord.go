package ostrakapb

import "google.golang.org/protobuf/encoding/protowire"

// AppendDelimited appends the record's length and encoding to b. Unlike package protodelim it needs no reflection and
// allocates nothing, which matters because a backup calls it on a node for every key.
func (r *BackupRecord) AppendDelimited(b []byte) []byte {
	var scratch [6 * (1 + 10)]byte // six tags and varints
	numbers := appendRecordNumber(scratch[:0], 3, r.Version)
	numbers = appendRecordNumber(numbers, 4, uint64(r.DeadlineMs))
	numbers = appendRecordNumber(numbers, 6, uint64(r.Type))
	numbers = appendRecordNumber(numbers, 7, protowire.EncodeBool(r.Deleted))
	numbers = appendRecordNumber(numbers, 8, uint64(r.TimeMs))
	numbers = appendRecordNumber(numbers, 9, uint64(r.Shard))
	size := len(numbers) + recordBytesSize(r.Key) + recordBytesSize(r.Value) + recordBytesSize(r.Lease)

	b = protowire.AppendVarint(b, uint64(size))
	b = appendRecordBytes(b, 1, r.Key)
	b = appendRecordBytes(b, 2, r.Value)
	b = appendRecordBytes(b, 5, r.Lease)
	return append(b, numbers...)
}

func appendRecordNumber(b []byte, field protowire.Number, n uint64) []byte {
	if n == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), n)
}

func appendRecordBytes(b []byte, field protowire.Number, value []byte) []byte {
	if len(value) == 0 {
		return b
	}
	return protowire.AppendBytes(protowire.AppendTag(b, field, protowire.BytesType), value)
}

func recordBytesSize(value []byte) int {
	if len(value) == 0 {
		return 0
	}
	return 1 + protowire.SizeBytes(len(value))
}
