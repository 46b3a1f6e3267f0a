package codec

import (
	"bytes"
	"math"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

// sampleNumbers stand on both sides of every border between two encodings.
var sampleNumbers = []int64{0, 1, 0x7f, 0x80, 0xff, 0x100, 0xffff, 0x10000, math.MaxInt32, math.MaxUint32, math.MaxUint32 + 1, math.MaxInt64,
	-1, -32, -33, -0x80, -0x81, -0x8000, -0x8001, math.MinInt32, math.MinInt32 - 1, math.MinInt64}

// What is appended is what the library writes: entries of earlier builds were written by it.
func TestFieldsAreMsgpack(t *testing.T) {
	var want bytes.Buffer
	enc := msgpack.NewEncoder(&want)
	same := func(what any, got []byte, err error) {
		t.Helper()
		if err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("%v: % x, want % x (%v)", what, got, want.Bytes(), err)
		}
		want.Reset()
	}
	for _, n := range sampleNumbers {
		err := enc.EncodeInt(n)
		same(n, AppendInt(nil, n), err)
		err = enc.EncodeUint(uint64(n))
		same(uint64(n), AppendUint(nil, uint64(n)), err)
	}
	for _, n := range []int{0, 1, 15, 16, 0xffff, 0x10000} {
		err := enc.EncodeArrayLen(n)
		same(n, AppendArray(nil, n), err)
	}
	for _, b := range [][]byte{nil, {}, {1}, make([]byte, 255), make([]byte, 256), make([]byte, 0xffff), make([]byte, 0x10000)} {
		err := enc.EncodeBytes(b)
		same(len(b), AppendBytes(nil, b), err)
	}
}

// FuzzFields reads a field of each kind as the library does, from any bytes.
func FuzzFields(f *testing.F) {
	for _, n := range sampleNumbers {
		f.Add(AppendInt(nil, n))
		f.Add(AppendUint(nil, uint64(n)))
	}
	f.Add(AppendBytes(nil, make([]byte, 300)))
	f.Add(AppendArray(nil, 70000))
	f.Add([]byte{codeFixStr | 3, 'a', 'b', 'c'})
	f.Add([]byte{codeStr8, 1, 'a'})
	f.Add([]byte{codeNil})
	f.Fuzz(func(t *testing.T, data []byte) {
		source := bytes.NewReader(data)
		fresh := func() (*msgpack.Decoder, *Reader) {
			source.Reset(data)
			return msgpack.NewDecoder(source), &Reader{Data: data}
		}
		agree := func(kind string, got, want any, r *Reader, err error) {
			t.Helper()
			if (r.Err == nil) != (err == nil) {
				t.Fatalf("%s: %v, the library says %v", kind, r.Err, err)
			}
			if err == nil && (got != want || r.Left() != source.Len()) {
				t.Fatalf("%s: %v with %d bytes left, the library reads %v with %d", kind, got, r.Left(), want, source.Len())
			}
		}
		dec, r := fresh()
		u, err := dec.DecodeUint64()
		agree("uint", r.Uint(), u, r, err)
		dec, r = fresh()
		i, err := dec.DecodeInt64()
		agree("int", r.Int(), i, r, err)
		dec, r = fresh()
		n, err := dec.DecodeArrayLen()
		if n >= 0 { // the library reads nil as an array of -1, which no entry has
			agree("array", r.Array(math.MaxUint32), n, r, err)
		}
		dec, r = fresh()
		if n, err = dec.DecodeBytesLen(); n > len(data) {
			return // the library would allocate what is claimed
		}
		var b []byte
		if err == nil && n > 0 {
			b = make([]byte, n)
			err = dec.ReadFull(b)
		}
		agree("bytes", string(r.Bytes()), string(b), r, err)
	})
}
