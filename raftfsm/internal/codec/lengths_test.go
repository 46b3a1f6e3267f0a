package codec

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"
)

// Every kind of value that the library writes is passed over as a whole: a later build may add fields of any.
func TestSkipAnyValue(t *testing.T) {
	numbers := []any{0, -1, -100, 200, -1000, 60_000, -100_000, 1 << 31, -1 << 40, uint64(1 << 63), float32(1.5), 2.5, true, false, nil}
	for _, n := range []int{0, 5, 100, 1000, 100_000} {
		long := make(map[int]any)
		for i := range n {
			long[i] = i
		}
		numbers = append(numbers, strings.Repeat("s", n), bytes.Repeat([]byte("b"), n), make([]string, n), long)
	}
	for _, extra := range []int{1, 2, 4, 8, 16, 17, 300, 70_000} {
		numbers = append(numbers, extension(extra))
	}
	for _, v := range append(numbers, any(numbers), time.Unix(1, 2)) {
		data, err := msgpack.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		r := Reader{Data: data}
		if r.skip(0); r.Err != nil || r.Left() != 0 {
			t.Errorf("%.20v, code %#x: %d of %d bytes are left, %v", v, data[0], r.Left(), len(data), r.Err)
		}
		r = Reader{Data: data[:len(data)-1]}
		if r.skip(0); r.Err == nil {
			t.Errorf("%.20v, code %#x: nobody noticed that a byte is missing", v, data[0])
		}
	}
	r := Reader{Data: bytes.Repeat([]byte{codeFixArray | 1}, 1<<20)}
	if r.skip(0); r.Err != errNested {
		t.Errorf("a million arrays within each other: %v", r.Err)
	}
}

// extension is one of so many bytes.
type extension int

func (e extension) EncodeMsgpack(enc *msgpack.Encoder) error {
	if err := enc.EncodeExtHeader(9, int(e)); err != nil {
		return err
	}
	_, err := enc.Writer().Write(make([]byte, e))
	return err
}
