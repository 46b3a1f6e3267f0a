package store

import (
	"encoding/binary"
	"math"
)

// ChangeKind says what a change did to its key. The numbers stand in nothing that lasts.
type ChangeKind uint8

const (
	ChangeSet    ChangeKind = 1 // the key has Value and ExpiresAt from now on
	ChangeDelete ChangeKind = 2
	ChangeExpire ChangeKind = 3 // Reap removed it
	ChangeMarker ChangeKind = 4 // no key changed: Value is what Mark was given
)

// Position is a place in the order of a store's changes: behind the change that has it. One mutation may change several keys at one
// version, as Reap does: Index counts those from 0, and the last one's is LastIndex, so that a version that is complete has one
// position. Replicas that applied the same log give a change the same position: one replica's positions are good at all others.
type Position struct {
	Version Version
	Index   uint32
}

// LastIndex is the Index of a version's last change.
const LastIndex = math.MaxUint32

// After reports whether p lies behind q.
func (p Position) After(q Position) bool {
	return p.Version > q.Version || p.Version == q.Version && p.Index > q.Index
}

// behindVersion is the position behind all changes of a version. Behind version 0, which has none, it is the zero one.
func behindVersion(v Version) Position {
	if v == 0 {
		return Position{}
	}
	return Position{v, LastIndex}
}

// Change is one change of one key.
type Change struct {
	Kind     ChangeKind
	Position Position
	Time     Time // the store's, when it was made
	Key      []byte
	Value    []byte // ChangeSet
	// ExpiresAt is ChangeSet's; 0: the key does not expire.
	ExpiresAt Time
	// Lease is the key that it is attached to after a ChangeSet; nil: none.
	Lease []byte
	Typed bool // Value is a Head
	Type  Type // of that Head
	ByTx  bool // a Tx wrote or deleted the key, and has noted what it saw fit
	// Overwritten marks the ChangeExpire of a key that a later change of the same version writes anew.
	Overwritten bool
	// Patch means that Value is a patch of the previous value. See Parts.
	Patch bool

	// The key's state before. One that had expired and was not reaped did not exist.
	Existed         bool
	PreviousVersion Version
	Previous        []byte // empty for a collection and its pages; for paged strings, see History.Whole
	PreviousTyped   bool

	values valuesRef
}

// valuesRef says where a history keeps a change's value and previous value.
type valuesRef struct {
	place                     valuesPlace
	valueBytes, previousBytes uint32
	// offset is in the ring of values: that of both values, or that of a large value's patch, if it has one.
	offset     uint64
	patchBytes uint32
}

type valuesPlace uint8

const (
	valuesInline valuesPlace = iota // in the change's record
	valuesInRing
	valuesLarge
)

// A change's record, little endian:
//
//	size 4 │ flags 2 │ type 1 │ key's length 2 │ value's length 4 │ version 8 │ index 4 │ time 8
//	│ expires at 8, if flagged │ previous version 8, previous value's length 4, if flagged
//	│ lease's length 2 and lease, if flagged │ key
//	│ value, previous value, if they are inline; or else offset 8, patch's length 4
const (
	changeHeaderBytes = 4 + 2 + 1 + 2 + 4 + 8 + 4 + 8

	changeKindMask    = 0x03 // the kind, less one
	changeByTx        = 0x04
	changeExpires     = 0x08
	changeExisted     = 0x10
	changeAttached    = 0x20
	changeTyped       = 0x40
	changeWasTyped    = 0x80
	changeOverwritten = 0x100
	changePlaceShift  = 9
)

// recordBytes is the size of a change's record.
func (c *Change) recordBytes() int {
	size := changeHeaderBytes + len(c.Key)
	if c.ExpiresAt != 0 {
		size += 8
	}
	if c.Existed {
		size += 8 + 4
	}
	if len(c.Lease) > 0 {
		size += 2 + len(c.Lease)
	}
	if c.values.place == valuesInline {
		return size + len(c.Value) + len(c.Previous)
	}
	return size + 8 + 4
}

