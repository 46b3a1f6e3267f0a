package rediseval

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/ostraka-db/ostraka/shard"
)

// What works on a key k of any type. {k}2 is in its slot, and the key other is not.
const (
	fewOfAnyType = `del k; unlink k; exists k; touch k; type k; object encoding k; object refcount k; memory usage k
		expire k 9; pexpire k 9; expireat k 9000000000; pexpireat k 9000000000000; persist k; ttl k; pttl k
		expiretime k; pexpiretime k; rename k {k}2; renamenx k {k}2; scan 0; randomkey; dbsize; keys *
		set k v; setnx k v; setex k 9 v; psetex k 9 v; mset k v; msetnx k v; `
	manyOfAnyType = "copy k other; rename k other; renamenx k other; move k 2; dump k; restore other 0 DUMPED; "
)

const (
	fewOfKeyspace = `scan 0; scan 0 count 10 match none*; scan 0 count 10 type list; randomkey; dbsize
		object freq none; object idletime none; get key:H; mget key:1 key:H; set key:H v get; del key:H
		incr key:H; decr key:H; incrby key:H 2; decrby key:H 2; incrbyfloat key:H 0.5`
	manyOfKeyspace = "keys *; keys *none; flushdb; flushall"
)

var datasets = []dataset{
	{name: "database 0", fill: fillKeys("key:"), few: fewOfKeyspace, many: manyOfKeyspace},
	{name: "database 1", db: 1, fill: fillKeys("key:"), few: fewOfKeyspace, many: "keys *; flushdb"},
	{name: "one hash tag", fill: fillKeys("{tag}"),
		few: fmt.Sprintf(`scan 0; scan 0 match {tag}*; randomkey; dbsize; cluster countkeysinslot %d
			cluster getkeysinslot %[1]d 5`, shard.SlotOf([]byte("tag")))},
	{name: "string", fill: fillString,
		few: fewOfAnyType + `append k v; setrange k H v; getrange k H H; substr k H H; strlen k; setbit k H 1
			getbit k H; bitfield k incrby u8 H 1; bitfield_ro k get u8 H; bitcount k H H; bitpos k 1; bitpos k 0 H H`,
		many: manyOfAnyType + `get k; mget k; getdel k; getex k ex 9; getset k v; getrange k 0 -1; bitcount k
			bitop and other k k; bitop not other k`},
	{name: "whole string", many: "lcs k small len",
		fill: func(s *testShard, n int) { s.succeed("mset small xyz k " + strings.Repeat("x", n)) }},
	{name: "hyperloglog",
		fill: func(s *testShard, n int) {
			s.inBatches(max(n, 5000), "pfadd k", strconv.Itoa) // always dense
		},
		few: "pfadd k new; pfcount k; pfcount k other; pfmerge other k"},
	{name: "hash", fill: family{add: "hset k member:# #"}.fill,
		few: fewOfAnyType + `hset k new v; hmset k new v; hsetnx k new v; hget k member:H; hmget k member:H none
			hdel k member:H; hexists k member:H; hincrby k member:H 1; hincrbyfloat k member:H 0.5; hlen k
			hstrlen k member:H; hrandfield k; hrandfield k 5 withvalues; hrandfield k -5; hscan k 0
			hscan k 0 match none`,
		many: manyOfAnyType + "hgetall k; hkeys k; hvals k; hrandfield k N; hscan k 0 count N"},
	{name: "list",
		fill: func(s *testShard, n int) { s.inBatches(n, "rpush k", strconv.Itoa) },
		few: fewOfAnyType + `lpush k v; rpush k v; lpushx k v; rpushx k v; lpop k; rpop k 5; blpop k 0; brpop k 0
			lmpop 1 k left count 5; blmpop 0 1 k right; lmove k k left right; blmove k other left right 0
			rpoplpush k other; brpoplpush k k 0; llen k; lindex k H; lset k H v; lrange k H H; lrange k -5 -1
			ltrim k 1 -2; linsert k before 5 v; lpos k 5; lpos k none maxlen 5; lrem k 1 5
			sort k by nosort limit H 5; sort_ro k by nosort desc limit 0 5`,
		many: manyOfAnyType + `lrange k 0 -1; lpop k H; ltrim k 0 5; ltrim k H -1; linsert k after H v; lpos k none
			lrem k 0 H; sort k desc store other; sort_ro k alpha limit 0 5`},
	{name: "set",
		fill: func(s *testShard, n int) {
			family{add: "sadd k member:#"}.fill(s, n)
			s.succeed("sadd small member:1 none")
		},
		few: fewOfAnyType + `sadd k new; srem k member:H; scard k; sismember k member:H; smismember k member:H none
			smove k small member:H; spop k; spop k 5; srandmember k 5; srandmember k -5; sscan k 0; sinter k small
			sinterstore other k small; sintercard 2 k k limit 5; sdiff small k; sinter k none`,
		many: manyOfAnyType + `smembers k; spop k H; sinter k k; sinterstore other k k; sintercard 2 k k
			sdiff k small; sdiffstore other k small; sunion k small; sunionstore other k small`},
	{name: "sorted set",
		fill: func(s *testShard, n int) {
			family{add: "zadd k # member:#"}.fill(s, n)
			s.succeed("zadd small 1 member:1 2 none")
		},
		few: fewOfAnyType + `zadd k H new; zincrby k H member:5; zrem k member:H; zcard k; zcount k 5 H
			zscore k member:H; zmscore k member:H none; zrank k member:H; zrevrank k member:H; zrandmember k 5
			zscan k 0; zpopmin k; zpopmax k 5; bzpopmin k 0; bzpopmax k 0; zmpop 1 k min; bzmpop 0 1 k max count 5
			zrange k H H; zrevrange k H H; zrangebyscore k 0 inf limit H 5; zrevrangebyscore k H 0 limit 0 5
			zrangestore other k 0 5; zremrangebyrank k 0 5; zremrangebyscore k H H; zinter 2 k small
			zinterstore other 2 k small; zintercard 2 k k limit 5; zdiff 2 small k; sort k by nosort limit H 5`,
		many: manyOfAnyType + `zrange k 0 -1 withscores; zrangestore other k 0 H; zpopmin k H; zremrangebyrank k 0 -5
			zremrangebyscore k 0 H; zinter 1 k; zinterstore other 2 k k; zintercard 2 k k; zdiff 2 k small
			zdiffstore other 2 k small; zunion 2 k small; zunionstore other 2 k small`},
	{name: "sorted set by name",
		fill: func(s *testShard, n int) {
			family{add: "sadd k member:#"}.fill(s, n)
			s.succeed("zinterstore k 1 k")
		},
		few: `zlexcount k - [member:H; zrangebylex k - + limit H 5; zrevrangebylex k [member:H - limit 0 5
			zremrangebylex k [member:H [member:H`,
		many: "zremrangebylex k - [member:H"},
	{name: "geo",
		fill: func(s *testShard, n int) {
			family{add: "zadd k # member:#"}.fill(s, n) // as scores, these are positions near the South Pole
			s.succeed("geoadd k 13 52 here 13.001 52 near")
		},
		few: `geoadd k 13 53 new; geodist k here near; geohash k here; geopos k here; georadius k 13 52 1 km
			georadius_ro k 13 52 1 km; georadiusbymember k here 1 km; georadiusbymember_ro k here 1 km
			geosearch k frommember here bybox 1 1 km; geosearchstore other k frommember here byradius 1 km
			geosearch k frommember member:1 byradius 50 km count 5 any`,
		many: "geosearch k frommember member:1 byradius 50 km count 5"},
	{name: "stream", fill: fillStream,
		few: fewOfAnyType + `xadd k * f v; xadd k maxlen N * f v; xadd k maxlen ~ N * f v; xdel k H-1; xlen k
			xrange k H + count 5; xrevrange k H - count 5; xread count 5 streams k H; xsetid k N-9; xtrim k minid 5
			xreadgroup group g c count 5 streams k >; xreadgroup group g busy count 5 streams k 0
			xreadgroup group g c streams k 0; xack k g 5-1; xclaim k g c 0 5-1; xautoclaim k g c 0 0 count 5
			xautoclaim k g c 99999 0 count 5; xpending k g; xpending k g - + 5; xpending k g - + 5 c
			xinfo stream k; xinfo stream k full; xinfo groups k; xinfo consumers k g; xgroup create k new H
			xgroup createconsumer k g new; xgroup delconsumer k g c; xgroup setid k g 0; xgroup destroy k idle`,
		many: manyOfAnyType + `xrange k - +; xtrim k maxlen 5; xtrim k minid H; xadd k maxlen 5 * f v
			xreadgroup group g c count T streams k >; xgroup delconsumer k g busy; xgroup destroy k g`},
}

