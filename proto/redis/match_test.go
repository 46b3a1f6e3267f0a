package redis

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/resp"
)

func TestMatch(t *testing.T) {
	for _, c := range []struct {
		pattern, s     string
		exact, anyCase bool
	}{
		{"*", "", true, true},
		{"a*c?", "abcbcd", true, true},
		{"a*c?", "abc", false, false},
		{"MAX*", "maxmemory", false, true},
		{"[^a-c]", "B", true, false},
		{`\*[\]]`, "*]", true, true},
		{strings.Repeat("a*", 200) + "b", strings.Repeat("a", 1000), false, false}, // exponential if stars nest
	} {
		pattern, s := []byte(c.pattern), []byte(c.s)
		if Match(pattern, s, false) != c.exact || Match(pattern, s, true) != c.anyCase {
			t.Errorf("%+v does not hold", c)
		}
	}
}

func TestMatchAsInRedis(t *testing.T) {
	do, random := startRedis(t), rand.New(rand.NewPCG(1, 2))
	draw := func(alphabet string, lengthMax int) []byte {
		b := make([]byte, random.IntN(lengthMax+1))
		for i := range b {
			b[i] = alphabet[random.IntN(len(alphabet))]
		}
		return b
	}
	var names [][]byte
	for range 100 {
		names = append(names, draw(`aabbc]-^\`, 4))
		do([]byte("set"), names[len(names)-1], nil)
	}
	for range 3000 {
		pattern := draw(`abc**?[[]]-^\`, 7)
		matched := do([]byte("keys"), pattern).Elements
		for _, name := range names {
			want := slices.ContainsFunc(matched, func(v resp.Value) bool { return bytes.Equal(v.Bytes, name) })
			if Match(pattern, name, false) != want {
				t.Fatalf("%q against %q: Redis says %v", pattern, name, want)
			}
		}
	}
}
