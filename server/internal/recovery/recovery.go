// Package recovery rebuilds, offline, a cluster that has lost the majority of a group for good.
//
// It works on the data directories of the surviving nodes:
//
//	lock every directory and mark it, so that no node starts on it
//	  ─► meta group: its best replica becomes the only voter, with the new cluster's state ─► this decides the outcome
//	  ─► each shard: its best replica becomes the only voter ─► wipe the others ─► node.json ─► remove the marks
//
// The directories may be of different ages. So the state is the newest that any of them has, and the owners of slots
// are found from what the shards hold: see slots.go.
//
// The rebuilt cluster has a new ID, so nodes that were given up and return with their data cannot talk to it. An
// interrupted recovery is finished by running it again with the same directories.
package recovery

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/raftfsm/storage"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// Errors of a recovery.
var (
	// ErrImpossible means that the directories are not those of one cluster's nodes, or hold too little.
	ErrImpossible = errors.New("recovery is not possible")
	// ErrUnfinished means that a recovery of the data directory was begun and not finished.
	ErrUnfinished = errors.New("a recovery of this data directory was interrupted: " +
		"run `ostraka recover` with the same directories again")
)

// recoveryFile marks a data directory in which a recovery is under way.
const recoveryFile = "recovery.json"

type recoveryNote struct {
	Format int    `json:"format"`
	From   string `json:"from_cluster_id"`
	To     string `json:"to_cluster_id"`
}

// CheckFinished returns ErrUnfinished if a node must not start on a data directory.
func CheckFinished(files disk.FS, dir string) error {
	path := filepath.Join(dir, recoveryFile)
	if _, err := files.Stat(path); err == nil {
		return fmt.Errorf("%w (found %s)", ErrUnfinished, path)
	}
	return nil
}

// RecoveryReport says what a recovery is going to do, in the form that `ostraka recover --json` prints.
type RecoveryReport struct {
	ClusterID string `json:"cluster_id"`
	// NewClusterID is the rebuilt cluster's.
	NewClusterID string `json:"new_cluster_id"`
	// Survivors are the nodes whose data directories were given, Lost all others.
	Survivors []RecoveredNode  `json:"survivors"`
	Lost      []string         `json:"lost"`
	Groups    []RecoveredGroup `json:"groups"`
	// Slots lists those whose owner or contents a move has left in doubt.
	Slots []RecoveredSlots `json:"slots,omitempty"`
}

// RecoveredNode is a node whose data directory was given.
type RecoveredNode struct {
	ID      string `json:"id"`
	DataDir string `json:"data_dir"`
}

// What a recovery may lose of a group.
const (
	// LossNone: a majority of its voters survived, and with it every acknowledged write.
	LossNone = "none"
	// LossPossible: writes that only the lost replicas had are gone.
	LossPossible = "possible"
	// LossAll: no copy is here. It begins empty.
	LossAll = "all"
)

// RecoveredGroup is one group's part of a recovery.
type RecoveredGroup struct {
	// Shard is 0 for the cluster's own state.
	Shard uint32 `json:"shard"`
	// Node and Replica name the replica that continues the group, at first as its only voter.
	Node    string `json:"node"`
	Replica uint64 `json:"replica,omitempty"`
	// LastTerm and LastIndex identify its last entry. Written is when that was appended, if known.
	LastTerm  uint64     `json:"last_term"`
	LastIndex uint64     `json:"last_index"`
	Written   *time.Time `json:"written,omitempty"`
	// Voters counts the group's voters, and VotersHere the intact ones among the survivors. A replica whose machine
	// crashed under --sync interval may lack its last entries: it is used, but not counted.
	Voters     int    `json:"voters"`
	VotersHere int    `json:"voters_here"`
	Loss       string `json:"loss"`
	// Unusable says why surviving replicas can't be used.
	Unusable []string `json:"unusable,omitempty"`
}

