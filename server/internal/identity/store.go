// Package identity keeps what a node must never forget about itself, in node.json.
//
// A [Record] has the node's ID, its cluster, its incarnation, the replicas that belong on it and where it last knew
// its peers to be. A [Store] replaces the file atomically. The package also says what a node ID and an address may be,
// and converts between the cluster's state and the plan that node.json holds. It runs nothing and uses no network.
package identity

import (
	"sync/atomic"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/shard"
)

// Store holds the Record of a running node. Any goroutine may call it.
type Store struct {
	files disk.FS
	dir   string

	// saving holds a token while the next Record is written. Load takes none: handshakes must not wait for the disk.
	saving  chan struct{}
	current atomic.Pointer[Record]
}

// Open reads node.json, or begins with a blank Record where the directory has none. It writes nothing. Errors:
// ErrOtherNode, ErrDamaged.
func Open(files disk.FS, dir string, node shard.NodeID) (*Store, error) {
	id, err := load(files, dir, node)
	if err != nil {
		return nil, err
	}
	s := &Store{files: files, dir: dir, saving: make(chan struct{}, 1)}
	s.current.Store(id)
	return s, nil
}

// Load returns the current Record, which must not be modified.
func (s *Store) Load() *Record { return s.current.Load() }

// Update saves a changed copy of the Record, and only then makes it current: nothing acts on what is not durable.
func (s *Store) Update(change func(*Record) error) error {
	s.saving <- struct{}{}
	defer func() { <-s.saving }()
	next := *s.current.Load()
	if err := change(&next); err != nil {
		return err
	}
	if err := next.Save(s.files, s.dir); err != nil {
		return err
	}
	s.current.Store(&next)
	return nil
}
