package workload

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// outcomeOf splits "a", "a?" and "a!" into a name and an outcome: acknowledged, unknown and not done.
func outcomeOf(word string) (string, outcome) {
	name := strings.TrimRight(word, "?!")
	return name, map[string]outcome{"": acknowledged, "?": unknown, "!": notDone}[word[len(name):]]
}

func TestQueueChecks(t *testing.T) {
	for _, tc := range []struct {
		name                         string
		moves                        bool
		pushed, taken, waiting, done string
		good                         bool
	}{
		{"all accounted for", false, "a b c? d? e!", "a c", "b", "", true},
		{"lost with a reply", false, "a b", "? b", "", "", true},
		{"lost", false, "a b", "b", "", "", false},
		{"more lost than replies", false, "a b", "?", "", "", false},
		{"a refused pop took it", false, "a", "!", "", "", false},
		{"popped twice", false, "a", "a a", "", "", false},
		{"popped and still there", false, "a", "a", "a", "", false},
		{"pushed twice", false, "a?", "", "a a", "", false},
		{"a refused push was done", false, "a!", "a", "", "", false},
		{"from nowhere", false, "", "a", "", "", false},
		{"all moved", true, "a b c", "a ?", "c", "a b", true},
		{"lost in a move", true, "a", "?", "", "", false},
		{"in both lists", true, "a", "a", "a", "a", false},
		{"a move was undone", true, "a", "a", "a", "", false},
		{"returned by two moves", true, "a", "a a", "", "a", false},
		{"a refused move was done", true, "a", "!", "", "a", false},
	} {
		q := newQueue("q", tc.moves)
		for _, word := range strings.Fields(tc.pushed) {
			q.notePush(outcomeOf(word))
		}
		for _, word := range strings.Fields(tc.taken) {
			q.noteTake(outcomeOf(word))
		}
		var bad violations
		q.check(strings.Fields(tc.waiting), strings.Fields(tc.done), bad.report)
		if (len(bad) == 0) != tc.good {
			t.Errorf("%s: %q", tc.name, bad)
		}
	}
}

func TestStreamChecks(t *testing.T) {
	id := func(text string) entryID { return parseEntryID([]byte(text + "-0")) }
	entry := func(word string) streamEntry { // "id=payload"
		text, payload, _ := strings.Cut(word, "=")
		return streamEntry{id(text), payload}
	}
	for _, tc := range []struct {
		name, added, delivered, acked   string // what the clients saw, in order
		entries, pending, lastDelivered string
		violation                       string
	}{
		{"all accounted for", "9=a 10=b =c? =d? =e!", "9=a 10=b", "9", "9=a 10=b 11=c", "10", "10", ""},
		{"unknown acknowledgements", "1=a 2=b", "1=a 2=b", "1? 2? 2 2?", "1=a 2=b", "1", "2", ""},
		{"a delivery's reply was lost", "1=a", "", "", "1=a", "1", "1", ""},
		{"ids go back", "10=a 9=b", "", "", "9=b 10=a", "", "0", "XADD returned"},
		{"an entry is lost", "1=a 2=b", "", "", "2=b", "", "0", "are lost"},
		{"a delivered entry is lost", "=a?", "1=a", "1", "", "", "1", "are gone"},
		{"an id is used again", "1=a =b?", "", "", "1=b 2=a", "", "0", "names both"},
		{"added twice", "=a?", "", "", "1=a 2=a", "", "0", "occurs twice"},
		{"a refused entry is there", "=a!", "", "", "1=a", "", "0", "refused"},
		{"delivered twice", "1=a", "1=a 1=a", "", "1=a", "1", "1", "delivered twice"},
		{"delivered out of order", "1=a 2=b", "2=b 1=a", "", "1=a 2=b", "1 2", "2", "or after"},
		{"the group goes back", "1=a", "1=a", "1", "1=a", "", "0", "went back"},
		{"skipped", "1=a 2=b", "2=b", "2", "1=a 2=b", "", "2", "neither pending"},
		{"an acknowledgement is lost", "1=a", "1=a", "1", "1=a", "1", "1", "is pending"},
		{"acknowledged twice", "1=a", "1=a", "1 1", "1=a", "", "1", "acknowledged twice"},
	} {
		var bad violations
		s := newStream("s")
		for _, word := range strings.Fields(tc.added) {
			name, how := outcomeOf(word)
			s.noteAdd(entry(name), how, s.newestAdded, bad.report)
		}
		for _, word := range strings.Fields(tc.delivered) {
			s.noteDelivery([]streamEntry{entry(word)}, s.newestDelivered, bad.report)
		}
		for _, word := range strings.Fields(tc.acked) {
			name, how := outcomeOf(word)
			s.noteAck(id(name), how, bad.report)
		}
		contents := streamContents{pending: make(map[entryID]bool), lastDelivered: id(tc.lastDelivered)}
		for _, word := range strings.Fields(tc.entries) {
			contents.entries = append(contents.entries, entry(word))
		}
		for _, word := range strings.Fields(tc.pending) {
			contents.pending[id(word)] = true
		}
		s.check(contents, bad.report)
		if all := strings.Join(bad, "; "); !strings.Contains(all, tc.violation) || tc.violation == "" && all != "" {
			t.Errorf("%s: got %q, want %q", tc.name, all, tc.violation)
		}
	}
}

