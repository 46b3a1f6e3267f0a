package rediseval

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/store"
)

func TestOnlyACopyNeedsRoom(t *testing.T) {
	s := newTestShard(t)
	s.do(append([]string{"rpush", "list"}, slices.Repeat([]string{strings.Repeat("x", 1000)}, 1000)...)...)
	before := s.store.Stats().Bytes
	for _, step := range []struct {
		command, reply string
		copies         int64
	}{{"rename list a", "+OK", 1}, {"copy a b", ":1", 2}, {"copy a c", "-OOM", 2}, {"move a 1", ":1", 2}} {
		program := s.program(strings.Fields(step.command)).Append(nil)
		o := Apply(s.store, &Request{Program: program, Capacity: before * 5 / 2})
		held := s.store.Stats().Bytes
		if !strings.HasPrefix(string(o.Replies), step.reply) || (held+before/2)/before != step.copies {
			t.Errorf("%s: %q, and %d bytes where the list has %d", step.command, o.Replies, held, before)
		}
	}
}

func TestCopiesOfPagedStringsAreIndependent(t *testing.T) {
	s, far := newTestShard(t), strconv.Itoa(100<<20)
	s.do("setrange", "a", far, "old")
	s.multi(wordsOf("setrange a 0 a"), wordsOf("copy a b"), wordsOf("setrange b 0 b"), wordsOf("copy b c"),
		wordsOf("setrange b %s new", far), wordsOf("rename a d"))
	for name, want := range map[string]string{"a": "", "b": "bnew", "c": "bold", "d": "aold"} {
		got := bulks(s.multi(wordsOf("getrange %s 0 0", name), wordsOf("getrange %s %s -1", name, far)))
		if strings.Join(got, "") != want {
			t.Errorf("%s has %q, want %q", name, got, want)
		}
	}
}

// headSource has one key, and none of its pages.
type headSource struct {
	store.Source
	head store.Item
}

func (s headSource) Key(_ uint16, key []byte) []store.Item {
	if !bytes.Equal(key, s.head.Key) {
		return nil
	}
	return []store.Item{s.head}
}

func TestALargeCopyAcrossShardsIsRefusedFromItsHead(t *testing.T) {
	head := store.Head{Type: store.TypeList, Length: 1, Body: []byte{0},
		Pages: store.Pages{ID: make([]byte, store.PagesIDBytes), Bytes: spanningBytesMax}}
	s, scratch := newTestShard(t), store.NewScratch()
	scratch.Reset(headSource{head: store.Item{Key: []byte("a"), Value: head.Append(nil), Typed: true, Version: 1}},
		1000, store.LevelMax)
	if s.store = scratch.Store; s.do("rename", "a", "b").Err() != redis.ErrTransactionTooLarge {
		t.Error("RENAME was not refused")
	}
}
