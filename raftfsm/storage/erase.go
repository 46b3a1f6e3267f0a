package storage

import (
	"path/filepath"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
)

// Erase durably deletes all logs, votes and snapshots in a data directory, which must not be open. Other files stay.
func Erase(files disk.FS, dir string) error {
	for _, sub := range []string{walDir, snapDir, metaDir} {
		if err := files.RemoveAll(filepath.Join(dir, sub)); err != nil {
			return err
		}
	}
	return files.SyncDir(dir)
}
