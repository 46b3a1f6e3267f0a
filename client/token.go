package client

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"maps"
	"math"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
)

// Tokens name places in the history of shards. They are, in the alphabet of base64 for URLs and without padding:
//
//	format 1 │ cluster's mark 8 │ for each shard, ascending: shard and two numbers (varints) │ CRC-32C 4
//
// What the numbers are is the format's business: a ReadToken can't be taken for a watch's Token.
const (
	watchTokenFormat = 1 // version, index + 1 mod 2^32
	readTokenFormat  = 2 // version, index of the log
	// tokenBytesMax is more than a token of all shards that a cluster may have.
	tokenBytesMax = 64 << 10
)

// tokenEpoch stands in a read token in place of a shard, with the epoch at which slots last moved as its version. It is
// absent if none ever did. Clients that know nothing of moves ignore it, and merge it correctly.
const tokenEpoch = shard.MetaGroup

var tokenTable = crc32.MakeTable(crc32.Castagnoli)

// clusterMark tells clusters apart.
func clusterMark(id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id)) // never fails
	return h.Sum64()
}

func encodeToken(format byte, mark uint64, numbers map[shard.ID][2]uint64) string {
	b := binary.LittleEndian.AppendUint64([]byte{format}, mark)
	for _, id := range slices.Sorted(maps.Keys(numbers)) {
		b = binary.AppendUvarint(b, uint64(id))
		b = binary.AppendUvarint(b, numbers[id][0])
		b = binary.AppendUvarint(b, numbers[id][1])
	}
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, tokenTable))
	return base64.RawURLEncoding.EncodeToString(b)
}

func invalidToken(format string, args ...any) error {
	return &InvalidError{Field: "token", Message: fmt.Sprintf(format, args...)}
}

// decodeToken returns what a token says. Errors: ErrInvalid.
func decodeToken(format byte, token string) (mark uint64, numbers map[shard.ID][2]uint64, err error) {
	if len(token) > tokenBytesMax {
		return 0, nil, invalidToken("too long: %d bytes", len(token))
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(token)
	const head, tail = 1 + 8, 4
	switch {
	case err != nil:
		return 0, nil, invalidToken("not a token: %v", err)
	case len(b) > 0 && b[0] != format:
		return 0, nil, invalidToken("wrong kind: format %d, expected %d (1: watch, 2: read)", b[0], format)
	case len(b) < head+tail:
		return 0, nil, invalidToken("truncated")
	}
	sum := len(b) - tail
	if binary.LittleEndian.Uint32(b[sum:]) != crc32.Checksum(b[:sum], tokenTable) {
		return 0, nil, invalidToken("checksum mismatch; check that it was copied whole")
	}
	numbers = make(map[shard.ID][2]uint64)
	previous := -1
	for rest := b[head:sum]; len(rest) > 0; {
		var fields [3]uint64
		for i := range fields {
			value, n := binary.Uvarint(rest)
			if n <= 0 {
				return 0, nil, invalidToken("truncated within a shard's position")
			}
			fields[i], rest = value, rest[n:]
		}
		if fields[0] > math.MaxUint32 || int(fields[0]) <= previous {
			return 0, nil, invalidToken("shard %d is out of order after shard %d", fields[0], previous)
		}
		previous = int(fields[0])
		numbers[shard.ID(fields[0])] = [2]uint64{fields[1], fields[2]}
	}
	return binary.LittleEndian.Uint64(b[1:]), numbers, nil
}

// ReadToken names a state of one or more shards; see [AtLeast]. It is opaque, printable, and valid in any process and
// at any node of its cluster. The empty token demands nothing.
type ReadToken string

// seen is how far a shard had come; see ostrakapb.GetResponse.
type seen struct{ version, index uint64 }

func newReadToken(mark uint64, all map[shard.ID]seen) ReadToken {
	numbers := make(map[shard.ID][2]uint64, len(all))
	for id, s := range all {
		numbers[id] = [2]uint64{s.version, s.index}
	}
	return ReadToken(encodeToken(readTokenFormat, mark, numbers))
}

// read returns what a token says. Errors: ErrInvalid, ErrWrongCluster.
func (t ReadToken) read(mark uint64) (map[shard.ID]seen, error) {
	of, numbers, err := decodeToken(readTokenFormat, string(t))
	if err != nil {
		return nil, err
	}
	if of != mark {
		return nil, fmt.Errorf("%w: the token is from another cluster", ErrWrongCluster)
	}
	all := make(map[shard.ID]seen, len(numbers))
	for id, n := range numbers {
		all[id] = seen{n[0], n[1]}
	}
	return all, nil
}

// MergeTokens combines tokens into one that demands all that they do. A session that merges the token of each result
// into its own gets read-your-writes and monotonic reads. Errors: [ErrInvalid], [ErrWrongCluster].
func MergeTokens(tokens ...ReadToken) (ReadToken, error) {
	merged := make(map[shard.ID]seen)
	var mark uint64
	for _, t := range tokens {
		if t == "" {
			continue
		}
		of, numbers, err := decodeToken(readTokenFormat, string(t))
		if err != nil {
			return "", err
		}
		if len(merged) > 0 && of != mark {
			return "", fmt.Errorf("%w: the tokens are from different clusters", ErrWrongCluster)
		}
		mark = of
		for id, n := range numbers {
			merged[id] = seen{max(merged[id].version, n[0]), max(merged[id].index, n[1])}
		}
	}
	if len(merged) == 0 {
		return "", nil
	}
	return newReadToken(mark, merged), nil
}
