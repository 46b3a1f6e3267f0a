package rediseval

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/store/rediseval/internal/script"
)

// burn returns Lua code that takes a percentage of the steps, and little time.
func burn(percent int) string {
	return fmt.Sprintf(" local big = ('x'):rep(2^20) for i = 1, %d do big:find('y', 1, true) end ",
		percent*script.StepsMax/100/(1<<20/32))
}

func TestStepsAndCommandsShareABudget(t *testing.T) {
	const commands = " for i = 1, 1300 do redis.call('bitcount', 'large') end " // 60 to 80 % of the work
	eval := func(source string) []string { return []string{"eval", "redis.call('incr', 'n') " + source, "0"} }
	for _, test := range []struct {
		commands  [][]string
		exceedsAt uint32 // the first level at which they fail; 0: none
	}{
		{[][]string{eval(burn(99))}, 0},
		{[][]string{eval(commands)}, 0},
		{[][]string{eval(burn(50) + commands)}, 5},
		{[][]string{eval(commands + burn(50))}, 5},
		{[][]string{eval(burn(50) + "pcall(function()" + commands + "end)")}, 5},
		{[][]string{eval(burn(60)), eval(burn(60))}, 5},
	} {
		for _, level := range []uint32{4, 5} {
			s := newTestShardAt(t, level)
			s.do("setbit", "large", "8000000", "1")
			p := s.program(test.commands...)
			p.Atomic = true
			before, o := s.store.Checksum(), s.run(p)
			exceeded := string(o.Replies) == "-"+string(script.ErrSteps)+"\r\n"
			if exceeded != (level == test.exceedsAt) || exceeded != (s.store.Checksum() == before) ||
				exceeded && o.Work <= EntryWork {
				t.Errorf("level %d: %q replied %q after %d of work", level, test.commands, o.Replies, o.Work)
			}
		}
	}
}

func TestCompilingIsChargedOnceScriptsOutgrowTheCache(t *testing.T) {
	s := newTestShard(t)
	var calls [][]string
	for i := range 3 {
		source := fmt.Sprint("local f ", strings.Repeat("f = function() end ", 900), "return ", i)
		calls = append(calls, []string{"evalsha", string(s.do("script", "load", source).Bytes), "0"})
	}
	if err := s.multi(slices.Repeat(calls[:1], 200)...).Err(); err != nil {
		t.Errorf("one script: %v", err)
	}
	if s.multi(slices.Repeat(calls, 70)...).Err() == nil {
		t.Error("three scripts in turn were not charged")
	}
}

// The work of an entry decides whether its later programs are refused. These are the counts of the release of level 4.
func TestLevel4KeepsTheWorkOfScripts(t *testing.T) {
	s := newTestShardAt(t, 4)
	for _, test := range []struct {
		source string
		work   int64
	}{
		{"for i = 1, 500 do redis.call('zadd', 'z', i / 7, i) redis.call('xadd', 's', '*', 'f', i) end", 4651104},
		{"redis.call('zrangestore', 'to', 'z', 0, -1) redis.call('sort', 'z') return redis.call('dump', 's')", 900988},
		{"redis.call('pfadd', 'h', 1) redis.call('bitop', 'or', 'b', 'h', 'h') return redis.call('scan', 0)", 671731},
		{"local t = {a = tostring({}), b = ('%d\\n'):format(1)} return cjson.decode(cjson.encode(t)).a < t.b", 122183},
		{"redis.acl_check_cmd('get', 'k') redis.pcall('none') redis.call('get', ('k'):rep(1e5))", 207885},
		{"while true do ('x'):rep(2^20):find('y') end", 402930718},
		{"local big = ('x'):rep(2^20) while true do big:find('y', 1, true) end", 1200091816},
	} {
		if o := s.run(s.program([]string{"eval", test.source, "0"})); o.Work != test.work {
			t.Errorf("%s: work %d, want %d", test.source, o.Work, test.work)
		}
	}
}
