package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/ostraka-db/ostraka/store/internal/arena"
)

// A restore writes a collection item by item, may repeat any item, and may be abandoned. It must neither leak pages nor
// give a head the wrong ones. So pages wait for their head under a claim, which is a tombstone that has not expired:
//
//	no pages ── first page ──► claimed ─┬─ the head, once all its pages are in ──► adopted
//	                                    └─ released, or claimTTL is over ───────► reaped
//
// Restoring the tombstone's key releases a claim. Pages that are adopted, or are being reaped, are never written again.

// claimTTL is how long the pages of an unfinished restore are kept, in milliseconds.
const claimTTL = 30 * 24 * 60 * 60 * 1000

// slotTagBytes is the length of the hash tag with which Pages.ID begins.
const slotTagBytes = 4

// RenamePages gives the page, claim or head of an OpRestore an ID that belongs to this restore alone. With the ID from
// the backup it could meet other pages, such as the same collection's in a later state. Errors: ErrOpInvalid.
func (op *Op) RenamePages() error {
	switch {
	case hasPrefix(op.Key, pagePrefix):
		if len(op.Key) != PageKeyBytes && len(op.Key) != claimKeyBytes ||
			op.Backup.Typed || op.Backup.ExpiresAt != 0 || len(op.Lease) > 0 {
			return ErrOpInvalid
		}
		op.Key = bytes.Clone(op.Key)
		renameID(op.Key[len(pagePrefix):claimKeyBytes], op.Backup.Floor)
	case op.Backup.Typed:
		op.Value = bytes.Clone(op.Value)
		h, ok := DecodeHead(op.Value)
		if !ok || h.Type == TypeString && !h.IsString() {
			return ErrOpInvalid
		}
		if h.Pages.ID != nil {
			renameID(h.Pages.ID, op.Backup.Floor)
		}
	}
	return nil
}

// renameID keeps the tag. The IDs of Tx.NewPagesID go on with a version, whose highest bit is never set.
func renameID(id []byte, floor Version) {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(bytes.Clone(id), uint64(floor)))
	sum[0] |= 0x80
	copy(id[slotTagBytes:], sum[:])
}

const claimKeyBytes = len(pagePrefix) + PagesIDBytes

// pagesState says what the store holds under an ID.
type pagesState uint8

const (
	noPages pagesState = iota
	claimedPages
	takenPages // adopted, or being reaped
)

func (s *Store) stateOfPages(claim []byte) pagesState {
	first := s.byKey.First(claim)
	if first == 0 || !bytes.HasPrefix(s.items.Key(first), claim) {
		return noPages
	}
	if r := s.items.record(first); len(r.key) == len(claim) && !over(r.expiresAt, s.time) {
		return claimedPages
	}
	return takenPages
}

// claimOf returns the key of the claim that an OpRestore concerns, or nil.
func claimOf(op *Op) []byte {
	if hasPrefix(op.Key, pagePrefix) && len(op.Key) >= claimKeyBytes {
		return op.Key[:claimKeyBytes]
	}
	if op.Backup.Typed {
		if h, _ := DecodeHead(op.Value); h.Pages.ID != nil {
			return append([]byte(pagePrefix), h.Pages.ID...)
		}
	}
	return nil
}

// restorePaged restores a page or a head that has an ID, by calling write, or releases a claim.
func (s *Store) restorePaged(slot uint16, op *Op, claim []byte, current *record, write func() Status) Status {
	state := s.stateOfPages(claim)
	switch {
	case !hasPrefix(op.Key, pagePrefix):
		return s.restoreHead(slot, op, claim, state, current, write)
	case state == takenPages:
		return StatusOK
	case len(op.Key) == len(claim):
		if state == claimedPages {
			s.putClaim(slot, claim, max(s.time, 1))
		}
		return StatusOK
	}
	status := write()
	if status == StatusOK && state == noPages {
		s.putClaim(slot, claim, s.time.after(claimTTL))
	}
	return status
}

func (s *Store) restoreHead(slot uint16, op *Op, claim []byte, state pagesState, current *record,
	write func() Status) Status {
	h, _ := DecodeHead(op.Value)
	switch {
	case state == noPages && h.Pages.Bytes == 0:
		return write()
	case state == claimedPages:
	case current.versionOrZero() > op.Backup.Floor && !bytes.Equal(current.value, op.Value):
		return StatusConditionNotMet
	case current != nil && bytes.Equal(current.head().Pages.ID, h.Pages.ID): // a repetition
		return StatusOK
	default: // it was restored and has gone since, or its claim has expired
		return StatusNotFound
	}
	if s.bytesOfPages(slot, claim) != s.bytesWithGarbage(slot, h.Pages) {
		return StatusInvalid
	}
	status := write()
	if status == StatusOK {
		s.removeClaim(slot, claim)
		s.triggerSweep(slot, h.Pages.ID)
	}
	return status
}

func (s *Store) bytesOfPages(slot uint16, claim []byte) (sum int64) {
	s.byKey.Ascend(successor(claim), func(refs []arena.Ref) bool {
		for _, ref := range refs {
			page := s.items.record(ref)
			if !bytes.HasPrefix(page.key, claim) || page.slot != slot {
				return false
			}
			sum += int64(len(page.value))
		}
		return true
	})
	return sum
}

// putClaim and removeClaim leave no change in the history, so they end watches as any restored item does.
func (s *Store) putClaim(slot uint16, key []byte, expiresAt Time) {
	t, hash := s.tables.of(slot), s.index.Hash(key)
	var held record
	s.findLocked(t, hash, key, &held)
	s.breakHistory()
	claim := record{key: key, slot: slot, version: s.version + 1, typed: true, expiry: expiry{expiresAt: expiresAt}}
	s.write(t, hash, &held, &claim, s.compose(&held, &claim, nil))
}

func (s *Store) removeClaim(slot uint16, key []byte) {
	t, hash := s.tables.of(slot), s.index.Hash(key)
	var held record
	if !s.findLocked(t, hash, key, &held) {
		return
	}
	s.breakHistory()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	s.noteWriteLocked(t, slot, hash, key)
	s.removeLocked(t, hash, &held)
}
