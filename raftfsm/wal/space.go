package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
)

// A full disk means refusals: nobody waits for room in the middle of a write, and nothing ends.
//
//	tail, its last quarter   what can't be refused: votes, terms, deletions, and entries that were let in before
//	spare                    the next segment, made before it is needed
//	reserve                  room for the copy that the next open makes of the tail
//
// Without a spare, and without room for one, Full refuses what clients want to write, and Room also what leaders send once
// the tail's last quarter is reached. No spare is made that is larger than the reserve.

// reservePart of a segment is kept for what can't be refused while there is no room for another.
const reservePart = 4

// reserveName is the file that takes the room which the next open needs. An open removes it with all that was being made.
const reserveName = "reserve" + asideSuffix

// Full returns ErrNoSpace while new entries should be refused: there is no next segment, and no room on the disk to make one.
func (l *Log) Full() error {
	if !l.short.Load() {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.spare != nil {
		return nil
	}
	return l.noSpaceLocked()
}

// Short tells that there is no room on the disk for another segment. The one at hand may still do: it is time to let entries go.
func (l *Log) Short() bool { return l.short.Load() }

// noSpaceLocked is why there is no room for another segment; nil: there is.
func (l *Log) noSpaceLocked() error {
	if l.noSpace == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrNoSpace, l.noSpace)
}

// Room returns ErrNoSpace where an entry of so many bytes, or several together, would have to wait for room on the disk. One
// that no segment at hand can hold waits here for one of its size to be made, or for the disk to say that there is no room.
//
// What is let in has its room, beside all that was let in before and has not been appended yet. Only of small entries, while
// there is room on the disk, nobody keeps account: they are what the tail's last quarter is for. All that has room lies in one segment; where
// that would be larger than one can be, the entry waits here until those before it have come.
//
// more: the replica leads, and these come after what it was let in with before. What leaders send comes one at a time, and again when it
// was refused: it takes the place of what came before.
func (r *Replica) Room(bytes int, more bool) error {
	l := r.log
	ample := !l.short.Load() && !l.tight.Load()
	if ample && int64(bytes) <= l.cfg.SegmentBytes/countedPart {
		return nil
	}
	size := frameBytes + padded(bytes)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !more {
		l.coming = slices.DeleteFunc(l.coming, func(a admission) bool { return a.replica == r })
	}
	if ample && int64(bytes) <= l.cfg.SegmentBytes/2 {
		l.letInLocked(r, size)
		return nil // a segment of the usual size is at hand, or half of the tail
	}
	starved := false
	defer func() { l.starvedLocked(&starved, false) }()
	for {
		tail := l.segments[len(l.segments)-1]
		all := size + l.comingLocked()
		needed := l.neededLocked(all) + l.cfg.SegmentBytes/reservePart // it may be the last segment for long, too
		switch {
		case l.failure != nil || l.closing:
			return nil // who appends hears why
		case tail.end+int64(all)+2*frameBytes <= tail.bytes-tail.bytes/reservePart, l.spare != nil && l.spare.bytes >= needed:
			l.letInLocked(r, size)
			return nil
		case l.noSpace != nil:
			return l.noSpaceLocked()
		case needed > segmentBytesMax && all > size:
			l.starvedLocked(&starved, false)
			l.changed.Wait()
			continue
		}
		l.starvedLocked(&starved, true)
		l.wantLocked(needed)
		l.changed.Wait()
	}
}

// countedPart of a segment is the least that Room keeps account of while there is room on the disk.
const countedPart = 32

// admission is what Room has let in and is yet to be appended.
type admission struct {
	replica *Replica
	bytes   int
	at      int64 // by Log.clock
}

func (l *Log) letInLocked(r *Replica, bytes int) {
	l.dropLateLocked()
	l.coming = append(l.coming, admission{r, bytes, l.clock()})
}

// dropLateLocked forgets what has not come for as long as a disk may be silent: raft did not take it. Sooner it may still come, from behind an entry that
// waits for the disk, and would find its room taken.
func (l *Log) dropLateLocked() {
	now := l.clock()
	l.coming = slices.DeleteFunc(l.coming, func(a admission) bool { return now-a.at > int64(l.cfg.StallMax) })
}

