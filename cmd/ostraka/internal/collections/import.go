package collections

import (
	"context"
	"fmt"
	"strconv"

	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

const (
	typeList   = "list"
	typeStream = "stream"
	typeString = "string"
)

// family says how one type of collection is read and written.
type family struct {
	// read writes the records of members. It is nil for a type that has a command to scan them.
	read func(*reader, context.Context) error
	// add adds the commands for a record of members, or reports that it is malformed.
	add func(*commands) (ok bool)
}

var families = map[string]*family{
	"hash":     {nil, (*commands).addHash},
	"set":      {nil, (*commands).addSet},
	"zset":     {nil, (*commands).addSortedSet},
	typeList:   {(*reader).readList, (*commands).addList},
	typeStream: {(*reader).readStream, (*commands).addStream},
	typeString: {(*reader).readString, (*commands).addString},
}

// Commands returns the encoded commands that write a record, and their number. A key's records must be written in
// order. It is safe to go back to any of them and write on from there, if IsRepetition is heeded.
func Commands(r records.Record) (encoded []byte, count int, err error) {
	c := commands{Record: r}
	switch f := families[r.Type]; {
	case r.Type == "" && r.TTL > 0:
		c.add("set", r.Key, r.Value, []byte("px"), number(r.TTL.Milliseconds()))
		return c.encoded, c.count, nil
	case r.Type == "":
		c.add("set", r.Key, r.Value)
	case f == nil:
		return nil, 0, fmt.Errorf("unknown type %s", records.Excerpt(r.Type))
	case r.Part == records.PartHead && len(r.Members) == 0:
		c.addHead()
	case len(r.Members) == 0:
		return nil, 0, fmt.Errorf("the %s has no members: import the output of export, not of scan", r.Type)
	case r.Part != "" && r.Type != typeStream || !f.add(&c):
		return nil, 0, fmt.Errorf("%d members and part %s do not fit a %s",
			len(r.Members), records.Excerpt(r.Part), r.Type)
	}
	if r.TTL > 0 {
		c.add("pexpire", r.Key, number(r.TTL.Milliseconds()))
	}
	return c.encoded, c.count, nil
}

// IsRepetition reports whether an error reply only says that a part of a stream is already there.
func IsRepetition(reply resp.Error) bool {
	return reply == redis.ErrGroupExists || reply == redis.ErrIDTooSmall
}

// commands collects those for one record.
type commands struct {
	records.Record
	encoded []byte
	count   int
}

func (c *commands) add(name string, args ...[]byte) {
	c.encoded = resp.AppendCommand(c.encoded, append([][]byte{[]byte(name)}, args...)...)
	c.count++
}

// addMembers adds a command whose arguments are the key and the members.
func (c *commands) addMembers(name string) { c.add(name, append([][]byte{c.Key}, c.Members...)...) }

func number(n int64) []byte { return strconv.AppendInt(nil, n, 10) }

func (c *commands) addHead() {
	c.add("del", c.Key)
	if c.Type == typeStream { // it may have no entries, and only a group can create it so
		group := []byte("import")
		c.add("xgroup", []byte("create"), c.Key, group, []byte("0"), []byte("mkstream"))
		c.add("xgroup", []byte("destroy"), c.Key, group)
	}
}

func (c *commands) addHash() bool {
	c.addMembers("hset")
	return len(c.Members)%2 == 0
}

func (c *commands) addSet() bool {
	c.addMembers("sadd")
	return true
}

// addSortedSet takes members and scores in turn, as ZSCAN gives them.
func (c *commands) addSortedSet() bool {
	args := [][]byte{c.Key}
	for m := c.Members; len(m) >= 2; m = m[2:] {
		args = append(args, m[1], m[0])
	}
	c.add("zadd", args...)
	return len(c.Members)%2 == 0
}

// addList first cuts off what an earlier attempt may have added.
func (c *commands) addList() bool {
	if c.Offset == 0 {
		c.add("del", c.Key)
	} else {
		c.add("ltrim", c.Key, []byte("0"), number(c.Offset-1))
	}
	c.addMembers("rpush")
	return c.Offset >= 0
}

func (c *commands) addStream() bool {
	switch m := c.Members; {
	case c.Part == partEntry && len(m) >= 3 && len(m)%2 == 1:
		c.addMembers("xadd")
	case c.Part == partIDs && len(m) == 3:
		c.add("xsetid", c.Key, m[0], []byte("entriesadded"), m[1], []byte("maxdeletedid"), m[2])
	case c.Part == partGroup && len(m) == 3:
		c.add("xgroup", []byte("create"), c.Key, m[0], m[1], []byte("entriesread"), m[2])
	case c.Part == partConsumer && len(m) == 2:
		c.add("xgroup", []byte("createconsumer"), c.Key, m[0], m[1])
	case c.Part == partPending && len(m) == 5:
		c.add("xclaim", c.Key, m[0], m[2], []byte("0"), m[1], []byte("idle"), m[3], []byte("retrycount"), m[4],
			[]byte("force"), []byte("justid"))
	default:
		return false
	}
	return true
}
