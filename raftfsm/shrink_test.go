package raftfsm

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/store"
)

// diskUse adds up the files of a directory.
func diskUse(t *testing.T, fs disk.FS, dir string) (bytes int64) {
	t.Helper()
	infos, err := fs.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, info := range infos {
		if info.Dir {
			bytes += diskUse(t, fs, filepath.Join(dir, info.Name))
		} else {
			bytes += info.Size
		}
	}
	return bytes
}

func TestDiskUseShrinksAfterDeletes(t *testing.T) {
	slowWithRace(t, "TestRestartFromLogAndSnapshot")
	const keys, kept = 1200, 20
	value := strings.Repeat("v", 16<<10)
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newTestCluster(t, 1, 1, 1, func(cfg *Config) { cfg.Snapshots.LogBytes = 8 << 20 })
				n := c.leader(1)
				for i := range keys {
					n.mustSet(1, fmt.Sprint("k", i), value)
					time.Sleep(5 * time.Millisecond)
				}
				time.Sleep(3 * time.Second)
				full := diskUse(t, n.files, "/data")
				for i := kept; i < keys; i++ {
					op := &store.Op{Kind: store.OpDelete, Key: fmt.Append(nil, "k", i)}
					if _, err := n.group(1).Write(t.Context(), op, Session{}); err != nil {
						t.Fatal(err)
					}
				}
				if restart {
					n.stop()
					n.restart()
				}
				time.Sleep(10 * time.Second)
				if now := diskUse(t, n.files, "/data"); now > full/10 {
					t.Errorf("%d bytes on disk with %d keys, %d with %d", full, keys, now, kept)
				}
				if snapshots, _ := n.group(1).replica.current.Load().stores.Snapshots.List(); len(snapshots) != 2 {
					t.Errorf("%d snapshots, want one to fall back on", len(snapshots))
				}
				n.cutPower()
				n.restart()
				if got := c.leader(1).group(1).Status().Keys; got != kept {
					t.Errorf("%d keys after a power failure, want %d", got, kept)
				}
			})
		})
	}
}
