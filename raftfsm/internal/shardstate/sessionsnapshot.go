package shardstate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/store"
)

// A snapshot's sessions, least recently used first; snapshot.go has the rest of the format.
//
//	[tagSessions, horizon]
//	[tagSession, client, born, used, lowest, forgotten]         for each session, the one used last at the end:
//	  [tagRecord, request, slot, status, flags, version, number, previous version, previous]
//	                                                               its results, by ascending request
//
// A result names its slot, so that it can move with the slot. previous is empty unless the flags say that it is a
// previous value or, from format 3 on, a batch result (batchresult.go).
const (
	sessionsFields = 2
	sessionFields  = 6
	recordFields   = 9
)

// frozenSessions is a table's state at one index. The table does not change these sessions any more.
type frozenSessions struct {
	horizon           store.Time
	all               []*session // with gaps
	sessions, records int
}

// freeze copies one pointer for each session.
func (t *sessionTable) freeze() frozenSessions {
	t.generation++
	return frozenSessions{horizon: t.horizon, all: slices.Clone(t.all), sessions: len(t.places), records: t.records}
}

// none reports whether the shard never had a session.
func (f *frozenSessions) none() bool { return f.sessions == 0 && f.horizon == 0 }

// format is the lowest snapshot format that can hold these sessions.
func (f *frozenSessions) format() uint64 {
	if f.none() {
		return snapshotPlain
	}
	for _, s := range f.all {
		if s != nil && len(s.previous) > 0 && slices.ContainsFunc(s.kept(), func(r record) bool { return r.flags&recordBatch != 0 }) {
			return snapshotFull
		}
	}
	return snapshotOnce
}

func (f *frozenSessions) write(w *codec.Writer) {
	w.Array(sessionsFields)
	w.Uint(tagSessions)
	w.Int(int64(f.horizon))
	all := slices.DeleteFunc(f.all, func(s *session) bool { return s == nil })
	slices.SortFunc(all, func(a, b *session) int { return cmp.Compare(a.turn, b.turn) })
	for _, s := range all {
		w.Array(sessionFields)
		w.Uint(tagSession)
		w.Bytes(s.client[:])
		w.Int(int64(s.born))
		w.Int(int64(s.used))
		w.Uint(s.lowest)
		w.Uint(s.forgotten)
		for _, r := range s.kept() {
			w.Array(recordFields)
			w.Uint(tagRecord)
			w.Uint(r.request)
			w.Uint(uint64(r.slot))
			w.Uint(uint64(r.status))
			w.Uint(uint64(r.flags))
			w.Uint(uint64(r.version))
			w.Int(r.number)
			w.Uint(uint64(r.previousVersion))
			w.Bytes(s.previous[r.request])
		}
	}
}

// sessionBuilder reads a snapshot's sessions, and rejects what no table could have held.
type sessionBuilder struct {
	table   *sessionTable
	current *session
	begun   bool
}

func newSessionBuilder(bounds sessionBounds) *sessionBuilder {
	return &sessionBuilder{table: newSessionTable(bounds)}
}

// sessions reads what follows tagSessions.
func (b *sessionBuilder) sessions(r *snapshotReader) error {
	if b.begun {
		return errors.New("duplicate session table")
	}
	b.begun = true
	b.table.horizon = store.Time(r.int())
	if r.err == nil && b.table.horizon < 0 {
		return fmt.Errorf("horizon %d", b.table.horizon)
	}
	return r.err
}

// session reads what follows tagSession.
func (b *sessionBuilder) session(r *snapshotReader) error {
	if !b.begun {
		return errors.New("a session outside the session table")
	}
	s := new(session)
	client := r.bytes()
	s.born, s.used = store.Time(r.int()), store.Time(r.int())
	s.lowest, s.forgotten = r.uint(), r.uint()
	t := b.table
	switch {
	case r.err != nil:
		return r.err
	case len(client) != len(s.client):
		return fmt.Errorf("client id of %d bytes", len(client))
	case len(t.places) == t.bounds.sessions:
		return fmt.Errorf("more than %d sessions", t.bounds.sessions)
	case s.born > s.used || s.used > r.at:
		return fmt.Errorf("a session created at %d was used at %d, in a snapshot of time %d", s.born, s.used, r.at)
	case t.newest != nobody && s.used < t.all[t.newest].used:
		return errors.New("sessions are not in the order of their use")
	}
	s.client = [16]byte(client)
	if _, known := t.places[s.sessionName]; known {
		return errors.New("duplicate session")
	}
	t.turn++
	s.turn = t.turn
	t.open(s)
	b.current = s
	return nil
}

// record reads what follows tagRecord.
func (b *sessionBuilder) record(r *snapshotReader) error {
	s, t := b.current, b.table
	if s == nil {
		return errors.New("a result without a session")
	}
	rec := record{request: r.uint(), slot: uint16(r.uintMax(store.SlotCount - 1)), status: store.Status(r.uintMax(255)),
		flags: recordFlags(r.uintMax(255)), version: store.Version(r.uint()), number: r.int(), previousVersion: store.Version(r.uint())}
	previous := r.bytes()
	kept := s.kept()
	switch {
	case r.err != nil:
		return r.err
	case rec.request < s.lowest || rec.request <= s.forgotten || rec.request == 0:
		return fmt.Errorf("result %d in a session that keeps those from %d, above %d", rec.request, s.lowest, s.forgotten)
	case len(kept) > 0 && kept[len(kept)-1].request >= rec.request:
		return errors.New("results are not in ascending order")
	case len(kept) == t.bounds.records:
		return fmt.Errorf("more than %d results of one session", t.bounds.records)
	case len(previous) > t.bounds.previous && rec.flags&recordReplies == 0,
		len(previous) > 0 && !rec.flags.extra():
		return fmt.Errorf("a previous value of %d bytes where none belongs", len(previous))
	case rec.flags&recordBatch != 0:
		if r.format < snapshotFull {
			return fmt.Errorf("a batch result in format %d", r.format)
		}
		if _, err := decodeBatchResult(previous); err != nil {
			return err
		}
	}
	if rec.flags.extra() {
		if s.previous == nil {
			s.previous = make(map[uint64][]byte)
		}
		s.previous[rec.request] = previous
	}
	s.insert(len(kept), rec)
	t.records++
	if t.bytes += s.bytesOf(&rec); t.bytes > t.bounds.bytes {
		return fmt.Errorf("results of more than %d bytes", t.bounds.bytes)
	}
	return nil
}
