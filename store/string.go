package store

import (
	"bytes"
	"encoding/binary"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// A large string that is changed in parts is paged. Its item is a Head of TypeString, with the length in bytes and no
// body. Page n holds the StringPageBytes from offset n*StringPageBytes on. A page that is absent is all zeros, and so
// is what a page holds beyond the length. Every change rewrites the head, and pages go only after it.
//
// Redis commands make such strings. The store's own operations take them as one value, and write plain strings.
const (
	StringPageBytes = 2048
	// StringBytesMax bounds a paged string.
	StringBytesMax = 512 << 20
	// PagedStringsLevel is the first format level that has them.
	PagedStringsLevel = 5
)

// IsString reports whether the head is that of a paged string.
func (h *Head) IsString() bool {
	return h.Type == TypeString && h.Pages.ID != nil && h.Length <= StringBytesMax
}

// PagedString names the value that a paged string had at one version.
type PagedString struct {
	Length int

	id        [PagesIDBytes]byte
	pageBytes int64
	version   Version
}

// pagedString returns nil unless head is that of a paged string.
func pagedString(head []byte, at Version) *PagedString {
	h, _ := DecodeHead(head)
	if !h.IsString() {
		return nil
	}
	return &PagedString{Length: int(h.Length), id: [PagesIDBytes]byte(h.Pages.ID), pageBytes: h.Pages.Bytes, version: at}
}

// pagedString returns nil for any other item, and for a missing one.
func (r *record) pagedString() *PagedString {
	if r == nil || !r.typed {
		return nil
	}
	return pagedString(r.value, r.version)
}

// isStringPage reports whether an item may be needed to read a paged string as one value. It also holds for the few
// pages of collections that have the same size.
func (r *record) isStringPage() bool {
	return len(r.value) == StringPageBytes && len(r.key) == PageKeyBytes && hasPrefix(r.key, pagePrefix) &&
		stringOffset(r.key) < valueBytesHardMax
}

// stringOffset returns where the page with a key begins in its string.
func stringOffset(key []byte) int64 {
	return int64(binary.BigEndian.Uint32(key[claimKeyBytes:])) * StringPageBytes
}

// assembly puts the pages of a string together.
type assembly struct {
	value  []byte
	prefix []byte // of the pages' keys
	// missing is the bytes of the pages that were not added yet.
	missing int64
}

// assemble extends dst by the string's length, for the assembly to fill.
func (p *PagedString) assemble(dst []byte) ([]byte, *assembly) {
	all := append(dst, make([]byte, p.Length)...)
	return all, &assembly{value: all[len(dst):], prefix: append([]byte(pagePrefix), p.id[:]...), missing: p.pageBytes}
}

func (a *assembly) hasPage(key []byte) bool {
	return len(key) == PageKeyBytes && bytes.HasPrefix(key, a.prefix)
}

func (a *assembly) add(key, page []byte) {
	copy(a.value[min(stringOffset(key), int64(len(a.value))):], page)
	a.missing -= int64(len(page))
}

// AppendString appends the value of a paged string to dst. Pages that have changed since p was read come from the
// history. From any goroutine. Errors: ErrCompacted.
func (s *Store) AppendString(dst []byte, p *PagedString) ([]byte, error) {
	all, a := p.assemble(dst)
	if latest := s.addUnchanged(a, p.version); a.missing != 0 && s.history != nil {
		s.history.addReplaced(a, p.version, latest)
	}
	if a.missing != 0 {
		return dst, ErrCompacted
	}
	return all, nil
}

// addUnchanged adds the pages that were not written after a version, and returns the store's version.
func (s *Store) addUnchanged(a *assembly, since Version) Version {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.byKey.Ascend(successor(a.prefix), func(refs []arena.Ref) bool {
		for _, ref := range refs {
			page := s.items.record(ref)
			if !a.hasPage(page.key) {
				return false
			}
			if page.version <= since {
				a.add(page.key, page.value)
			}
		}
		return true
	})
	return s.version
}

// AppendString appends the value of a paged string that Scan is showing. Errors: those of Err.
func (v *RangeView) AppendString(dst []byte, p *PagedString) ([]byte, error) {
	all, a := p.assemble(dst)
	end := AppendPageKey(nil, p.id[:], StringBytesMax/StringPageBytes)
	_, _, err := v.ScanReserved(a.prefix, end, 0, func(key, page []byte, _ Meta) bool {
		if a.hasPage(key) {
			a.add(key, page)
		}
		return true
	})
	return all, err
}

// readsValue reports whether the op's result depends on the stored value.
func (op *Op) readsValue() bool { return op.Kind.Has(RevealsValue) || op.ReturnsValue() }

// whole returns a paged string as a plain one, unless it is longer than bytesMax, and any other item as it is.
func (tx *Tx) whole(r *record, bytesMax int) *record {
	p := r.pagedString()
	if p == nil || p.Length > bytesMax {
		return r
	}
	value, a := p.assemble(nil)
	var key []byte
	for n := 0; n*StringPageBytes < p.Length && a.missing > 0; n++ {
		key = AppendPageKey(key[:0], p.id[:], uint32(n))
		if page, ok := tx.Get(r.slot, key); ok {
			a.add(key, page.Value)
		}
	}
	return &record{value: value, version: r.version, expiry: r.expiry}
}
