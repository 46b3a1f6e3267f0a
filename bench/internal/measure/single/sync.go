package single

import (
	"errors"
	"os"
	"syscall"
)

// syncer writes into a file as the write-ahead log does: where there is room already, with fdatasync.
type syncer struct {
	file *os.File
	at   int64
}

const syncerBytes = 16 << 20

func openSyncer(path string) (*syncer, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	_, err = f.Write(make([]byte, syncerBytes))
	return &syncer{file: f}, errors.Join(err, f.Sync())
}

func (s *syncer) sync(record []byte) error {
	_, err := s.file.WriteAt(record, s.at)
	s.at = (s.at + int64(len(record))) % (syncerBytes - int64(len(record)))
	return errors.Join(err, syscall.Fdatasync(int(s.file.Fd())))
}

func (s *syncer) close() { s.file.Close() }
