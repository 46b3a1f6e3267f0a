package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

// Target stores files. Names are relative and use "/". It is safe for concurrent use.
type Target interface {
	// Put stores a file durably. A reader sees all of it, or what was there before.
	Put(ctx context.Context, name string, data []byte) error
	// Get returns a file, cut off after fileBytesMax. The error for a missing one is fs.ErrNotExist.
	Get(ctx context.Context, name string) ([]byte, error)
	// List returns what is directly in a directory, which is "" for the top. A missing directory is empty.
	List(ctx context.Context, dir string) ([]Entry, error)
	// Delete removes a file if it exists, and its directory if that is empty then.
	Delete(ctx context.Context, name string) error
	// Locate returns the full name of a file, for messages.
	Locate(name string) string
}

// Entry is a file or a directory of a Target.
type Entry struct {
	Name     string
	Dir      bool
	Bytes    int64
	Modified time.Time
}

// ErrTarget means that a location or its settings are invalid.
var ErrTarget = errors.New("invalid target")

// Open returns the target at a location: a directory, or s3://BUCKET/PREFIX. It neither reads nor writes there.
func Open(location string, s3 S3Config) (Target, error) {
	scheme, rest, isURL := strings.Cut(location, "://")
	switch {
	case location == "" || location == "-":
		return nil, fmt.Errorf("%w %q: expected a directory or s3://BUCKET/PREFIX", ErrTarget, location)
	case !isURL:
		return directory(location), nil
	case strings.EqualFold(scheme, "file") && strings.HasPrefix(rest, "/"):
		return directory(rest), nil
	case strings.EqualFold(scheme, "s3"):
		return openBucket(rest, s3)
	}
	return nil, fmt.Errorf("%w: expected a directory or s3://BUCKET/PREFIX, not %s://; a server's URL goes into "+
		"--s3-endpoint", ErrTarget, scheme)
}

// directory is a Target on a file system. Only their owner may read its files, for they hold every key.
type directory string

func (d directory) Locate(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

func (d directory) Put(_ context.Context, name string, data []byte) error {
	path := d.Locate(name)
	dir := filepath.Dir(path)
	if err := makeDir(dir); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, filepath.Base(path)+".*.tmp")
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		os.Remove(f.Name())
		return err
	}
	return syncDir(dir)
}

// makeDir is os.MkdirAll whose directories survive a power failure.
func makeDir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		if err = makeDir(parent); err == nil {
			err = os.Mkdir(dir, 0o700)
		}
	}
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return syncDir(filepath.Dir(dir))
}

func syncDir(dir string) error {
	if runtime.GOOS == "windows" { // which cannot sync a directory
		return nil
	}
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func (d directory) Get(_ context.Context, name string) ([]byte, error) {
	f, err := os.Open(d.Locate(name))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	return readSized(f, info.Size())
}

func readSized(r io.Reader, size int64) ([]byte, error) {
	if size < 0 {
		return io.ReadAll(io.LimitReader(r, fileBytesMax))
	}
	data := make([]byte, min(size, fileBytesMax))
	_, err := io.ReadFull(r, data)
	return data, err
}

func (d directory) List(_ context.Context, dir string) (entries []Entry, _ error) {
	found, err := os.ReadDir(d.Locate(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range found {
		info, err := os.Stat(filepath.Join(d.Locate(dir), e.Name())) // follows links
		switch {
		case err == nil:
			entries = append(entries, Entry{e.Name(), info.IsDir(), info.Size(), info.ModTime()})
		case !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
	}
	return entries, nil
}

func (d directory) Delete(_ context.Context, name string) error {
	path := d.Locate(name)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	os.Remove(filepath.Dir(path)) // fails unless it is empty
	return nil
}
