package cursor

import (
	"bytes"
	"testing"
)

func FuzzDecode(f *testing.F) {
	f.Add(Encode([]byte("key")))
	f.Add([]byte{})
	f.Add([]byte{format})
	f.Add([]byte{9, 9})
	f.Fuzz(func(t *testing.T, cursor []byte) {
		next, err := Decode(cursor)
		if err == nil && !bytes.Equal(Encode(next), cursor) {
			t.Errorf("%x decodes to %x, which encodes otherwise", cursor, next)
		}
	})
}
