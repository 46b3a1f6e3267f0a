package wal

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
)

// segmentFile is a segment found in a directory.
type segmentFile struct {
	sequence uint64
	path     string
	bytes    int64
}

// inventory is a log as it lies in its directory. An open and the offline tools read it by the same code.
type inventory struct {
	fsys disk.FS
	dir  string
	// files are the segments that hold something, in order; spares lie behind them and hold nothing.
	files, spares []segmentFile
	// closed is where the log was closed, in no segment if it was not.
	closed closing
	// judged are the places where it is known to be wrong, and whom that concerns is recorded.
	judged map[place]bool
	// bytes is the size of files.
	bytes int64
	// buf is room for a segment, to be used again.
	buf []byte
}

func takeInventory(fsys disk.FS, dir string, logger *slog.Logger) (*inventory, error) {
	in := &inventory{fsys: fsys, dir: dir, judged: make(map[place]bool)}
	var err error
	if in.closed, err = readClosed(fsys, dir); errors.Is(err, errNote) {
		logger.Warn("can't tell whether the log was closed cleanly", "error", err)
	} else if err != nil {
		return nil, err
	}
	places, err := readJudged(fsys, dir)
	if errors.Is(err, errNote) {
		logger.Warn("the record of earlier log damage is unreadable; checking the log again", "error", err)
	} else if err != nil {
		return nil, err
	}
	for _, p := range places {
		in.judged[p] = true
	}
	if in.files, err = listSegments(fsys, dir); err != nil {
		return nil, err
	}
	used, err := in.used(logger)
	if err != nil {
		return nil, err
	}
	in.files, in.spares = in.files[:used], in.files[used:]
	for _, f := range in.files {
		in.bytes += f.bytes
	}
	return in, nil
}

// listSegments returns the segments in a directory in order.
func listSegments(fsys disk.FS, dir string) ([]segmentFile, error) {
	infos, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var files []segmentFile
	for _, info := range infos {
		if sequence, ok := parseSegmentName(info.Name); ok {
			files = append(files, segmentFile{sequence, filepath.Join(dir, info.Name), info.Size})
		}
	}
	slices.SortFunc(files, func(a, b segmentFile) int { return cmp.Compare(a.sequence, b.sequence) })
	return files, nil
}

// used returns how many of the files are: behind the last that holds a frame there are only spares. One whose head doesn't
// check may have held anything, unless it can't have been begun: the log was closed before it, or the one before has no
// seal.
func (in *inventory) used(logger *slog.Logger) (int, error) {
	for used := len(in.files); used > 0; used-- {
		f := in.files[used-1]
		if in.begins(f) {
			return used, nil
		}
		b, head, err := readSegment(in.fsys, f.path, f.sequence, in.buf)
		in.buf = b
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue // of a log that is being written; its keeper took it
		case errors.Is(err, ErrDamaged):
			before := in.files[:used-1]
			if in.closed.segment == 0 || f.sequence <= in.closed.segment {
				if len(before) == 0 || in.maySeal(before[len(before)-1]) {
					return used, nil
				}
			}
			logger.Warn("a spare segment is damaged; no data is lost", "error", err)
			continue
		case err != nil:
			return 0, err
		}
		if _, _, size := findFrame(b, head.seed, headBytes); size > 0 {
			return used, nil
		}
	}
	return 0, nil
}

// beginBytes is what begins reads of a segment.
const beginBytes = 64 << 10

// begins tells whether there is a frame near the beginning of a segment, without reading all of it. If not, there may still be one.
func (in *inventory) begins(f segmentFile) bool {
	file, err := in.fsys.Open(f.path)
	if err != nil {
		return false
	}
	defer file.Close()
	b := make([]byte, beginBytes)
	n, _ := file.ReadAt(b, 0) // who reads all of it tells of errors
	head, err := decodeHead(b[:n])
	if err != nil || head.sequence != f.sequence {
		return false
	}
	_, _, size := findFrame(b[:n], head.seed, headBytes)
	return size > 0
}

// maySeal tells whether a segment ends with a seal, or can't be read.
func (in *inventory) maySeal(f segmentFile) bool {
	b, head, err := readSegment(in.fsys, f.path, f.sequence, nil)
	if err != nil {
		return true
	}
	c := scan(b, head, nil)
	return c.sealed()
}

// found is a segment as it was found, judged by what an open knows.
type found struct {
	segmentFile
	contents
	// gone: it was there when the directory was read, and isn't any more. A running log purges.
	gone bool
	// unreadable is why its head doesn't check; then there are no contents.
	unreadable *DamagedError
	// last: nothing of the log follows.
	last bool
	// closed: the log was closed at its end, after so many frames.
	closed bool
	total  uint64

	// b is the file, which the frames refer to.
	b []byte
}

// read visits all segments in order. What it visits is valid until visit returns. It holds one segment at a time,
// because a segment and the list of its frames can take 100 MiB.
func (in *inventory) read(visit func(*found) error) error {
	f := &found{b: in.buf}
	in.buf = nil
	for i, file := range in.files {
		if err := f.load(in, file, i == len(in.files)-1); err != nil {
			return err
		}
		if err := visit(f); err != nil {
			return err
		}
	}
	return nil
}

// load reads a segment, and reuses the memory of the one before.
func (f *found) load(in *inventory, file segmentFile, last bool) (err error) {
	*f = found{segmentFile: file, contents: contents{frames: f.frames[:0]}, b: f.b,
		last: last, closed: in.closed.segment == file.sequence, total: in.closed.total}
	var head segmentHead
	f.b, head, err = readSegment(in.fsys, file.path, file.sequence, f.b)
	if f.gone = errors.Is(err, fs.ErrNotExist); f.gone || errors.As(err, &f.unreadable) {
		return nil
	}
	if err != nil {
		return err
	}
	f.contents = scan(f.b, head, f.frames)
	if last && !f.closed && !f.sealed() {
		f.cut(f.b)
	}
	return nil
}
