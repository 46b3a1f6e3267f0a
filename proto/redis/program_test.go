package redis

import (
	"reflect"
	"testing"

	"github.com/ostraka-db/ostraka/proto/resp"
)

var exampleProgram = Program{Database: 3, Protocol: resp.RESP3, Atomic: true, TrimStep: 10,
	Watched:  []Watch{{1, []byte("k"), 300}},
	Commands: resp.AppendCommand(resp.AppendCommand(nil, split("dbsize")...), split("incr k")...)}

// The log holds these bytes.
const exampleEncoded = "\x03\x03\x01\x0a\x01\x01\x01k\xac\x02*1\r\n$6\r\ndbsize\r\n*2\r\n$4\r\nincr\r\n$1\r\nk\r\n"

func TestProgramFormat(t *testing.T) {
	if got := exampleProgram.Append(nil); string(got) != exampleEncoded {
		t.Errorf("encoded as %q", got)
	}
	p, err := DecodeProgram([]byte(exampleEncoded))
	if !reflect.DeepEqual(p, exampleProgram) || p.Flags() != Keyspace|AllSlots|Write|Grows {
		t.Errorf("decoded as %+v with flags %b: %v", p, p.Flags(), err)
	}
	for _, bad := range []string{"", "\x11\x02\x00\x00\x00", "\x00\x01\x00\x00\x00", "\x00\x02\x20\x00\x00",
		"\x00\x02\x00\x80\x80\x04\x00", "\x00\x02\x00\x00\xff\x7f", "\x00\x02\x00\x00\x00*0\r\n",
		exampleEncoded[:len(exampleEncoded)-1], string((&Program{Database: 256}).Append(nil))} {
		if _, err := DecodeProgram([]byte(bad)); err != ErrMalformed {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzDecodeProgram(f *testing.F) {
	f.Add([]byte(exampleEncoded))
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := DecodeProgram(b); err == nil {
			p.Flags()
			if again, err := DecodeProgram(p.Append(nil)); !reflect.DeepEqual(again, p) {
				t.Fatalf("%+v became %+v: %v", p, again, err)
			}
		}
	})
}

func TestRights(t *testing.T) {
	key := []byte("jobs:1")
	for _, c := range []struct {
		rights      *Rights
		read, write bool
	}{
		{nil, true, true},
		{&Rights{}, false, false},
		{&Rights{Read: []string{""}, Write: []string{"jobs:12"}}, true, false},
		{&Rights{Write: []string{"a", "jobs:"}}, false, true},
	} {
		r, err := DecodeRights(c.rights.Append(nil))
		if err != nil || r.Allows(key, false) != c.read || r.Allows(key, true) != c.write {
			t.Errorf("%+v: decoded as %+v: %v", c, r, err)
		}
	}
}

func FuzzDecodeRights(f *testing.F) {
	f.Add((&Rights{Read: []string{"a", ""}, Write: []string{"b"}}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := DecodeRights(b); err == nil {
			if again, err := DecodeRights(r.Append(nil)); !reflect.DeepEqual(again, r) {
				t.Fatalf("%+v became %+v: %v", r, again, err)
			}
		}
	})
}
