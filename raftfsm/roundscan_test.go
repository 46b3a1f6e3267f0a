package raftfsm

import (
	"testing"
	"testing/synctest"
)

func TestAScriptAcrossShardsScansACrowdedSlot(t *testing.T) {
	const fill = `for i = ARGV[1], ARGV[2] do redis.call('mset', '{tag}' .. i, 'v', 'k' .. i % 100, 'v') end `
	const sweep = `
		assert(redis.call('randomkey'))
		local cursor, found = '0', 0
		repeat
			local reply = redis.call('scan', cursor, 'count', 30)
			cursor, found = reply[1], found + #reply[2]
			redis.call('del', 'none', unpack(reply[2]))
		until cursor == '0'
		return found`
	synctest.Test(t, func(t *testing.T) {
		c := newMoveTest(t, nil)
		c.span(false, []string{"eval", fill, "0", "1", "3000"})
		if got := c.span(false, []string{"eval", fill + sweep, "0", "2901", "3500"}); string(got) != ":3600\r\n" {
			t.Errorf("the script found %q, want 3600 keys", got)
		}
		c.wantSpan(":0", "dbsize")
	})
}
