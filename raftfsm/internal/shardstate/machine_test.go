package shardstate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/cockroachdb/datadriven"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// machineHarness drives a Machine by hand, without raft, from transcripts.
type machineHarness struct {
	t       *testing.T
	m       *Machine
	index   uint64
	frozen  *Snapshot
	written []byte
}

// TestShardMachineTranscripts runs testdata/machine: commands in, state out. Run with -rewrite to accept what
// the machine answers, after reading the difference.
func TestShardMachineTranscripts(t *testing.T) {
	datadriven.Walk(t, "testdata/machine", func(t *testing.T, path string) {
		h := &machineHarness{t: t, m: New(1, 0)}
		datadriven.RunTest(t, path, h.run)
	})
}

func (h *machineHarness) run(t *testing.T, d *datadriven.TestData) string {
	arg := func(name string) string {
		var v string
		if d.HasArg(name) {
			d.ScanArgs(t, name, &v)
		}
		return v
	}
	number := func(name string) int64 {
		n, err := strconv.ParseInt(arg(name), 10, 64)
		if err != nil && d.HasArg(name) {
			d.Fatalf(t, "%s: %v", name, err)
		}
		return n
	}
	switch d.Cmd {
	case "own":
		return h.apply(&Entry{Kind: KindOwn, Time: store.Time(number("time")), Ranges: []shard.Range{{From: 0, To: shard.SlotCount}}})
	case "tick":
		return h.apply(&Entry{Kind: KindTick, Time: store.Time(number("time"))})
	case "reap":
		return h.apply(&Entry{Kind: KindReap, Time: store.Time(number("time")), Slot: uint16(shard.SlotOf([]byte(arg("key")))),
			Cutoff: store.Time(number("cutoff")), Limit: int(number("limit"))})
	case "ops":
		return h.ops(d, store.Time(number("time")))
	case "state":
		return h.state()
	case "sessions":
		return h.sessions()
	case "freeze":
		h.frozen = h.m.Freeze(h.index)
		return fmt.Sprintf("frozen at %d", h.index)
	case "persist":
		var out bytes.Buffer
		if err := h.frozen.Persist(&out); err != nil {
			return err.Error()
		}
		h.frozen.Release()
		h.written = out.Bytes()
		return ""
	case "restore":
		index, err := h.m.Load(bytes.NewReader(h.written))
		if err != nil {
			return err.Error()
		}
		h.index = index
		return fmt.Sprintf("restored at %d", index)
	}
	d.Fatalf(t, "unknown command %s", d.Cmd)
	return ""
}

func (h *machineHarness) apply(ent *Entry) string {
	data, err := new(Encoder).Encode(ent)
	if err != nil {
		h.t.Fatal(err)
	}
	h.index++
	response, err := h.m.Apply(h.index, data)
	switch r := response.(type) {
	case nil:
		if err != nil {
			return err.Error()
		}
		return "ok"
	case Results:
		var b strings.Builder
		for i, one := range r.All {
			if err := r.Err(i, 1); err != nil {
				fmt.Fprintf(&b, "refused: %v\n", err)
				continue
			}
			fmt.Fprintf(&b, "%s version=%d", one.Status, one.Version)
			if one.Number != 0 {
				fmt.Fprintf(&b, " number=%d", one.Number)
			}
			if one.HasPrevious {
				fmt.Fprintf(&b, " previous=%q@%d", one.Previous, one.PreviousVersion)
			}
			b.WriteByte('\n')
		}
		return b.String()
	default:
		return fmt.Sprint(r)
	}
}

