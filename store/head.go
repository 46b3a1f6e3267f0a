package store

import (
	"encoding/binary"
	"fmt"
	"math"
)

// Type is the kind of value that a key holds. The numbers are stored.
type Type uint8

const (
	TypeString    Type = 0
	TypeList      Type = 1
	TypeSet       Type = 2
	TypeSortedSet Type = 3
	TypeHash      Type = 4
	TypeStream    Type = 5
)

var typeNames = [...]string{"string", "list", "set", "zset", "hash", "stream"}

// Known reports whether this build has the type. A head of any other type is not decoded.
func (t Type) Known() bool { return int(t) < len(typeNames) }

// String returns the name that Redis's TYPE gives.
func (t Type) String() string {
	if t.Known() {
		return typeNames[t]
	}
	return fmt.Sprintf("type %d", uint8(t))
}

// Head is the value of a typed item: all of a small collection, and the root of a large one, whose other parts are
// items of their own (pages.go). A paged string has one too (string.go).
//
//	type 1 │ length uvarint │ ID's length 1 │ ID │ next page uvarint │ bytes of pages uvarint │ body
//	                                          └──────── only if there is an ID ────────────┘
type Head struct {
	Type   Type
	Length int64 // members, or the bytes of a string
	Pages  Pages
	Body   []byte // means nothing to the store
}

// Pages describes the pages of a collection.
type Pages struct {
	// ID is nil, or PagesIDBytes that no other collection has had. It begins with a hash tag of the head's slot.
	ID    []byte
	Next  uint32 // no page has had this number, or a higher one
	Bytes int64  // of their values
}

// PagesIDBytes is the length of Pages.ID.
const PagesIDBytes = 16

// HeadBytesMax bounds what Head.Append adds beside the body.
const HeadBytesMax = 2 + PagesIDBytes + 3*binary.MaxVarintLen64

// Append appends the encoded head to b.
func (h *Head) Append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, byte(h.Type)), uint64(h.Length))
	if b = append(b, byte(len(h.Pages.ID))); len(h.Pages.ID) > 0 {
		b = binary.AppendUvarint(append(b, h.Pages.ID...), uint64(h.Pages.Next))
		b = binary.AppendUvarint(b, uint64(h.Pages.Bytes))
	}
	return append(b, h.Body...)
}

// DecodeHead is the inverse of Head.Append. The head's slices alias value. If value is no head, it is zero.
func DecodeHead(value []byte) (h Head, ok bool) {
	number := func(most uint64) uint64 {
		v, n := binary.Uvarint(value)
		if n <= 0 || v > most {
			value, ok = nil, false
			return 0
		}
		value = value[n:]
		return v
	}
	ok = true
	h.Type, h.Length = Type(number(math.MaxUint8)), int64(number(math.MaxInt64))
	switch idBytes := number(PagesIDBytes); {
	case idBytes == PagesIDBytes && len(value) >= PagesIDBytes:
		h.Pages.ID, value = value[:PagesIDBytes:PagesIDBytes], value[PagesIDBytes:]
		h.Pages.Next, h.Pages.Bytes = uint32(number(math.MaxUint32)), int64(number(math.MaxInt64))
	case idBytes != 0:
		ok = false
	}
	if !ok || !h.Type.Known() {
		return Head{}, false
	}
	h.Body = value
	return h, true
}

// head returns the zero Head for a plain string.
func (r *record) head() (h Head) {
	if r.typed {
		h, _ = DecodeHead(r.value)
	}
	return h
}
