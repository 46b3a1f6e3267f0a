package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// boltEntries is a log that raft-boltdb keeps.
//
// That and bolt check nothing of an entry, and a flipped bit may make another of one, or take the last ones away. So each is sealed by what follows its
// Extensions, which raft doesn't read:
//
//	CRC-32C   mark
//	4 bytes   4 bytes      big-endian, as all here; the checksum is entrySum's
//
// A second transaction notes which entries are there and sealed, [from, to):
//
//	from      to        transaction   CRC-32C
//	8 bytes   8 bytes   8 bytes       4 bytes      transaction: the note's own
//
// It also protects the first one: where bolt falls back to its older page, only the note is lost. Before entries are deleted the note is lowered, so that it
// is true at each moment. Earlier builds read such a log, and write entries without a seal, which are believed, and no note. One that wrote shows by the
// file's transactions: it made one when it opened the file, and another; of ours, one at most follows a note.
type boltEntries struct {
	*raftboltdb.BoltStore
	durable
	path  string
	space *boltRoom
	// sealed is what was noted last.
	sealed atomic.Pointer[sealedRange]
	// transaction is the file's last. The goroutine that writes has it.
	transaction uint64
}

// sealedRange is [from, to), empty unless from < to; to is the log's end then.
type sealedRange struct{ from, to uint64 }

// noteKey is in raft-boltdb's bucket for what is no entry.
var noteKey = []byte("sealed")

const (
	sealMark  = 0x5ea10502
	sealBytes = 2 * sumBytes
	noteBytes = 3*8 + sumBytes
)

// openLog opens a log, and compares it with what was noted of it.
func (b *boltBackend) openLog(path string) (e *boltEntries, err error) {
	defer guardDamage(path, &err)()
	if err := checkPages(path, true); err != nil {
		return nil, err
	}
	e = &boltEntries{path: path}
	sealed, err := b.checkNote(e)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	e.BoltStore, err = raftboltdb.New(raftboltdb.Options{Path: path, NoSync: b.noSync, BoltOptions: b.options()})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	e.transaction++ // it makes its buckets, be they there or not
	if err := b.opened(path, e.note(sealed), e.BoltStore); err != nil {
		return nil, err
	}
	return e, nil
}

// checkNote reads the note, and changes nothing: a damaged log must be found so at each open.
func (b *boltBackend) checkNote(e *boltEntries) (sealed sealedRange, err error) {
	db, err := bbolt.Open(e.path, 0o600, b.options())
	if err != nil {
		return sealed, err
	}
	defer db.Close()
	err = db.View(func(tx *bbolt.Tx) error {
		e.transaction = uint64(tx.ID())
		entries, other := tx.Bucket([]byte("logs")), tx.Bucket([]byte("conf"))
		switch {
		case entries == nil && other == nil && e.transaction <= 1: // the file was just made
			return nil
		case entries == nil || other == nil:
			return fmt.Errorf("%w: it holds no log", ErrLogDamaged)
		}
		var first, end uint64 // the log is [first, end)
		if key, _ := entries.Cursor().First(); key != nil {
			first = binary.BigEndian.Uint64(key)
			key, _ = entries.Cursor().Last()
			end = binary.BigEndian.Uint64(key) + 1
		}
		note := other.Get(noteKey)
		if note != nil && (len(note) != noteBytes || binary.BigEndian.Uint32(note[noteBytes-sumBytes:]) != crc32.Checksum(note[:noteBytes-sumBytes], castagnoli)) {
			return fmt.Errorf("%w: checksum mismatch in its recorded bounds", ErrLogDamaged)
		}
		if note == nil || e.transaction > binary.BigEndian.Uint64(note[16:])+1 { // an earlier build wrote
			return nil
		}
		sealed = sealedRange{binary.BigEndian.Uint64(note), binary.BigEndian.Uint64(note[8:])}
		switch {
		case sealed.from >= sealed.to:
		case first > sealed.from || end < sealed.to:
			return fmt.Errorf("%w: it has the entries [%d, %d), expected [%d, %d)", ErrLogDamaged, first, end, sealed.from, sealed.to)
		default:
			sealed.to = end // what was stored before a crash came, and not noted
		}
		return nil
	})
	return sealed, err
}

// note notes what is sealed. All that it says is durable already.
func (e *boltEntries) note(sealed sealedRange) error {
	e.transaction++
	b := binary.BigEndian.AppendUint64(nil, sealed.from)
	b = binary.BigEndian.AppendUint64(b, sealed.to)
	b = binary.BigEndian.AppendUint64(b, e.transaction)
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	if err := e.BoltStore.Set(noteKey, b); err != nil {
		return err
	}
	e.sealed.Store(&sealed)
	return nil
}

