package audit

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
)

// The bounds of a log on disk: the current file, and PATH.1 (the newest) to PATH.4.
const (
	fileBytesMax = 32 << 20
	oldFilesMax  = 4
)

// File is an Output that rotates by size. It also follows another program's rotation, by renaming or by truncation,
// without a signal. A path that is not a regular file, such as /dev/stdout, is only written to.
type File struct {
	path     string
	bytesMax int64

	file *os.File // nil after a failure: the next Write opens the path again
	info fs.FileInfo
}

// OpenFile opens a log for appending. A full disk is no error here, since a node must be able to start on one.
func OpenFile(path string) (*File, error) {
	f := &File{path: path, bytesMax: fileBytesMax}
	if err := f.open(); err != nil && !errors.Is(err, syscall.ENOSPC) {
		return nil, err
	}
	return f, nil
}

func (f *File) open() error {
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if f.info, err = file.Stat(); err == nil && f.endsMidLine() {
		_, err = file.WriteString("\n")
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	f.file = file
	return nil
}

// endsMidLine reports whether a crash or a full disk has cut the last line short.
func (f *File) endsMidLine() bool {
	if !f.info.Mode().IsRegular() || f.info.Size() == 0 {
		return false
	}
	file, err := os.Open(f.path)
	if err != nil {
		return false
	}
	defer file.Close()
	var last [1]byte
	_, err = file.ReadAt(last[:], f.info.Size()-1)
	return err == nil && last[0] != '\n'
}

func (f *File) Write(line []byte) (int, error) {
	if err := f.prepare(len(line)); err != nil {
		return 0, err
	}
	n, err := f.file.Write(line)
	if err != nil {
		err = errors.Join(err, f.Close())
	}
	return n, err
}

// prepare makes f.file the file at the path, with room for a line.
func (f *File) prepare(lineBytes int) error {
	info, err := os.Lstat(f.path) // a link is not ours to rename
	full := err == nil && info.Mode().IsRegular() && info.Size()+int64(lineBytes) > f.bytesMax
	if info, err = os.Stat(f.path); !full && err == nil && f.file != nil && os.SameFile(info, f.info) {
		return nil
	}
	if err := f.Close(); err != nil {
		return err
	}
	if full {
		if err := f.rotate(); err != nil {
			return err
		}
	}
	return f.open()
}

func (f *File) rotate() error {
	old := func(i int) string { return fmt.Sprintf("%s.%d", f.path, i) }
	for i := oldFilesMax - 1; i >= 1; i-- {
		if err := os.Rename(old(i), old(i+1)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return os.Rename(f.path, old(1))
}

// Sync makes the lines so far durable.
func (f *File) Sync() error {
	if f.file == nil || !f.info.Mode().IsRegular() {
		return nil
	}
	return f.file.Sync()
}

// Close closes the file.
func (f *File) Close() error {
	if f.file == nil {
		return nil
	}
	defer func() { f.file = nil }()
	return f.file.Close()
}

// Stream is an Output that is neither synced nor closed, such as stdout.
type Stream struct{ io.Writer }

func (Stream) Sync() error  { return nil }
func (Stream) Close() error { return nil }