func fillKeys(prefix string) func(*testShard, int) {
	return func(s *testShard, n int) {
		s.inBatches(n, "mset", func(i int) string { return prefix + strconv.Itoa(i) + " 1" })
	}
}

// fillString takes 20 bytes for an element, so that the smallest string has pages too.
func fillString(s *testShard, n int) {
	for range n / 100 {
		s.succeed("append k " + strings.Repeat("x", 20*100))
	}
}

// fillStream leaves a tenth of the entries pending for the consumer busy of the group g, and one for c.
func fillStream(s *testShard, n int) {
	const batch = 100
	for first := 0; first < n; first += batch {
		adds := make([][]string, batch)
		for i := range adds {
			adds[i] = []string{"xadd", "k", strconv.Itoa(first+i) + "-1", "f", "v"}
		}
		s.multi(adds...)
	}
	s.succeed("xgroup create k g 0")
	s.succeed("xgroup create k idle 0")
	for range n / 10 / batch {
		s.succeed(fmt.Sprint("xreadgroup group g busy count ", batch, " streams k >"))
	}
	s.succeed("xreadgroup group g c count 1 streams k >")
}

// inBatches runs a command with the arguments for the numbers [0, n), a thousand at a time.
func (s *testShard) inBatches(n int, command string, arguments func(i int) string) {
	for first := 0; first < n; first += 1000 {
		words := []string{command}
		for i := first; i < min(first+1000, n); i++ {
			words = append(words, arguments(i))
		}
		s.succeed(strings.Join(words, " "))
	}
}

func (s *testShard) succeed(command string) {
	s.t.Helper()
	if err := s.do(strings.Fields(command)...).Err(); err != nil {
		s.t.Fatalf("%.100s: %v", command, err)
	}
}
