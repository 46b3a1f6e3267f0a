package wal

import (
	"path/filepath"
	"sync"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
)

// newBlocksFS counts the syncs by which a file holds more than it ever did.
type newBlocksFS struct {
	disk.FS
	mu    sync.Mutex
	syncs int
}

type newBlocksFile struct {
	disk.File
	fs              *newBlocksFS
	written, synced int64
}

func (fs *newBlocksFS) Create(path string) (disk.File, error) {
	f, err := fs.FS.Create(path)
	return &newBlocksFile{File: f, fs: fs}, err
}

func (f *newBlocksFile) WriteAt(b []byte, at int64) (int, error) {
	f.written = max(f.written, at+int64(len(b)))
	return f.File.WriteAt(b, at)
}

func (f *newBlocksFile) Datasync() error {
	if f.written > f.synced {
		f.fs.mu.Lock()
		f.fs.syncs++
		f.fs.mu.Unlock()
	}
	f.synced = f.written
	return f.File.Datasync()
}

// A log that has just been opened goes on in a file that is only allocated. Few of its syncs are of blocks that were never written.
func TestBlocksAreWrittenAhead(t *testing.T) {
	fsys := &newBlocksFS{FS: newMem(t)}
	cfg := testConfig(t, fsys)
	cfg.SegmentBytes = 8 * aheadBytes
	l := open(t, cfg)
	defer func() { must(t, l.Close()) }()
	r := l.Replica(victim)
	const size = 4 << 10
	for i := range uint64(4 * aheadBytes / size) {
		must(t, appendTo(r, one(i+1, 1, size)))
		must(t, l.WaitDurable(t.Context(), r.Appended()))
	}
	fsys.mu.Lock()
	defer fsys.mu.Unlock()
	if fsys.syncs < 4 || fsys.syncs > 6 {
		t.Errorf("%d syncs were of new blocks, with %d bytes written ahead and %d in all", fsys.syncs, aheadBytes, 4*aheadBytes)
	}
}

func TestLargeWritesGoWithoutZeros(t *testing.T) {
	file, err := (&newBlocksFS{FS: disk.OS{}}).Create(filepath.Join(t.TempDir(), "segment"))
	must(t, err)
	defer file.Close()
	s := &segment{file: file, segmentHead: segmentHead{bytes: 8 * aheadBytes}}
	for _, c := range []struct{ from, end, want int64 }{{0, aheadBytes, 0}, {aheadBytes, aheadBytes + 100, 2*aheadBytes + 100}} {
		must(t, s.fillAhead(c.from, c.end))
		if got := file.(*newBlocksFile).written; got != c.want {
			t.Errorf("%+v: zeros up to %d", c, got)
		}
	}
}
