package workload

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"

	"github.com/ostraka-db/ostraka/client"
)

// Tokens are opaque to users. The checker reads them, as client/token.go lays them out, because nothing else tells which
// changes a restarted watch may have missed.
const (
	watchTokenFormat = 1
	readTokenFormat  = 2
)

// versionsOf returns how far a watch has come in each shard.
func versionsOf(token client.Token) (map[uint32]uint64, error) {
	if token == "" {
		return nil, nil
	}
	return decodeToken(watchTokenFormat, string(token))
}

// shardOfWrite returns the shard that applied a write.
func shardOfWrite(token client.ReadToken) (uint32, error) {
	versions, err := decodeToken(readTokenFormat, string(token))
	if err != nil {
		return 0, err
	}
	for shard := range versions {
		if shard != 0 { // which holds the epoch
			return shard, nil
		}
	}
	return 0, fmt.Errorf("the token %q names no shard", token)
}

func decodeToken(format byte, token string) (versions map[uint32]uint64, err error) {
	b, err := base64.RawURLEncoding.DecodeString(token)
	const head, tail = 1 + 8, 4
	if err != nil || len(b) < head+tail || b[0] != format {
		return nil, fmt.Errorf("the token %q is not of format %d", token, format)
	}
	versions = make(map[uint32]uint64)
	for rest := b[head : len(b)-tail]; len(rest) > 0; {
		var fields [3]uint64 // shard, version, index
		for i := range fields {
			value, n := binary.Uvarint(rest)
			if n <= 0 {
				return nil, fmt.Errorf("the token %q is truncated", token)
			}
			fields[i], rest = value, rest[n:]
		}
		versions[uint32(fields[0])] = fields[1]
	}
	return versions, nil
}
