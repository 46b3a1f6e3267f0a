package rediseval

import (
	"bytes"
	"iter"
	"math/bits"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

// bulkRestoreBytes is the size of a payload's commands from which RESTORE builds a tree in one pass. No collection of
// that size fits a small layout.
const bulkRestoreBytes = 64 << 10

// restoreInBulk does the commands of a large payload that add members to the missing key k, and returns the others.
// Running them would copy a page for each member.
func (c *call) restoreInBulk(k *key, commands []byte) (rest []byte) {
	if c.level < bulkLevel || len(commands) < bulkRestoreBytes+len(k.name) {
		return commands
	}
	p := &payloadCommands{c: c, rest: commands}
	switch first, _, _ := resp.CutCommand(commands, nil); string(first[0]) {
	case "HSET":
		p.buildDictionary(k, store.TypeHash, p.members("HSET", 2))
	case "SADD":
		p.buildDictionary(k, store.TypeSet, p.members("SADD", 1))
	case "ZADD":
		p.buildSortedSet(k)
	case "XADD":
		p.buildStream(k)
	}
	return p.rest
}

// payloadCommands are the encoded commands that package rdb has made of a payload.
type payloadCommands struct {
	c    *call
	rest []byte
}

// members consumes the leading commands of a name, and yields their arguments after the key, width at a time.
func (p *payloadCommands) members(name string, width int) iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		for args := range p.named(name) {
			for ; len(args) >= width; args = args[width:] {
				p.c.spend(memberWork)
				if p.c.hold(args[0]); !yield(args[:width]) {
					return
				}
			}
		}
	}
}

// named yields the arguments after the key of the leading commands of a name. It consumes those that the loop gets
// through.
func (p *payloadCommands) named(name string) iter.Seq[[][]byte] {
	return func(yield func([][]byte) bool) {
		var args [][]byte
		for rest := p.rest; len(rest) > 0; p.rest = rest {
			if args, rest, _ = resp.CutCommand(rest, args[:0]); string(args[0]) != name {
				return
			}
			for _, arg := range args[2:] {
				p.c.checkValue(len(arg))
			}
			if !yield(args[2:]) {
				return
			}
		}
	}
}

func (p *payloadCommands) buildDictionary(k *key, typ store.Type, members iter.Seq[[][]byte]) {
	var fields []field
	for member := range members {
		f := field{name: member[0]}
		if typ == store.TypeHash {
			f.value = member[1]
		}
		fields = append(fields, f)
	}
	k.reset(typ)
	dictionary{k}.fill(layoutHashed, fields)
	p.saveDistinct(k, len(fields))
}

func (p *payloadCommands) buildSortedSet(k *key) {
	var members []scoredMember
	for pair := range p.members("ZADD", 2) {
		p.c.surchargeFloat(pair[0])
		score, err := parseFloat(pair[0])
		if err != nil {
			p.c.abort(errBadPayload)
		}
		members = append(members, scoredMember{pair[1], score})
	}
	k.reset(store.TypeSortedSet)
	sortedSet{k}.fill(members)
	p.saveDistinct(k, len(members))
}

// saveDistinct saves a collection whose tree begins with its members by hash, unless one of them is there twice.
func (p *payloadCommands) saveDistinct(k *key, length int) {
	p.c.surcharge(length * bits.Len(uint(length)) * compareSurcharge)
	var previous []byte
	for hashed := range k.entries(span{0, length}, false) {
		if bytes.Equal(hashed, previous) {
			p.c.abort(errBadPayload)
		}
		previous = hashed
	}
	k.save(int64(length))
}

// buildStream stops at an XADD with options or a wrong ID, which the command itself then handles.
func (p *payloadCommands) buildStream(k *key) {
	k.reset(store.TypeStream)
	s := &stream{c: p.c, k: k}
	k.tree.InsertAll(0, func(yield func(key, value []byte) bool) {
		var record streamRecord
		for args := range p.named("XADD") {
			id, err := parseStreamID(args[0], 0)
			if err != nil || !s.lastID.less(id) || len(args) < 3 || len(args)%2 == 0 {
				return
			}
			record = record[:0]
			for _, field := range args[1:] {
				record = record.withBytes(field)
			}
			p.c.spend(memberWork)
			p.c.surcharge(memberSurcharge)
			s.length, s.lastID, s.entriesAdded = s.length+1, id, s.entriesAdded+1
			if !yield(streamEntryKey(id), record) {
				return
			}
		}
	})
	s.save()
}
