package collections

import (
	"bytes"
	"context"
	"fmt"

	"github.com/ostraka-db/ostraka/proto/redis"
)

// A string that is too long for one value is exported like a collection. Each record has one member: the bytes from its
// offset on. Parts that are all zeros are left out, except for the last, which gives the string its length.

const (
	// valueBytesMax is the default value limit.
	valueBytesMax   = 8 << 20
	stringPartBytes = 256 << 10
)

var longString = &redis.Type{Name: typeString, Length: "strlen"}

func (r *reader) readString(ctx context.Context) error {
	for ; r.written < r.head.Length; r.written += stringPartBytes {
		r.pages++
		end := min(r.written+stringPartBytes, r.head.Length)
		part, err := r.do(ctx, "getrange", string(r.head.Key), fmt.Sprint(r.written), fmt.Sprint(end-1))
		if err == nil && (end == r.head.Length || bytes.Count(part.Bytes, []byte{0}) < len(part.Bytes)) {
			err = r.write("", part)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *commands) addString() bool {
	c.add("setrange", c.Key, number(c.Offset), c.Members[0])
	return len(c.Members) == 1 && c.Offset >= 0
}