// Recovery is a planned recovery. Its data directories are locked until Close.
type Recovery struct {
	Report RecoveryReport

	files disk.FS
	log   *slog.Logger
	dirs  []*recoveryDir
	// state is what the rebuilt cluster begins with. decided: the meta group holds it already.
	state     *raftfsm.ClusterState
	decided   bool
	survivors map[shard.ID]raftfsm.Survivor
}

// recoveryDir is one data directory.
type recoveryDir struct {
	dir   string
	id    *identity.Record
	held  map[shard.ID]identity.Replica
	note  *recoveryNote
	disks *storage.Node
	lock  *disk.FileLock
}

// Open inspects the data directories of stopped nodes and says in Report what Run would do. It changes them no more
// than a start would. With emptyShards, slots without a surviving copy start empty; without, they are an error.
// Errors: ErrImpossible, disk.ErrLocked for a running node, and those of opening a data directory.
func Open(dirs []string, emptyShards bool, log *slog.Logger) (r *Recovery, err error) {
	r = &Recovery{files: disk.OS{}, log: log, survivors: make(map[shard.ID]raftfsm.Survivor)}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	for _, dir := range dirs {
		if err := r.open(dir); err != nil {
			return r, fmt.Errorf("data directory %s: %w", dir, err)
		}
	}
	if err := r.checkDirs(); err != nil {
		return r, err
	}
	return r, r.plan(emptyShards)
}

func (r *Recovery) open(dir string) error {
	// Before the lock, which would make the directory look used.
	id, err := identity.Read(r.files, dir)
	if err != nil {
		return err
	}
	if id.Phase != identity.Member {
		return fmt.Errorf("%w: the node is %s and has no data", ErrImpossible, id.Phase)
	}
	d := &recoveryDir{dir: dir, id: id}
	r.dirs = append(r.dirs, d)
	if d.lock, err = disk.Lock(filepath.Join(dir, "lock")); err != nil {
		return err
	}
	if d.note, err = readNote(r.files, dir); err != nil {
		return err
	}
	m, err := ostrakapb.DecodeMap(id.Plan().GetMap())
	if err != nil {
		return fmt.Errorf("%w: %w", identity.ErrDamaged, err)
	}
	d.held = id.Holdings(m)
	d.disks, err = storage.Open(storage.Config{Dir: dir, FS: r.files, Logger: r.log.With("node", id.Node),
		StallMax: time.Minute,
		Fatal:    func(err error) { r.log.Error("the disk failed", "data_dir", dir, "error", err) }})
	return err
}

