package kvgrpc

import (
	"bytes"
	"testing"
)

func FuzzDecodeCursor(f *testing.F) {
	f.Add(encodeCursor([]byte("key")))
	f.Add([]byte{cursorFormat})
	f.Add([]byte{9, 9})
	f.Fuzz(func(t *testing.T, cursor []byte) {
		if len(cursor) == 0 {
			return // no cursor
		}
		next, err := decodeCursor(cursor)
		if err == nil && !bytes.Equal(encodeCursor(next), cursor) {
			t.Errorf("%x decodes to %x, which encodes otherwise", cursor, next)
		}
	})
}
