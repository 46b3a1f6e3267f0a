package identity

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/shard"
)

// ResetIfRemoved deletes the data of a node that was removed from its cluster, so that it starts blank, and reports
// whether it did. Any other directory is left alone. node.json goes last, so the next start finishes an interrupted
// reset.
func ResetIfRemoved(files disk.FS, dir string, node shard.NodeID) (bool, error) {
	id, err := Read(files, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || id.Node != node || id.Phase != Removed {
		return false, err
	}
	if err := storage.Erase(files, dir); err != nil {
		return false, err
	}
	if err := files.Remove(filepath.Join(dir, fileName)); err != nil {
		return false, err
	}
	return true, files.SyncDir(dir)
}