// ops reads one op a line: KIND KEY [VALUE] [ttl=N] [if=absent|exists|N] [old=V] [keep] [previous] [lease=KEY]
// [of=CLIENT@BORN #REQUEST [low=N]]
func (h *machineHarness) ops(d *datadriven.TestData, at store.Time) string {
	ent := &Entry{Kind: KindOps, Time: at}
	kinds := map[string]store.OpKind{"set": store.OpSet, "del": store.OpDelete, "cas": store.OpCompareAndSet,
		"incr": store.OpIncrement, "append": store.OpAppend, "expire": store.OpExpire, "persist": store.OpPersist, "touch": store.OpTouch}
	for line := range strings.Lines(d.Input) {
		fields := strings.Fields(line)
		op := store.Op{Kind: kinds[fields[0]], Key: []byte(fields[1])}
		var session Session
		for _, f := range fields[2:] {
			name, value, has := strings.Cut(f, "=")
			n, _ := strconv.ParseInt(value, 10, 64)
			switch {
			case name == "of":
				client, born, _ := strings.Cut(value, "@")
				copy(session.ClientID[:], client)
				n, _ = strconv.ParseInt(born, 10, 64)
				session.Born = store.Time(n)
			case name[0] == '#':
				session.Request, _ = strconv.ParseUint(name[1:], 10, 64)
			case name == "low":
				session.Lowest = uint64(n)
			case name == "ttl":
				op.TTL = n
			case name == "old":
				op.Old = []byte(value)
			case name == "lease":
				op.Kind, op.Lease = store.OpAttach, []byte(value)
			case name == "by":
				op.Delta = n
			case name == "max":
				op.ValueBytesMax = int(n)
			case name == "keep":
				op.KeepTTL = true
			case name == "previous":
				op.ReturnPrevious = true
			case name == "if" && value == "absent":
				op.Condition = store.CondAbsent
			case name == "if" && value == "exists":
				op.Condition = store.CondExists
			case name == "if":
				op.Condition, op.IfVersion = store.CondVersion, store.Version(n)
			case !has:
				op.Value = []byte(f)
			default:
				d.Fatalf(h.t, "what is %q?", f)
			}
		}
		ent.Ops = append(ent.Ops, SessionOp{Op: op, Session: session})
	}
	return h.apply(ent)
}

func (h *machineHarness) state() string {
	s := h.m.store.Load()
	var b strings.Builder
	fmt.Fprintf(&b, "time=%d version=%d keys=%d bytes=%d expiring=%d\n", s.Time(), s.Version(), s.Stats().Keys, s.Stats().Bytes, s.Stats().Expiring)
	s.Scan(nil, nil, 1000, 1<<20, func(key, value []byte, m store.Meta) bool {
		fmt.Fprintf(&b, "%s=%s version=%d", key, value, m.Version)
		if m.ExpiresAt != 0 {
			fmt.Fprintf(&b, " expires=%d", m.ExpiresAt)
		}
		b.WriteByte('\n')
		return true
	})
	return b.String()
}

