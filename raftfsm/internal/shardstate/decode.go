package shardstate

import (
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// Decode reads one entry. Keys and values alias data. Errors wrap codec.ErrUnknownEntry.
func Decode(data []byte) (*Entry, error) {
	ent := new(Entry)
	if err := ent.decode(data); err != nil {
		return nil, err
	}
	return ent, nil
}

// decode is Decode into an entry whose slices are reused.
func (ent *Entry) decode(data []byte) error {
	r := entryReader{codec.Reader{Data: data}}
	fields, format, level := r.Array(16), r.Uint(), uint64(0)
	if format == entryRaise && fields == 3 {
		if level = r.Uint(); r.Err == nil && (level <= store.LevelMin || level > store.LevelMax) {
			return fmt.Errorf("%w: format level %d, this build reads up to %d", codec.ErrUnknownEntry, level, store.LevelMax)
		}
		fields, format = r.Array(16), r.Uint()
	}
	*ent = Entry{Level: uint32(level), Kind: Kind(r.UintMax(255)), Ops: ent.Ops[:0], Sessions: ent.Sessions[:0]}
	if r.Err == nil && !ent.Kind.hasFormat(format) {
		return fmt.Errorf("%w: format %d of kind %d, this build reads up to %d", codec.ErrUnknownEntry, format, ent.Kind, entryRound)
	}
	ent.Time = store.Time(r.Int())
	want := 3
	switch ent.Kind {
	case KindOps:
		want = 4
		if format != entryPlain {
			want = 5
			r.sessions(ent)
		}
		n := r.Array(entryOpsMax)
		ent.Ops = slices.Grow(ent.Ops, min(n, len(data)/batchFields))
		for i := 0; i < n && r.Err == nil; i++ {
			ent.Ops = append(ent.Ops, SessionOp{row: noRow})
			switch format {
			case entryPlain:
				r.op(&ent.Ops[i])
			case entryOnce:
				r.onceOp(ent, &ent.Ops[i])
			default:
				r.fullWrite(ent, &ent.Ops[i])
			}
		}
	case KindOwn:
		want = 4
		n := r.Array(store.SlotCount)
		for i := 0; i < n && r.Err == nil; i++ {
			ent.Ranges = append(ent.Ranges, r.slotRange())
		}
	case KindTick:
	case KindReap:
		want = 6
		ent.Slot = uint16(r.UintMax(AnySlot))
		ent.Cutoff = store.Time(r.Int())
		ent.Limit = int(r.UintMax(1 << 20))
	case KindClock:
		want = 4
		ent.Offset = store.Time(r.Int())
	case KindMove:
		want = 4
		if step := r.Bytes(); r.Err == nil {
			ent.Step, r.Err = DecodeStep(step)
		}
	case KindRound:
		want = 4
		if step := r.Bytes(); r.Err == nil {
			ent.Round, r.Err = decodeRoundStep(step)
		}
	default:
		return fmt.Errorf("%w: kind %d", codec.ErrUnknownEntry, ent.Kind)
	}
	if r.Err == nil && fields != want {
		r.Err = fmt.Errorf("%d fields for kind %d, want %d", fields, ent.Kind, want)
	}
	if r.Err == nil && r.Left() != 0 {
		r.Err = fmt.Errorf("%d bytes after the end", r.Left())
	}
	if r.Err != nil {
		return fmt.Errorf("%w: %w", codec.ErrUnknownEntry, r.Err)
	}
	return nil
}

// entryReader reads the parts of an entry.
type entryReader struct{ codec.Reader }

func (r *entryReader) sessions(ent *Entry) {
	n := r.Array(entryOpsMax)
	for i := 0; i < n && r.Err == nil; i++ {
		r.Fields("session", sessionRowFields)
		var row sessionRow
		client := r.Bytes()
		if r.Err == nil && len(client) != len(row.client) {
			r.Fail(fmt.Errorf("client id of %d bytes", len(client)))
		}
		copy(row.client[:], client)
		row.born = ent.Time - store.Time(r.Int())
		row.lowest = r.Uint()
		ent.Sessions = append(ent.Sessions, row)
	}
}

// onceOp reads an op of format 2.
func (r *entryReader) onceOp(ent *Entry, so *SessionOp) {
	r.Fields("op", onceFields)
	so.Op.Kind = store.OpKind(r.UintMax(255))
	r.opFlags(&so.Op)
	so.row = int32(r.UintMax(uint64(len(ent.Sessions)))) - 1
	so.Session.Request = r.Uint()
	so.Session.Attempt = uint32(r.UintMax(1<<32 - 1))
	r.opRest(&so.Op)
	so.nameSession(ent)
}

// nameSession copies the fields of the op's session from its row.
func (so *SessionOp) nameSession(ent *Entry) {
	if so.row != noRow {
		row := &ent.Sessions[so.row]
		so.Session.ClientID, so.Session.Born, so.Session.Lowest = row.client, row.born, row.lowest
	}
}

// op reads an op of format 1.
func (r *entryReader) op(so *SessionOp) {
	r.Fields("op", opFields)
	so.Op.Kind = store.OpKind(r.UintMax(255))
	r.opFlags(&so.Op)
	client := r.Bytes()
	if len(client) != 0 && len(client) != len(so.Session.ClientID) {
		r.Fail(fmt.Errorf("client id of %d bytes", len(client)))
	}
	copy(so.Session.ClientID[:], client)
	so.Session.Request = r.Uint()
	so.Session.Lowest = r.Uint()
	so.Session.Attempt = uint32(r.UintMax(1<<32 - 1))
	r.opRest(&so.Op)
}

func (r *entryReader) opFlags(op *store.Op) {
	flags := r.UintMax(255)
	op.KeepTTL = flags&flagKeepTTL != 0
	op.ReturnPrevious = flags&flagReturnPrevious != 0
	op.Condition = store.Condition(flags >> flagConditionShift)
	if op.Kind == store.OpRestore {
		op.Backup = &store.BackupItem{Typed: flags&flagTyped != 0}
	}
}

func (r *entryReader) opRest(op *store.Op) {
	op.Key = r.Bytes()
	op.Value = r.Bytes()
	if op.Kind == store.OpRestore {
		op.Lease = r.Bytes()
		op.Backup.Floor, op.Backup.ExpiresAt = store.Version(r.Int()), store.Time(r.Int())
		op.Backup.Version = store.Version(r.Uint())
		op.ValueBytesMax = int(r.UintMax(1 << 40))
		return
	}
	if op.Kind == store.OpAttach {
		op.Lease = r.Bytes()
	} else {
		op.Old = r.Bytes()
	}
	op.Delta = r.Int()
	op.TTL = r.Int()
	if op.Kind == store.OpRun {
		packed := r.UintMax(uint64(store.BytesMax+1)<<capacityShift - 1)
		op.Capacity, op.ScriptMiB = int64(packed>>capacityShift), uint8(packed>>scriptShift)
		op.Memory = store.MemoryState(packed % (1 << scriptShift))
		if op.Memory > store.MemoryExhausted {
			r.Fail(fmt.Errorf("unknown memory state %d", op.Memory))
		}
	} else {
		op.IfVersion = store.Version(r.Uint())
	}
	op.ValueBytesMax = int(r.UintMax(1 << 40))
}

func (r *entryReader) slotRange() shard.Range {
	r.Fields("range", 2)
	rng := shard.Range{From: uint16(r.UintMax(store.SlotCount)), To: uint16(r.UintMax(store.SlotCount))}
	if r.Err == nil && rng.From >= rng.To {
		r.Fail(fmt.Errorf("slots [%d, %d) are empty", rng.From, rng.To))
	}
	return rng
}