// replying returns a dialer of in-memory nodes that answer a command with their reply, and then hang up.
func replying(replies map[string]string) func(context.Context, string) (net.Conn, error) {
	return func(_ context.Context, address string) (net.Conn, error) {
		reply, ok := replies[address]
		if !ok {
			return nil, errors.New("connection refused")
		}
		ours, theirs := net.Pipe()
		go func() {
			defer theirs.Close()
			if _, err := resp.NewReader(theirs).ReadCommand(); err == nil {
				theirs.Write([]byte(reply))
			}
		}()
		return ours, nil
	}
}

func TestRedisOutcomes(t *testing.T) {
	type replies = map[string]string
	for _, tc := range []struct {
		replies replies
		want    string
	}{
		{replies{"a": "+OK\r\n"}, "done"},
		{replies{"a": "-MOVED 7 b\r\n", "b": "+OK\r\n"}, "done"},
		{replies{}, "not done"},
		{replies{"a": "-TRYAGAIN later\r\n"}, "not done"},
		{replies{"a": "-MOVED 7 b\r\n"}, "not done"},
		{replies{"a": "-ERR outcome unknown: timeout\r\n"}, "unknown"},
		{replies{"a": "+O"}, "unknown"},
		{replies{"a": "-ERR syntax error\r\n"}, "violation"},
		{replies{"a": "-MOVED 7 elsewhere\r\n"}, "violation"},
	} {
		r := newRedisClient(RedisConfig{Plain: []string{"a", "b"}}, 0, replying(tc.replies))
		_, err := r.do(t.Context(), "SET", "k", "v")
		r.close()
		got := "violation"
		switch {
		case err == nil:
			got = "done"
		case errors.Is(err, client.ErrOutcomeUnknown):
			got = "unknown"
		case errors.Is(err, client.ErrUnavailable):
			got = "not done"
		}
		if got != tc.want {
			t.Errorf("%q: got %s (%v), want %s", tc.replies, got, err, tc.want)
		}
	}
}

func TestARedirectLeavesNoWatchBehind(t *testing.T) {
	watching := make(chan bool, 1)
	r := newRedisClient(RedisConfig{Plain: []string{"a", "b"}}, 0, func(_ context.Context, to string) (net.Conn, error) {
		if to != "a" {
			return nil, errors.New("connection refused")
		}
		ours, theirs := net.Pipe()
		go func() {
			last := ""
			for reader := resp.NewReader(theirs); ; {
				args, err := reader.ReadCommand()
				if err != nil {
					watching <- last != "UNWATCH"
					return
				}
				last = string(args[0])
				theirs.Write([]byte(map[bool]string{false: "+OK\r\n", true: "-MOVED 7 b\r\n"}[last == "MGET"]))
			}
		}()
		return ours, nil
	})
	if _, err := r.transferWatched(t.Context(), "x", "y", 1); !errors.Is(err, client.ErrUnavailable) {
		t.Error(err)
	}
	if r.close(); <-watching {
		t.Error("the first node still has the watch")
	}
}