// sessions lists the sessions, the one used last at the end, with what they keep.
func (h *machineHarness) sessions() string {
	t := h.m.sessions
	var b strings.Builder
	fmt.Fprintf(&b, "horizon=%d records=%d bytes=%d\n", t.horizon, t.records, t.bytes)
	for p := t.oldest; p != nobody; p = t.newer[p] {
		s := t.all[p]
		fmt.Fprintf(&b, "%s@%d used=%d lowest=%d forgotten=%d:", bytes.TrimRight(s.client[:], "\x00"), s.born, s.used, s.lowest, s.forgotten)
		for _, r := range s.kept() {
			fmt.Fprintf(&b, " #%d", r.request)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// Two replicas that apply the same entries are equal, whatever their clocks say, and so is one that was
// restored from a snapshot of the other midway.
func TestShardMachinesAgree(t *testing.T) {
	a := New(1, 0)
	b := New(1, 0)
	encoder := new(Encoder)
	index := uint64(0)
	both := func(ent *Entry) {
		data, err := encoder.Encode(ent)
		if err != nil {
			t.Fatal(err)
		}
		index++
		for _, m := range []*Machine{a, b} {
			if _, err := m.Apply(index, data); err != nil {
				t.Fatal(err)
			}
		}
	}
	both(&Entry{Kind: KindOwn, Time: 10, Ranges: []shard.Range{{From: 0, To: shard.SlotCount}}})
	for i := range 2000 {
		key := []byte(fmt.Sprint("key", i%300))
		ops := []SessionOp{
			{Op: store.Op{Kind: store.OpSet, Key: key, Value: []byte(fmt.Sprint(i)), TTL: int64(i % 7 * 10)}},
			{Op: store.Op{Kind: store.OpAppend, Key: key, Value: []byte("x")}},
			{Op: store.Op{Kind: store.OpDelete, Key: []byte(fmt.Sprint("key", i%11))}},
			{Op: store.Op{Kind: store.OpAttach, Key: fmt.Appendf(nil, "{lease}%d", i%50), Value: key, Lease: []byte("{lease}")}},
		}
		if i%40 == 0 { // it lives on half of the time
			ops = append(ops, SessionOp{Op: store.Op{Kind: store.OpSet, Key: []byte("{lease}"), TTL: int64(20 + i%80)}})
		}
		both(&Entry{Kind: KindOps, Time: store.Time(10 + i), Ops: ops})
		if i%50 == 0 {
			both(&Entry{Kind: KindReap, Time: store.Time(10 + i), Slot: uint16(shard.SlotOf(key)), Cutoff: store.Time(10 + i), Limit: 3})
		}
		if i == 1000 {
			f := a.Freeze(index)
			var out bytes.Buffer
			if err := f.Persist(&out); err != nil {
				t.Fatal(err)
			}
			f.Release()
			if got, err := b.Load(&out); err != nil || got != index {
				t.Fatalf("restored at %d: %v, want %d", got, err, index)
			}
		}
		if x, y := a.store.Load(), b.store.Load(); x.Checksum() != y.Checksum() || x.Version() != y.Version() || x.Stats() != y.Stats() {
			t.Fatalf("after entry %d: checksums %x and %x, versions %d and %d", index, x.Checksum(), y.Checksum(), x.Version(), y.Version())
		}
	}
}

// A kind of op that this build does not know must not be answered with a status: a newer build would have
// applied it.
func TestUnknownOpStopsTheReplica(t *testing.T) {
	m := New(1, 0)
	data, err := new(Encoder).Encode(&Entry{Kind: KindOps, Time: 1, Ops: []SessionOp{{Op: store.Op{Kind: 200, Key: []byte("k")}}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Apply(1, data); !errors.Is(err, codec.ErrUnknownEntry) {
		t.Errorf("got %v", err)
	}
}

func TestSnapshotRefuses(t *testing.T) {
	m := New(1, 0)
	for _, ent := range []*Entry{
		{Kind: KindOwn, Time: 10, Ranges: []shard.Range{{From: 0, To: shard.SlotCount}}},
		{Kind: KindOps, Time: 11, Ops: []SessionOp{{Op: store.Op{Kind: store.OpSet, Key: []byte("k"), Value: []byte("v")}}}},
	} {
		data, err := new(Encoder).Encode(ent)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Apply(1, data); err != nil {
			t.Fatal(err)
		}
	}
	f := m.Freeze(2)
	var out bytes.Buffer
	if err := f.Persist(&out); err != nil {
		t.Fatal(err)
	}
	f.Release()
	whole := out.Bytes()
	before := m.store.Load()
	refused := func(name string, data []byte) {
		t.Helper()
		if _, err := m.Load(bytes.NewReader(data)); !errors.Is(err, codec.ErrBadSnapshot) {
			t.Errorf("%s: %v, want codec.ErrBadSnapshot", name, err)
		}
		if m.store.Load() != before {
			t.Fatalf("%s: the store was swapped", name)
		}
	}
	for _, n := range []int{0, 1, 5, 100, len(whole) / 2, len(whole) - 1} {
		refused(fmt.Sprintf("cut at %d", n), whole[:n])
	}
	refused("bytes after the end", append(bytes.Clone(whole), 0))
	other := New(2, 0)
	if _, err := other.Load(bytes.NewReader(whole)); !errors.Is(err, codec.ErrBadSnapshot) {
		t.Errorf("another shard's snapshot: %v", err)
	}
	if _, err := m.Load(bytes.NewReader(whole)); err != nil {
		t.Errorf("the whole snapshot: %v", err)
	}
}

func FuzzReadSnapshot(f *testing.F) {
	m := New(1, 0)
	m.store.Load().Own(uint16(shard.SlotOf([]byte("k"))))
	seed := func() {
		frozen := m.Freeze(2)
		defer frozen.Release()
		var out bytes.Buffer
		if err := frozen.Persist(&out); err != nil {
			f.Fatal(err)
		}
		f.Add(out.Bytes())
	}
	write := func(op store.Op, session Session) {
		data := encodeOps(new(Encoder), 9, []*SessionOp{{Op: op, Session: session}})
		if _, err := m.Apply(1, data); err != nil {
			f.Fatal(err)
		}
	}
	write(store.Op{Kind: store.OpSet, Key: []byte("k"), Value: []byte("v"), TTL: 3}, Session{})
	seed()
	write(store.Op{Kind: store.OpSet, Key: []byte("k"), Value: []byte("w"), ReturnPrevious: true}, Session{ClientID: [16]byte{1}, Born: 8, Request: 3, Lowest: 2})
	write(store.Op{Kind: store.OpIncrement, Key: []byte("k"), Delta: 1}, Session{ClientID: [16]byte{1}, Born: 8, Request: 4, Lowest: 2})
	write(store.Op{Kind: store.OpTouch, Key: []byte("k")}, Session{ClientID: [16]byte{2}, Born: 9, Request: 1})
	seed()
	m.offset.Store(new(store.Time(-3)))
	seed()
	f.Fuzz(func(t *testing.T, data []byte) {
		m := New(1, 0)
		err := error(nil)
		if _, err = m.Load(bytes.NewReader(data)); err != nil && !errors.Is(err, codec.ErrBadSnapshot) {
			t.Fatalf("untyped error: %v", err)
		}
		if err != nil {
			return
		}
		// What was taken can be lived with: writes go on, and another snapshot can be read.
		checkTable(t, m.sessions)
		for request := range uint64(3) {
			data := encodeOps(new(Encoder), m.store.Load().Time(), []*SessionOp{{Op: store.Op{Kind: store.OpTouch, Key: []byte("k")},
				Session: Session{ClientID: [16]byte{1}, Born: 8, Request: request + 3, Lowest: 3}}})
			if _, err := m.Apply(1, data); err != nil {
				t.Fatal(err)
			}
		}
		checkTable(t, m.sessions)
		newRestored(t, tableOf(t, m))
	})
}

// chunks reads in pieces of so many bytes, so that items end anywhere in what is at hand.
type chunks struct {
	from io.Reader
	size int
}

func (c chunks) Read(p []byte) (int, error) { return c.from.Read(p[:min(len(p), c.size)]) }

// A snapshot is read alike however its bytes come: field by field, or items at once.
func TestSnapshotInPieces(t *testing.T) {
	m := New(1, 0)
	s := m.Store()
	for slot := range uint16(store.SlotCount) {
		s.Own(slot)
	}
	for i := range 2000 {
		key := fmt.Appendf(nil, "{%d}%d", i%20, i)
		op := store.Op{Kind: store.OpSet, Key: key, Value: bytes.Repeat([]byte{byte(i)}, i%300)}
		switch {
		case i < 20:
			op.TTL = 1000
		case i%5 == 0:
			op.Kind, op.Lease = store.OpAttach, fmt.Appendf(nil, "{%d}%d", i%20, i%20)
		case i%7 == 0:
			op.TTL = int64(i)
		case i%97 == 0:
			op.Value = bytes.Repeat([]byte{byte(i)}, 20_000+i) // not in the store's arena, and smaller than the reader's buffer
		case i%401 == 0:
			op.Value = make([]byte, 2*snapshotBufferBytes)
		}
		if r := s.Apply(uint16(shard.SlotOf(key)), &op); r.Status != store.StatusOK {
			t.Fatal(r.Status)
		}
	}
	whole := tableOf(t, m)
	for name, source := range map[string]io.Reader{
		"at once": bytes.NewReader(whole), "by the byte": iotest.OneByteReader(bytes.NewReader(whole)),
		"by 100": chunks{bytes.NewReader(whole), 100}, "by 5000": chunks{bytes.NewReader(whole), 5000},
	} {
		restored := New(1, 0)
		if _, err := restored.Load(source); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if restored.Store().Stats() != s.Stats() || !bytes.Equal(tableOf(t, restored), whole) {
			t.Errorf("%s: another state", name)
		}
	}
}
