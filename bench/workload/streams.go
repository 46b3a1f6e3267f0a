package workload

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"github.com/ostraka-db/ostraka/proto/resp"
)

const streamGroup = "group"

// A stream has one consumer group. Workers add entries with unique payloads, read or claim them, and acknowledge them.
type stream struct {
	key string

	mu       sync.Mutex
	hasGroup bool
	added    additions // by payload
	// payloads holds what XADD's and XREADGROUP's replies said about each id.
	payloads map[entryID]string
	// newestAdded and newestDelivered are the highest ids in those replies so far.
	newestAdded, newestDelivered entryID
	delivered                    map[entryID]bool
	// acks holds the best outcome of an XACK of each id. It is acknowledged only for one that replied 1.
	acks map[entryID]outcome
}

// An entryID is a stream's id, with zeros before both numbers, so that ids compare as strings do.
type entryID string

func parseEntryID(text []byte) entryID {
	ms, seq, _ := strings.Cut(string(text), "-")
	return entryID(fmt.Sprintf("%020s-%020s", ms, seq))
}

type streamEntry struct {
	id      entryID
	payload string
}

// parseEntries parses an array of [id, [field, payload]].
func parseEntries(array resp.Value) (entries []streamEntry) {
	for _, e := range array.Elements {
		entries = append(entries, streamEntry{parseEntryID(at(e, 0).Bytes), string(at(e, 1, 1).Bytes)})
	}
	return entries
}

// at descends into nested arrays. What is missing is the zero Value.
func at(v resp.Value, path ...int) resp.Value {
	for _, i := range path {
		if i >= len(v.Elements) {
			return resp.Value{}
		}
		v = v.Elements[i]
	}
	return v
}

func newStream(key string) *stream {
	return &stream{key: key, added: make(additions), payloads: make(map[entryID]string),
		delivered: make(map[entryID]bool), acks: make(map[entryID]outcome)}
}

func (s *stream) step(l *Load, r *redisClient, consumer, payload string, random *rand.Rand) {
	s.mu.Lock()
	hasGroup, newestAdded, newestDelivered := s.hasGroup, s.newestAdded, s.newestDelivered
	s.mu.Unlock()
	var entries []streamEntry
	switch n := random.IntN(10); {
	case !hasGroup:
		l.call(func(ctx context.Context) error { return s.createGroup(ctx, r) })
	case n < 6:
		reply, how := l.callRedis(r, "XADD", s.key, "*", "payload", payload)
		s.noteAdd(streamEntry{parseEntryID(reply.Bytes), payload}, how, newestAdded, l.reporter(s.key))
	case n < 9:
		reply, _ := l.callRedis(r, "XREADGROUP", "GROUP", streamGroup, consumer, "COUNT", "3", "BLOCK", "100",
			"STREAMS", s.key, ">")
		entries = parseEntries(at(reply, 0, 1))
		s.noteDelivery(entries, newestDelivered, l.reporter(s.key))
	default:
		reply, _ := l.callRedis(r, "XAUTOCLAIM", s.key, streamGroup, consumer, "1000", "-", "COUNT", "3")
		entries = parseEntries(at(reply, 1))
	}
	// One entry is acknowledged at most. The others stay pending, for XAUTOCLAIM and for the check.
	if len(entries) > 0 {
		reply, how := l.callRedis(r, "XACK", s.key, streamGroup, string(entries[0].id))
		if how == unknown || reply.Int == 1 {
			s.noteAck(entries[0].id, how, l.reporter(s.key))
		}
	}
}

func (s *stream) createGroup(ctx context.Context, r *redisClient) error {
	_, err := r.do(ctx, "XGROUP", "CREATE", s.key, streamGroup, "0", "MKSTREAM")
	if code, _ := errorCode(err); err != nil && code != "BUSYGROUP" {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasGroup = true
	return nil
}

// noteAdd records an XADD that was sent when floor was the highest id that any had returned.
func (s *stream) noteAdd(e streamEntry, how outcome, floor entryID, report func(string, ...any)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.added[e.payload] = how; how != acknowledged {
		return
	}
	if e.id <= floor {
		report("XADD returned %s after %s", e.id, floor)
	}
	s.newestAdded = max(s.newestAdded, e.id)
	s.notePayloadLocked(e, report)
}

func (s *stream) notePayloadLocked(e streamEntry, report func(string, ...any)) {
	if other, ok := s.payloads[e.id]; ok && other != e.payload {
		report("id %s names both %s and %s", e.id, other, e.payload)
	}
	s.payloads[e.id] = e.payload
}

// noteDelivery records an XREADGROUP that was sent when floor was the highest id that any had returned.
func (s *stream) noteDelivery(entries []streamEntry, floor entryID, report func(string, ...any)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		if s.delivered[e.id] || e.id <= floor {
			report("entry %s was delivered twice, or after %s", e.id, floor)
		}
		floor, s.delivered[e.id], s.newestDelivered = e.id, true, max(s.newestDelivered, e.id)
		s.notePayloadLocked(e, report)
	}
}

// noteAck records an XACK that replied 1, or whose outcome is unknown.
func (s *stream) noteAck(id entryID, how outcome, report func(string, ...any)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if before, ok := s.acks[id]; !ok || before != acknowledged {
		s.acks[id] = how
	} else if how == acknowledged {
		report("entry %s was acknowledged twice", id)
	}
}

// streamContents is a stream and its group at one moment.
type streamContents struct {
	entries       []streamEntry
	pending       map[entryID]bool
	lastDelivered entryID
}

func (s *stream) read(ctx context.Context, r *redisClient) (streamContents, error) {
	if !s.hasGroup { // and so nothing was added
		return streamContents{}, nil
	}
	replies, err := r.multiRetrying(ctx, []string{"XRANGE", s.key, "-", "+"},
		[]string{"XPENDING", s.key, streamGroup, "-", "+", "1000000000"}, []string{"XINFO", "GROUPS", s.key})
	if err != nil {
		return streamContents{}, err
	}
	group := at(replies[2], 0)
	contents := streamContents{entries: parseEntries(replies[0]), pending: make(map[entryID]bool),
		lastDelivered: parseEntryID(at(group, slices.Index(texts(group), "last-delivered-id")+1).Bytes)}
	for _, p := range replies[1].Elements {
		contents.pending[parseEntryID(at(p, 0).Bytes)] = true
	}
	return contents, nil
}

// check compares what was seen with the contents.
func (s *stream) check(contents streamContents, report func(string, ...any)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if contents.lastDelivered < s.newestDelivered {
		report("the group went back to %s from %s", contents.lastDelivered, s.newestDelivered)
	}
	var payloads []string
	missing := maps.Clone(s.payloads)
	for _, e := range contents.entries {
		payloads = append(payloads, e.payload)
		s.notePayloadLocked(e, report)
		delete(missing, e.id)
		ack, ackSent := s.acks[e.id]
		switch pending, delivered := contents.pending[e.id], e.id <= contents.lastDelivered; {
		case pending && (!delivered || ackSent && ack == acknowledged):
			report("entry %s is pending, but was acknowledged or never delivered", e.id)
		case !pending && delivered && !ackSent:
			report("the group has passed entry %s, which is neither pending nor acknowledged", e.id)
		}
	}
	if len(missing) > 0 {
		report("%d ids that replies named are gone, such as %s", len(missing),
			slices.Min(slices.Collect(maps.Keys(missing))))
	}
	s.added.check(payloads, 0, report)
}
