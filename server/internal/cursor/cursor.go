// Package cursor encodes where the next page of a scan starts. A cursor is opaque to clients. It holds a key and no
// shard, so it stays valid when slots move.
//
//	format (1 byte, 1) │ lowest key that the next page may have
package cursor

import (
	"fmt"

	"github.com/ostraka-db/ostraka/server/internal/reqerr"
)

const format = 1

// Encode returns the cursor of a key. Without a key there is no next page, and no cursor.
func Encode(next []byte) []byte {
	if len(next) == 0 {
		return nil
	}
	return append([]byte{format}, next...)
}

// Decode is the inverse of Encode.
func Decode(cursor []byte) (next []byte, err error) {
	switch {
	case len(cursor) == 0:
		return nil, nil
	case cursor[0] != format:
		return nil, reqerr.Field("cursor",
			fmt.Sprintf("has format %d, but this node reads format %d: restart the scan", cursor[0], format))
	case len(cursor) == 1:
		return nil, reqerr.Field("cursor", "is truncated")
	}
	return cursor[1:], nil
}