func readNote(files disk.FS, dir string) (*recoveryNote, error) {
	path := filepath.Join(dir, recoveryFile)
	data, err := disk.ReadFile(files, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var note recoveryNote
	if err := json.Unmarshal(data, &note); err != nil || note.Format != 1 || note.From == "" || note.To == "" {
		return nil, fmt.Errorf("%w: %s can't be read: %w", ErrImpossible, path, err)
	}
	return &note, nil
}

// checkDirs requires distinct nodes of one cluster, and finds the old and the new cluster ID.
func (r *Recovery) checkDirs() error {
	if len(r.dirs) == 0 {
		return fmt.Errorf("%w: no data directory is given", ErrImpossible)
	}
	var random [16]byte
	rand.Read(random[:])
	r.Report.ClusterID, r.Report.NewClusterID = r.dirs[0].id.ClusterID, hex.EncodeToString(random[:])
	for _, d := range r.dirs {
		if d.note != nil {
			r.Report.ClusterID, r.Report.NewClusterID = d.note.From, d.note.To
		}
	}
	seen := make(map[shard.NodeID]string)
	for _, d := range r.dirs {
		if other := seen[d.id.Node]; other != "" {
			return fmt.Errorf("%w: %s and %s both belong to node %s", ErrImpossible, other, d.dir, d.id.Node)
		}
		seen[d.id.Node] = d.dir
		if d.id.ClusterID != r.Report.ClusterID && d.id.ClusterID != r.Report.NewClusterID {
			return fmt.Errorf("%w: %s belongs to cluster %s, another directory to %s", ErrImpossible, d.dir,
				d.id.ClusterID, r.Report.ClusterID)
		}
		r.Report.Survivors = append(r.Report.Survivors, RecoveredNode{ID: string(d.id.Node), DataDir: d.dir})
	}
	return nil
}

// Run rebuilds the cluster. After an error it may be tried again, with the same directories.
func (r *Recovery) Run() error {
	for _, step := range Steps(r) {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// Steps returns the steps of Run, in order. Each may be interrupted and repeated.
func Steps(r *Recovery) []func() error {
	var steps []func() error
	for _, d := range r.dirs {
		steps = append(steps, func() error { return r.leaveNote(d) })
	}
	// Even if it is decided: the old log, which names other members, may still be there.
	steps = append(steps, func() error {
		who := r.survivors[shard.MetaGroup]
		self := raftfsm.Member{Node: who.Node, Replica: who.Replica, Voter: true}
		return raftfsm.RecoverMeta(r.dirOf(who.Node).disks, self, r.state, r.log)
	})
	for _, s := range r.state.Map.Shards() {
		steps = append(steps, func() error { return r.recoverShard(s) })
	}
	for _, d := range r.dirs {
		steps = append(steps, func() error { return r.rebuildNode(d) })
	}
	for _, d := range r.dirs {
		steps = append(steps, func() error {
			return errors.Join(disk.RemoveIfThere(r.files, filepath.Join(d.dir, recoveryFile)), r.files.SyncDir(d.dir))
		})
	}
	return steps
}

func (r *Recovery) leaveNote(d *recoveryDir) error {
	note, err := json.Marshal(recoveryNote{Format: 1, From: r.Report.ClusterID, To: r.Report.NewClusterID})
	if err != nil {
		return err
	}
	return disk.WriteFileAtomic(r.files, filepath.Join(d.dir, recoveryFile), append(note, '\n'))
}

func (r *Recovery) recoverShard(s shard.Shard) error {
	defer releaseShard()
	who := r.survivors[s.ID]
	d := r.dirOf(who.Node)
	held, _ := r.state.MemberOn(s.ID, who.Node)
	if who.Replica == 0 {
		if err := raftfsm.RecoverEmpty(d.disks, s.ID, held); err != nil || s.SlotsEpoch == 0 {
			return err
		}
	}
	if s.SlotsEpoch == 0 {
		return raftfsm.RecoverShard(d.disks, s.ID, held, r.log)
	}
	return raftfsm.RecoverMovedShard(d.disks, s, held, r.log)
}

// rebuildNode wipes a node's replicas that do not continue, and makes it a member of the rebuilt cluster.
func (r *Recovery) rebuildNode(d *recoveryDir) error {
	plan := identity.PlanOf(r.state, d.id.Plan())
	data, err := protojson.Marshal(plan)
	if err != nil {
		return err
	}
	next := *d.id
	next.ClusterID, next.PlanJSON, next.Replicas = plan.GetClusterId(), data, nil
	for _, group := range r.state.GroupsOn(d.id.Node) {
		m, _ := r.state.MemberOn(group, d.id.Node)
		next.Hold(group, identity.Replica{ID: m.Replica, Joining: !m.Voter})
	}
	for group, held := range d.held {
		if next.Replicas[group].ID == held.ID {
			continue
		}
		if err := d.disks.Remove(group, held.ID); err != nil {
			return err
		}
	}
	return next.Save(r.files, d.dir)
}

func (r *Recovery) dirOf(node shard.NodeID) *recoveryDir {
	for _, d := range r.dirs {
		if d.id.Node == node {
			return d
		}
	}
	return nil
}

// Close closes and unlocks the data directories.
func (r *Recovery) Close() (failed error) {
	for _, d := range r.dirs {
		if d.disks != nil {
			failed = errors.Join(failed, d.disks.Close())
		}
		if d.lock != nil {
			failed = errors.Join(failed, d.lock.Unlock())
		}
	}
	return failed
}
