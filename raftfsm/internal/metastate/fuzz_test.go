package metastate

import (
	"bytes"
	"errors"
	"runtime"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
)

// boundedAllocation fails if something takes much more memory than the bytes that it is given: a length field was believed.
func boundedAllocation(t *testing.T, given int, do func()) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do()
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; took > uint64(2<<20+1000*given) {
		t.Errorf("%d bytes made it allocate %d", given, took)
	}
}

// longClaims are states that claim to have a million nodes, and a name of 16 MiB.
var longClaims = []string{"\x81\xa1n\xdd\x00\x10\x00\x00", "\x81\xa1c\xdb\x01\x00\x00\x00"}

// metaSnapshot is the state as a snapshot, and what that is after it was read and written once more.
func metaSnapshot(t testing.TB, m *Machine) (once, twice []byte) {
	t.Helper()
	write := func(m *Machine) []byte {
		frozen := m.State().Freeze(7)
		var out bytes.Buffer
		if err := frozen.Persist(&out); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	once = write(m)
	restored := NewMachine(func() {})
	if index, err := restored.Load(bytes.NewReader(once)); err != nil || index != 7 {
		t.Fatalf("its snapshot was read up to %d: %v", index, err)
	}
	return once, write(restored)
}

// Whatever entry follows on whatever state, one that is refused changes nothing, and the state that comes of the others can be kept.
func FuzzMetaEntries(f *testing.F) {
	add := func(entries ...*Entry) {
		var encoded [2][]byte
		for i, ent := range entries {
			data, err := Encode(ent)
			if err != nil {
				f.Fatal(err)
			}
			encoded[i] = data
		}
		f.Add(encoded[0], encoded[1])
	}
	first := &Entry{Kind: KindInit, State: testState(f)}
	add(first, first)
	add(first, &Entry{Kind: KindSetNode, Node: "n1", Address: "n1:2", Incarnation: 9})
	add(first, &Entry{Kind: KindReplace, Group: 0, Replica: 2})
	add(first, &Entry{Kind: KindReplace, Group: 1, Replica: 5})
	add(first, &Entry{Kind: KindPromoted, Group: 1, Replica: 5})
	add(first, &Entry{Kind: KindRejoin, Node: "n1", Address: "n1:2", Incarnation: 5})
	add(first, &Entry{Kind: KindRaise, Level: FormatLevel})
	add(first, &Entry{Kind: KindEviction, Eviction: EvictTTL})
	for _, state := range longClaims {
		f.Add([]byte("\x83\xa1f\x01\xa1k\x01\xa1s"+state), []byte{})
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		m := NewMachine(func() {})
		for _, data := range [][]byte{first, second} {
			was := m.state.Load()
			boundedAllocation(t, len(data), func() {
				response, err := m.Apply(1, data)
				if err != nil && !errors.Is(err, codec.ErrUnknownEntry) {
					t.Errorf("untyped error: %v", err)
				}
				if _, refused := response.(error); (refused || err != nil) && m.state.Load() != was {
					t.Errorf("refused as %v, %v, and the state is another", response, err)
				}
			})
		}
		if m.state.Load() == nil {
			return
		}
		if once, twice := metaSnapshot(t, m); !bytes.Equal(once, twice) {
			t.Errorf("%x was read, and is %x", once, twice)
		}
	})
}

func FuzzMetaSnapshot(f *testing.F) {
	m := NewMachine(func() {})
	m.set(testState(f))
	seed, _ := metaSnapshot(f, m)
	f.Add(seed)
	for _, state := range longClaims {
		f.Add([]byte(state))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		m := NewMachine(func() {})
		var err error
		boundedAllocation(t, len(data), func() { _, err = m.Load(bytes.NewReader(data)) })
		switch {
		case err != nil && !errors.Is(err, codec.ErrBadSnapshot):
			t.Errorf("untyped error: %v", err)
		case (err == nil) != (m.state.Load() != nil):
			t.Errorf("%v, and the state is %+v", err, m.state.Load())
		case err == nil:
			if once, twice := metaSnapshot(t, m); !bytes.Equal(once, twice) {
				t.Errorf("%x was read, and is %x", once, twice)
			}
		}
	})
}
