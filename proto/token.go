package ostrakapb

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"maps"
	"math"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
)

// TokenFormat is a kind of token. Tokens name points in the histories of shards, in unpadded base64 for URLs:
//
//	format 1 │ cluster mark 8 │ for each shard, ascending: its ID and two numbers (varints) │ CRC-32C 4
type TokenFormat byte

const (
	WatchTokenFormat TokenFormat = 1 // version, index + 1 mod 2^32
	ReadTokenFormat  TokenFormat = 2 // version, log index
)

// tokenBytesMax is more than a token of all shards that a cluster may have.
const tokenBytesMax = 64 << 10

var tokenTable = crc32.MakeTable(crc32.Castagnoli)

// ClusterMark is the hash of a cluster's ID that its tokens carry.
func ClusterMark(id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id)) // never fails
	return h.Sum64()
}

// Encode returns a token.
func (f TokenFormat) Encode(mark uint64, numbers map[shard.ID][2]uint64) string {
	b := binary.LittleEndian.AppendUint64([]byte{byte(f)}, mark)
	for _, id := range slices.Sorted(maps.Keys(numbers)) {
		b = binary.AppendUvarint(b, uint64(id))
		b = binary.AppendUvarint(b, numbers[id][0])
		b = binary.AppendUvarint(b, numbers[id][1])
	}
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, tokenTable))
	return base64.RawURLEncoding.EncodeToString(b)
}

// Decode is the inverse of Encode. An error says how the token is malformed.
func (f TokenFormat) Decode(token string) (mark uint64, numbers map[shard.ID][2]uint64, err error) {
	if len(token) > tokenBytesMax {
		return 0, nil, fmt.Errorf("too long: %d bytes", len(token))
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(token)
	const head, tail = 1 + 8, 4
	sum := len(b) - tail
	switch {
	case err != nil:
		return 0, nil, fmt.Errorf("not a token: %w", err)
	case len(b) > 0 && b[0] != byte(f):
		return 0, nil, fmt.Errorf("wrong kind: format %d, expected %d (1: watch, 2: read)", b[0], f)
	case sum < head:
		return 0, nil, errors.New("truncated")
	case binary.LittleEndian.Uint32(b[sum:]) != crc32.Checksum(b[:sum], tokenTable):
		return 0, nil, errors.New("checksum mismatch; check that it was copied whole")
	}
	numbers = make(map[shard.ID][2]uint64)
	previous := int64(-1)
	for rest := b[head:sum]; len(rest) > 0; {
		var fields [3]uint64
		for i := range fields {
			value, n := binary.Uvarint(rest)
			if n <= 0 {
				return 0, nil, errors.New("truncated within a shard's position")
			}
			fields[i], rest = value, rest[n:]
		}
		if fields[0] > math.MaxUint32 || int64(fields[0]) <= previous {
			return 0, nil, fmt.Errorf("shard %d is out of order after shard %d", fields[0], previous)
		}
		previous = int64(fields[0])
		numbers[shard.ID(fields[0])] = [2]uint64{fields[1], fields[2]}
	}
	return binary.LittleEndian.Uint64(b[1:]), numbers, nil
}