func flagIf(set bool, flag uint16) uint16 {
	if set {
		return flag
	}
	return 0
}

// encode fills record, which has recordBytes.
func (c *Change) encode(record []byte) {
	flags := uint16(c.Kind-1) | uint16(c.values.place)<<changePlaceShift | flagIf(c.ByTx, changeByTx) |
		flagIf(c.ExpiresAt != 0, changeExpires) | flagIf(c.Existed, changeExisted) |
		flagIf(len(c.Lease) > 0, changeAttached) | flagIf(c.Typed, changeTyped) |
		flagIf(c.PreviousTyped, changeWasTyped) | flagIf(c.Overwritten, changeOverwritten)
	b := binary.LittleEndian.AppendUint32(record[:0], uint32(len(record)))
	b = append(binary.LittleEndian.AppendUint16(b, flags), byte(c.Type))
	b = binary.LittleEndian.AppendUint16(b, uint16(len(c.Key)))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(c.Value)))
	b = binary.LittleEndian.AppendUint64(b, uint64(c.Position.Version))
	b = binary.LittleEndian.AppendUint32(b, c.Position.Index)
	b = binary.LittleEndian.AppendUint64(b, uint64(c.Time))
	if c.ExpiresAt != 0 {
		b = binary.LittleEndian.AppendUint64(b, uint64(c.ExpiresAt))
	}
	if c.Existed {
		b = binary.LittleEndian.AppendUint64(b, uint64(c.PreviousVersion))
		b = binary.LittleEndian.AppendUint32(b, uint32(len(c.Previous)))
	}
	if len(c.Lease) > 0 {
		b = append(binary.LittleEndian.AppendUint16(b, uint16(len(c.Lease))), c.Lease...)
	}
	b = append(b, c.Key...)
	if c.values.place == valuesInline {
		b = append(b, c.Value...)
		copy(record[len(b):], c.Previous)
		return
	}
	binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(b, c.values.offset), c.values.patchBytes)
}

// decode makes c the change whose record b begins with, and returns the record's size. The slices of c are parts of b.
// Value and Previous are set only if they are inline.
func (c *Change) decode(b []byte) (size int) {
	size = int(binary.LittleEndian.Uint32(b))
	flags := binary.LittleEndian.Uint16(b[4:])
	keyBytes := int(binary.LittleEndian.Uint16(b[7:]))
	*c = Change{Kind: ChangeKind(flags&changeKindMask) + 1, Time: Time(binary.LittleEndian.Uint64(b[25:])),
		Position: Position{Version(binary.LittleEndian.Uint64(b[13:])), binary.LittleEndian.Uint32(b[21:])}}
	c.Typed, c.PreviousTyped, c.ByTx = flags&changeTyped != 0, flags&changeWasTyped != 0, flags&changeByTx != 0
	c.Type, c.Overwritten = Type(b[6]), flags&changeOverwritten != 0
	v := &c.values
	v.place, v.valueBytes = valuesPlace(flags>>changePlaceShift), binary.LittleEndian.Uint32(b[9:])
	at := changeHeaderBytes
	cut := func(n int) []byte {
		part := b[at : at+n : at+n]
		at += n
		return part
	}
	if flags&changeExpires != 0 {
		c.ExpiresAt = Time(binary.LittleEndian.Uint64(cut(8)))
	}
	if flags&changeExisted != 0 {
		c.Existed, c.PreviousVersion = true, Version(binary.LittleEndian.Uint64(cut(8)))
		v.previousBytes = binary.LittleEndian.Uint32(cut(4))
	}
	if flags&changeAttached != 0 {
		c.Lease = cut(int(binary.LittleEndian.Uint16(cut(2))))
	}
	if c.Key = cut(keyBytes); v.place == valuesInline {
		c.Value, c.Previous = cut(int(v.valueBytes)), cut(int(v.previousBytes))
	} else {
		v.offset, v.patchBytes = binary.LittleEndian.Uint64(cut(8)), binary.LittleEndian.Uint32(cut(4))
	}
	return size
}