// entrySum covers all of an entry.
func entrySum(e *raft.Log) uint32 {
	b := binary.BigEndian.AppendUint64(nil, e.Index)
	b = binary.BigEndian.AppendUint64(b, e.Term)
	b = binary.BigEndian.AppendUint64(b, uint64(e.AppendedAt.Unix()))
	b = binary.BigEndian.AppendUint32(b, uint32(e.AppendedAt.Nanosecond()))
	b = binary.BigEndian.AppendUint64(b, uint64(len(e.Data)))
	b = append(b, byte(e.Type))
	return crc32.Update(crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, e.Data), castagnoli, e.Extensions)
}

// seal returns a copy: the entry is raft's.
func seal(e *raft.Log) *raft.Log {
	sealed := *e
	sealed.Extensions = binary.BigEndian.AppendUint32(slices.Clip(e.Extensions), entrySum(e))
	sealed.Extensions = binary.BigEndian.AppendUint32(sealed.Extensions, sealMark)
	return &sealed
}

// unseal takes the seal off an entry that was read, and says what is wrong with it. One without a seal is well unless it must have one.
func unseal(e *raft.Log, index uint64, must bool) error {
	if e.Index != index {
		return fmt.Errorf("it has index %d", e.Index)
	}
	at := len(e.Extensions) - sealBytes
	if at < 0 || binary.BigEndian.Uint32(e.Extensions[at+sumBytes:]) != sealMark {
		if must {
			return errors.New("its checksum is missing")
		}
		return nil
	}
	want := binary.BigEndian.Uint32(e.Extensions[at:])
	if e.Extensions = e.Extensions[:at:at]; at == 0 {
		e.Extensions = nil
	}
	if got := entrySum(e); got != want {
		return fmt.Errorf("checksum %08x, stored %08x", got, want)
	}
	return nil
}

func (e *boltEntries) name() string { return e.path }

func (e *boltEntries) full() error { return e.space.has(roomMargin) }
func (e *boltEntries) room(bytes int, _ bool) error {
	return e.space.has(roomMargin + entryPages*int64(bytes))
}

func (e *boltEntries) compact(first, to uint64) error {
	sealed := *e.sealed.Load()
	return e.delete(first, to, sealedRange{max(sealed.from, to+1), sealed.to})
}

func (e *boltEntries) truncate(from, last uint64) error {
	sealed := *e.sealed.Load()
	return e.delete(from, last, sealedRange{sealed.from, min(sealed.to, from)})
}

func (e *boltEntries) clear(first, last uint64) error { return e.delete(first, last, sealedRange{}) }

// delete deletes [from, to]. left is what is sealed then.
func (e *boltEntries) delete(from, to uint64, left sealedRange) (err error) {
	defer guardDamage(e.path, &err)()
	if err := e.note(left); err != nil {
		return err
	}
	e.transaction++
	if err := e.BoltStore.DeleteRange(from, to); err != nil {
		return err
	}
	return e.note(left) // again: see boltEntries on transactions
}

// FirstIndex implements entryStore.
func (e *boltEntries) FirstIndex() (index uint64, err error) {
	defer guardDamage(e.path, &err)()
	return e.BoltStore.FirstIndex()
}

// LastIndex implements entryStore.
func (e *boltEntries) LastIndex() (index uint64, err error) {
	defer guardDamage(e.path, &err)()
	return e.BoltStore.LastIndex()
}

// StoreLogs implements entryStore.
func (e *boltEntries) StoreLogs(entries []*raft.Log) (err error) {
	defer guardDamage(e.path, &err)()
	copies := make([]*raft.Log, len(entries))
	for i, entry := range entries {
		copies[i] = seal(entry)
	}
	e.transaction++
	if err := e.BoltStore.StoreLogs(copies); err != nil {
		return err
	}
	sealed := *e.sealed.Load()
	if sealed.from >= sealed.to {
		sealed.from = entries[0].Index
	}
	sealed.to = entries[len(entries)-1].Index + 1
	return e.note(sealed)
}

// GetLog implements entryStore.
func (e *boltEntries) GetLog(index uint64, entry *raft.Log) (err error) {
	defer guardDamage(e.path, &err)()
	sealed := *e.sealed.Load() // before the entry is read: a sealed one may come in its place meanwhile
	var found raft.Log
	err = e.BoltStore.GetLog(index, &found)
	switch {
	case errors.Is(err, raft.ErrLogNotFound):
		return raft.ErrLogNotFound
	case errors.Is(err, bbolterrors.ErrDatabaseNotOpen):
		return fmt.Errorf("%w: %s", ErrClosed, e.path)
	case err == nil:
		err = unseal(&found, index, sealed.from <= index && index < sealed.to)
	}
	if err != nil {
		return fmt.Errorf("%w: %s: entry %d: %w", ErrLogDamaged, e.path, index, err)
	}
	*entry = found
	return nil
}
