package rdbtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/resp"
)

// Do runs a command that must succeed, in RESP2.
type Do func(args ...string) resp.Value

// Fill writes keys of every type and encoding, some of them with a TTL.
func Fill(do Do) {
	random := rand.New(rand.NewPCG(1, 2))
	noise := func(n int) string {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(random.Uint32())
		}
		return string(b)
	}
	integers := strings.Fields("0 12 13 127 128 -1 -128 4095 -4096 4096 32767 -32768 32768 8388607 -8388608 8388608 " +
		"2147483647 -2147483648 2147483648 9223372036854775807 -9223372036854775808")
	short := append([]string{"", "a", "007", "1.5", "\x00\xff\r\n", noise(63)}, integers...)
	long := append([]string{strings.Repeat("abc", 9000), noise(64), noise(300), noise(4096), noise(16378)}, short...)
	var many []string
	for i := range 3000 {
		many = append(many, strconv.Itoa(i)+noise(i%200))
	}
	for i, s := range long {
		do("SET", "string:"+strconv.Itoa(i), s)
	}
	for i, elements := range [][]string{integers[:4], integers[:16], integers, short, long, many} {
		fillCollections(do, strconv.Itoa(i), elements)
	}
	fillStreams(do, long)
	do("SET", "", "the empty key")
	do("SET", "12345", "a key that is stored as an integer")
	do("PFADD", "hyperloglog", "a", "b", "c")
	for _, key := range []string{"string:1", "list:0", "set:5", "hash:5", "zset:3", "stream"} {
		do("PEXPIREAT", key, "4102444800123")
	}
}

func fillCollections(do Do, suffix string, elements []string) {
	scores := strings.Fields("0 1 -1 0.1 1e300 -2.5e-7 inf -inf 3000000000 1234567.890123")
	hash, zset := []string{"HSET", "hash:" + suffix}, []string{"ZADD", "zset:" + suffix}
	for i, e := range elements {
		hash = append(hash, e, elements[len(elements)-1-i])
		zset = append(zset, scores[i%len(scores)], e)
	}
	do(hash...)
	do(zset...)
	do(append([]string{"RPUSH", "list:" + suffix}, elements...)...)
	do(append([]string{"SADD", "set:" + suffix}, elements...)...)
}

func fillStreams(do Do, values []string) {
	for i := range 250 {
		id := fmt.Sprintf("%d-%d", 1700000000000+i/3, 5*(i%3)+i%2)
		if value := values[i%len(values)]; i%7 == 0 {
			do("XADD", "stream", id, "other", value, "1", "2")
		} else {
			do("XADD", "stream", id, "field", value)
		}
	}
	do("XDEL", "stream", "1700000000050-0", "1700000000083-1")
	do("XGROUP", "CREATE", "stream", "idle", "$")
	do("XGROUP", "CREATE", "stream", "workers", "0")
	do("XGROUP", "CREATECONSUMER", "stream", "workers", "carol")
	do("XREADGROUP", "GROUP", "workers", "bob", "COUNT", "4", "STREAMS", "stream", ">")
	do("XREADGROUP", "GROUP", "workers", "alice", "COUNT", "3", "STREAMS", "stream", ">")
	do("XACK", "stream", "workers", "1700000000000-6")
	do("XCLAIM", "stream", "workers", "alice", "0", "1700000000000-0", "TIME", "1700000000999", "RETRYCOUNT", "7")
	do("XGROUP", "CREATE", "stream:new", "workers", "$", "MKSTREAM")
	do("XADD", "stream:drained", "MAXLEN", "0", "5-5", "a", "b")
}

// Contents describes each key of the selected database, with its deadline, in a way that does not depend on the server.
// It needs Redis 7.
func Contents(do Do) map[string]string {
	contents := make(map[string]string)
	for _, key := range texts(do("KEYS", "*")) {
		contents[key] = fmt.Sprintln(do("PEXPIRETIME", key).Int, describe(do, key))
	}
	return contents
}

func describe(do Do, key string) string {
	var parts []string
	typ := string(do("TYPE", key).Bytes)
	switch typ {
	case "string":
		parts = []string{string(do("GET", key).Bytes)}
	case "list":
		parts = texts(do("LRANGE", key, "0", "-1"))
	case "set":
		parts = slices.Sorted(slices.Values(texts(do("SMEMBERS", key))))
	case "hash":
		for pair := range slices.Chunk(texts(do("HGETALL", key)), 2) {
			parts = append(parts, fmt.Sprintf("%q", pair))
		}
		slices.Sort(parts)
	case "zset":
		for pair := range slices.Chunk(texts(do("ZRANGE", key, "0", "-1", "WITHSCORES")), 2) {
			score, err := strconv.ParseFloat(pair[1], 64)
			parts = append(parts, pair[0], fmt.Sprint(score, err))
		}
	case "stream":
		parts = describeStream(do("XINFO", "STREAM", key, "FULL", "COUNT", "0"))
	}
	return fmt.Sprintf("%s %q", typ, parts)
}

// describeStream leaves out what depends on the encoding, and the times of consumers.
func describeStream(v resp.Value) (parts []string) {
	for pair := range slices.Chunk(v.Elements, 2) {
		switch name := string(pair[0].Bytes); name {
		case "groups", "consumers":
			for _, e := range pair[1].Elements {
				parts = append(parts, describeStream(e)...)
			}
		case "name", "length", "last-generated-id", "max-deleted-entry-id", "entries-added", "entries",
			"last-delivered-id", "entries-read", "pending":
			parts = append(parts, name+" "+pair[1].String())
		}
	}
	return parts
}

func texts(v resp.Value) []string {
	all := make([]string, len(v.Elements))
	for i, e := range v.Elements {
		all[i] = string(e.Bytes)
	}
	return all
}

// Same fails the test unless two results of Contents are equal and not empty.
func Same(tb testing.TB, got, want map[string]string) {
	tb.Helper()
	if len(got) != len(want) || len(want) == 0 {
		tb.Errorf("%d keys, want %d", len(got), len(want))
	}
	for key, w := range want {
		if g := got[key]; g != w {
			at := 0
			for at < min(len(g), len(w)) && g[at] == w[at] {
				at++
			}
			at = max(at-40, 0)
			tb.Errorf("key %q differs after %d bytes:\n got %.200s\nwant %.200s", key, at, g[at:], w[at:])
		}
	}
}

// Reference returns a server that has the contents of s and that Contents can read: s itself, or, for Redis 6,
// a Redis 7 that has loaded its snapshot.
func (s *Server) Reference() *Server {
	if !strings.Contains(string(s.Do("INFO", "server").Bytes), "redis_version:6") {
		return s
	}
	s.Save()
	return Start(s.tb, Redis7, "--dir", s.dir)
}
