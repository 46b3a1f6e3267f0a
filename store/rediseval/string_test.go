package rediseval

import (
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/rdb/rdbtest"
)

// transcript runs lines of the form "command -> reply". A reply that ends in … is a prefix.
func (s *testShard) transcript(lines string) {
	s.t.Helper()
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		command, want, _ := strings.Cut(strings.TrimSpace(line), " -> ")
		got := s.do(strings.Fields(command)...).String()
		prefix, isPrefix := strings.CutSuffix(want, "…")
		if got != want && !(isPrefix && strings.HasPrefix(got, prefix)) {
			s.t.Errorf("%s: got %s, want %s", command, got, want)
		}
	}
}

func TestStringsAsInRedis(t *testing.T) { differential(t, rdbtest.Strings) }

func TestBitmapsAsInRedis(t *testing.T) { differential(t, rdbtest.Bitmaps) }

func TestStringsStayWithinLimits(t *testing.T) {
	s := newTestShardAt(t, 4)
	s.do("set", "long", strings.Repeat("x", 100_000))
	s.transcript(`
		setbit a 4294967295 1 -> ERR string exceeds maximum allowed size (value_bytes_max)
		setrange a 500000000 x -> ERR string exceeds maximum allowed size (value_bytes_max)
		bitfield a set u8 0 1 set u8 #500000000 1 -> ERR string exceeds maximum allowed size (value_bytes_max)
		bitfield a get u8 #9223372036854775807 -> ERR bit offset is not an integer or out of range
		incrbyfloat a 1e999999999 -> ERR value is not a valid float
		exists a -> 0
		bitfield b overflow sat set i8 0 -9223372036854775807 get i8 0 -> [0 -128]
		lcs long long -> ERR Insufficient memory…`)
}

func TestFloatsAddAsLongDoubles(t *testing.T) {
	for _, c := range [][3]string{
		{"0.1", "0.2", "0.3"}, {"10.5", "0.1", "10.6"}, {"1000", "0.1", "1000.09999999999999998"},
		{"5.0e3", "2.0e2", "5200"}, {"1", "-1", "0"}, {"0", "-1e-30", "0"},
	} {
		if sum, err := addFloats([]byte(c[0]), []byte(c[1])); string(sum) != c[2] {
			t.Errorf("%s + %s = %s (%v), want %s", c[0], c[1], sum, err, c[2])
		}
	}
}
