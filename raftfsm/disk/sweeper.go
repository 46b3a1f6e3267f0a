package disk

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// Sweeper removes large files bit by bit, beside all else. Where a filesystem tells its disk at once what is free (ext4 with "discard"), removing a snapshot of
// half a gigabyte holds up the log's next sync for a tenth of a second, and a few old segments of the log do so for longer.
type Sweeper struct {
	fs    FS
	files sync.WaitGroup
	left  atomic.Int32  // of files
	turn  chan struct{} // is held by the file that shrinks

	mu  sync.Mutex
	ctx context.Context // ends the shrinking; its cause tells of what is left
	end context.CancelCauseFunc
}

const (
	sweepBytes = 4 << 20
	sweepPause = 50 * time.Millisecond
)

// Causes of an end of the shrinking.
var (
	errSweeperClosed = errors.New("disk: the sweeper is closed")
	errWanted        = errors.New("disk: the space is needed now")
)

func NewSweeper(fsys FS) *Sweeper {
	s := &Sweeper{fs: fsys, turn: make(chan struct{}, 1)}
	s.ctx, s.end = context.WithCancelCause(context.Background())
	return s
}

// Close leaves what is not removed yet to the next open, as files that end in ".aside". What is removed after that is removed whole.
func (s *Sweeper) Close() {
	s.mu.Lock()
	s.end(errSweeperClosed)
	s.mu.Unlock()
	s.files.Wait()
}

// Wait waits until all is removed. Not beside Remove.
func (s *Sweeper) Wait() { s.files.Wait() }

// Hurry removes what is left at once, since its room is wanted, and tells whether there was anything. Not beside Remove.
func (s *Sweeper) Hurry() (any bool) {
	if s.left.Load() == 0 {
		return false
	}
	s.mu.Lock()
	s.end(errWanted)
	s.ctx, s.end = context.WithCancelCause(context.Background())
	s.mu.Unlock()
	s.files.Wait()
	return true
}

// Remove removes a file that nobody has open, durably. A large one loses its name at once, and its contents later.
func (s *Sweeper) Remove(path string) error {
	info, err := s.fs.Stat(path)
	if err != nil {
		return err
	}
	s.mu.Lock()
	ctx := s.ctx
	s.mu.Unlock()
	dir := filepath.Dir(path)
	if info.Size <= sweepBytes || ctx.Err() != nil {
		if err := s.fs.Remove(path); err != nil {
			return err
		}
		return s.fs.SyncDir(dir)
	}
	aside := path + AsideSuffix
	if err := s.fs.Rename(path, aside); err != nil {
		return err
	}
	// Without its durable name a power cut would bring back the old one, with part of the contents.
	if err := s.fs.SyncDir(dir); err != nil {
		return err
	}
	s.left.Add(1)
	s.files.Go(func() {
		defer s.left.Add(-1)
		s.shrink(ctx, aside, info.Size)
		if context.Cause(ctx) != errSweeperClosed {
			_ = RemoveIfThere(s.fs, aside) // else the next open does it
		}
	})
	return nil
}

func (s *Sweeper) shrink(ctx context.Context, path string, size int64) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return
	}
	f, err := s.fs.OpenWrite(path)
	if err != nil {
		return // it is removed whole
	}
	defer f.Close()
	pause := time.NewTicker(sweepPause)
	defer pause.Stop()
	for size -= sweepBytes; size > 0 && f.Truncate(size) == nil; size -= sweepBytes {
		select {
		case <-pause.C:
		case <-ctx.Done():
			return
		}
	}
}