// comingLocked is the size of what was let in and is yet to be appended.
func (l *Log) comingLocked() (bytes int) {
	l.dropLateLocked()
	for _, a := range l.coming {
		bytes += a.bytes
	}
	return bytes
}

// cameLocked notes that a replica has appended so many bytes, of what was let in first.
func (l *Log) cameLocked(r *Replica, bytes int) {
	for i := 0; i < len(l.coming) && bytes > 0; i++ {
		if a := &l.coming[i]; a.replica == r {
			came := min(a.bytes, bytes)
			a.bytes -= came
			bytes -= came
		}
	}
	l.coming = slices.DeleteFunc(l.coming, func(a admission) bool { return a.bytes == 0 })
}

// wantLocked asks the keeper for a segment of a size.
func (l *Log) wantLocked(bytes int64) {
	l.wanted = max(l.wanted, bytes)
	if l.noSpace == nil { // else the keeper looks again by itself
		signal(l.keep)
	}
}

// starvedLocked notes that a caller waits for a segment, each time that it finds none, or does so no more.
func (l *Log) starvedLocked(is *bool, now bool) {
	switch {
	case now && !*is:
		l.starving++
	case *is && !now:
		l.starving--
	case !now:
		return
	}
	*is = now
	switch {
	case l.starving == 0 || l.noSpace != nil:
		l.starvedSince.Store(0)
	case now && l.starvedSince.Load() == 0:
		l.starvedSince.Store(l.clock())
	}
}

// outOfSpace notes why no segment can be made. Those who wait for one to come are told; who must append asks again.
func (l *Log) outOfSpace(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.noSpace == nil {
		l.cfg.Logger.Error("no disk space for another log segment", "error", err)
	}
	l.noSpace = err
	l.short.Store(true)
	l.wanted = 0
	l.starvedSince.Store(0) // they wait for room, not for the disk
	l.changed.Broadcast()
}

// leave fails where a new segment leaves less room than Config.Leave says, unless somebody has waited for room who can't be refused.
func (l *Log) leave() error {
	if l.cfg.Leave == nil {
		return nil
	}
	l.mu.Lock()
	must := l.noSpace != nil && l.starving > 0
	l.mu.Unlock()
	bytes := l.cfg.Leave()
	if must || bytes == 0 {
		return nil
	}
	path := filepath.Join(l.cfg.Dir, "left"+asideSuffix)
	err := l.takeRoom(path, bytes)
	return errors.Join(err, disk.RemoveIfThere(l.cfg.FS, path))
}

// takeRoom makes a file of so many bytes, or none: one that finds too little room would keep what there is.
func (l *Log) takeRoom(path string, bytes int64) error {
	file, err := l.cfg.FS.Create(path)
	if err != nil {
		return err
	}
	if err := errors.Join(file.Preallocate(bytes), file.Close()); err != nil {
		return errors.Join(err, disk.RemoveIfThere(l.cfg.FS, path))
	}
	return nil
}

// reserve makes the reserve at least so large. What it grows by is a file of its own.
func (l *Log) reserve(bytes int64) error {
	if l.reserved >= bytes {
		return nil
	}
	if err := l.takeRoom(l.reservePath(l.reserved), bytes-l.reserved); err != nil {
		return fmt.Errorf("reserving %d bytes for the next start: %w", bytes, err)
	}
	l.reserved = bytes
	return nil
}

// reservePath is the file of the reserve that begins after so many bytes of it.
func (l *Log) reservePath(from int64) string {
	if from == 0 {
		return filepath.Join(l.cfg.Dir, reserveName)
	}
	return filepath.Join(l.cfg.Dir, fmt.Sprintf("reserve-%d%s", from, asideSuffix))
}

// cutReserve gives back by what the reserve has grown since it had so many bytes.
func (l *Log) cutReserve(bytes int64) error {
	l.reserved = bytes
	return disk.RemoveIfThere(l.cfg.FS, l.reservePath(bytes))
}
