package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"
)

// bigKeyCase is work whose cost must not depend on the size of its key or database.
type bigKeyCase struct {
	name     string
	database int
	// prepare is not measured; nil: nothing. A case may use what the one before it has kept.
	prepare func(*bigKeyLoad) error
	keep    bool
	// run returns what it has seen, for a reader to compare between the systems.
	run func(*bigKeyLoad) (string, error)
}

var bigKeyCases = []bigKeyCase{
	{name: "140 SETBITs on a 6 MB bitmap",
		prepare: func(l *bigKeyLoad) error { return l.SetBit(l.ctx, bigKey, int64(l.scaled(8*6e6)), 0).Err() },
		run:     func(l *bigKeyLoad) (string, error) { return l.setBits(140, l.scaled(8*6e6)) }},
	{name: "APPEND of 1 KB, up to 2 MB", run: (*bigKeyLoad).appendParts},
	{name: "1,000 SETBITs that make a bitmap of 91 MB",
		run: func(l *bigKeyLoad) (string, error) { return l.setBits(l.scaled(1000), l.scaled(8*91e6)) }},
	{name: "SCAN COUNT 10 of a million keys in database 1", database: 1, prepare: (*bigKeyLoad).fillDatabase, keep: true,
		run: (*bigKeyLoad).scan},
	{name: "1,000 RANDOMKEYs there", database: 1, run: (*bigKeyLoad).randomKeys},
	{name: "HGETALL and DUMP of 20 MB", prepare: (*bigKeyLoad).fillHash, run: (*bigKeyLoad).readHash},
	{name: "1,000 XADDs of 200 bytes, MAXLEN ~ 20", run: (*bigKeyLoad).addToStream},
	// Last, because the snapshots that it causes would be counted for a later case.
	{name: "RENAME of a 300 MB list to another slot", prepare: (*bigKeyLoad).fillList, run: (*bigKeyLoad).rename},
}

const bigKey = "big"

// bigKeyLoad sends the commands of one case to one system, each after the reply to the last.
type bigKeyLoad struct {
	*goredis.Client
	ctx context.Context
	// divisor shrinks sizes and counts, for a smoke test.
	divisor int
}

func (l *bigKeyLoad) scaled(n int) int { return n / l.divisor }

// repeat sends n commands.
func repeat(n int, send func(i int) goredis.Cmder) error {
	for i := range n {
		if err := send(i).Err(); err != nil {
			return err
		}
	}
	return nil
}

// pairs returns the batch-th thousand of names, each followed by a value.
func pairs(batch int, value string) (all []string) {
	for i := range 1000 {
		all = append(all, "name:"+strconv.Itoa(1000*batch+i), value)
	}
	return all
}

func (l *bigKeyLoad) setBits(n, bits int) (string, error) {
	err := repeat(n, func(i int) goredis.Cmder { return l.SetBit(l.ctx, bigKey, int64(bits-1-i*(bits/n)), 1) })
	return l.length(err, l.StrLen, "bytes")
}

// length describes the key's length, unless the work before it has failed.
func (l *bigKeyLoad) length(err error, ask func(context.Context, string) *goredis.IntCmd, unit string) (string, error) {
	if err != nil {
		return "", err
	}
	n, err := ask(l.ctx, bigKey).Result()
	return fmt.Sprint(n, " ", unit), err
}

func (l *bigKeyLoad) appendParts() (string, error) {
	part := strings.Repeat("x", 1000)
	err := repeat(l.scaled(2000), func(int) goredis.Cmder { return l.Append(l.ctx, bigKey, part) })
	return l.length(err, l.StrLen, "bytes")
}

func (l *bigKeyLoad) fillDatabase() error {
	return repeat(l.scaled(1000), func(i int) goredis.Cmder { return l.MSet(l.ctx, pairs(i, "v")) })
}

func (l *bigKeyLoad) scan() (string, error) {
	keys, calls := 0, 0
	for cursor := uint64(0); calls == 0 || cursor != 0; calls++ {
		some, next, err := l.Scan(l.ctx, cursor, "", 10).Result()
		if err != nil {
			return "", err
		}
		keys, cursor = keys+len(some), next
	}
	return fmt.Sprintf("%d keys in %d calls", keys, calls), nil
}

func (l *bigKeyLoad) randomKeys() (string, error) {
	seen := make(map[string]bool)
	err := repeat(l.scaled(1000), func(int) goredis.Cmder {
		reply := l.RandomKey(l.ctx)
		seen[reply.Val()] = true
		return reply
	})
	return fmt.Sprint(len(seen), " different keys"), err
}

func (l *bigKeyLoad) fillHash() error {
	value := strings.Repeat("x", 90)
	return repeat(l.scaled(200), func(i int) goredis.Cmder { return l.HSet(l.ctx, bigKey, pairs(i, value)) })
}

func (l *bigKeyLoad) readHash() (string, error) {
	fields, err := l.HGetAll(l.ctx, bigKey).Result()
	if err != nil {
		return "", err
	}
	return fmt.Sprint(len(fields), " fields"), l.Dump(l.ctx, bigKey).Err()
}

func (l *bigKeyLoad) addToStream() (string, error) {
	entry := &goredis.XAddArgs{Stream: bigKey, MaxLen: 20, Approx: true, Values: []string{"data", strings.Repeat("x", 200)}}
	err := repeat(l.scaled(1000), func(int) goredis.Cmder { return l.XAdd(l.ctx, entry) })
	return l.length(err, l.XLen, "entries kept")
}

func (l *bigKeyLoad) fillList() error {
	elements := slices.Repeat([]string{strings.Repeat("x", 1000)}, 1000)
	return repeat(l.scaled(300), func(int) goredis.Cmder { return l.RPush(l.ctx, "list", elements) })
}

func (l *bigKeyLoad) rename() (string, error) {
	return l.length(l.Rename(l.ctx, "list", bigKey).Err(), l.LLen, "elements")
}
