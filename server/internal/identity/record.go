package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/shard"
)

// Errors of a data directory that does not fit.
var (
	// ErrOtherNode means that the directory belongs to a node with another ID.
	ErrOtherNode = errors.New("the data directory belongs to another node")
	// ErrDamaged means that node.json does not parse or contradicts itself.
	ErrDamaged = errors.New("node.json is damaged")
)

const (
	fileName = "node.json"
	format   = 1
)

// Phase is how far a node has come in becoming a member. It only moves forward.
type Phase string

// The phases, in their order.
const (
	Blank    Phase = "blank"
	Adopting Phase = "adopting"
	Member   Phase = "member"
	Removed  Phase = "removed"
)

// Proto is the phase as other nodes are told it.
func (p Phase) Proto() ostrakapb.NodePhase {
	switch p {
	case Blank:
		return ostrakapb.NodePhase_NODE_PHASE_BLANK
	case Adopting:
		return ostrakapb.NodePhase_NODE_PHASE_ADOPTING
	case Member:
		return ostrakapb.NodePhase_NODE_PHASE_MEMBER
	case Removed:
		return ostrakapb.NodePhase_NODE_PHASE_REMOVED
	}
	return ostrakapb.NodePhase_NODE_PHASE_UNSPECIFIED
}

// Record is the contents of node.json. One that is in use is never modified: see Store.Update.
type Record struct {
	Format int          `json:"format"`
	Node   shard.NodeID `json:"node"`
	Phase  Phase        `json:"phase"`
	// Incarnation counts the node's starts.
	Incarnation uint64 `json:"incarnation"`
	// PromisedMillis is the longest that a replica here may have promised a leader not to vote. A restarted node does
	// not know what it promised, and waits this long. See transport.Config.Withhold.
	PromisedMillis int64  `json:"promised_ms,omitempty"`
	ClusterID      string `json:"cluster_id,omitempty"`
	// PlanJSON is the bootstrap plan as adopted, a BootstrapPlan in protobuf's JSON form. Set unless blank.
	PlanJSON json.RawMessage `json:"plan,omitempty"`
	// EncodedState is the newest cluster state that the node has acted on, from format level 4 on.
	EncodedState []byte `json:"state,omitempty"`
	// Replicas are the replicas that the node holds, by group, where they are not those of the plan any more.
	// ID 0 means that the plan's replica was dropped.
	Replicas map[shard.ID]Replica `json:"replicas,omitempty"`
	// Book is where the cluster's nodes were last known to listen.
	Book map[shard.NodeID]Location `json:"addresses,omitempty"`
	// Joined is the address under which the node joined its cluster. Builds that don't know the field ignore it.
	Joined *JoinedAddress `json:"joined,omitempty"`

	// plan is PlanJSON, decoded; nil for a blank node. Nobody changes it.
	plan *ostrakapb.BootstrapPlan
	// state is EncodedState, decoded, or else the plan's state; nil if there is neither.
	state *raftfsm.ClusterState
}

// Replica is a replica that belongs on this node.
type Replica struct {
	ID shard.ReplicaID `json:"id"`
	// Joining means that the replica is new and may start without data. Once this is cleared, an empty replica has lost
	// its data and never starts again: see raftfsm.Host.StartJoiner.
	Joining bool `json:"joining,omitempty"`
	// Added means that the replica was added to its group, and does not stand in for one that was lost.
	Added bool `json:"added,omitempty"`
	// Founding means that the replica is the first of a new shard, and may still lack its first configuration. It has
	// never run.
	Founding bool `json:"founding,omitempty"`
	// Fenced, if not empty, says how the replica differs from its peers. It must not start again.
	Fenced string `json:"fenced,omitempty"`
}

// JoinedAddress is the address that a node was given when it joined, and the one it was configured with then.
type JoinedAddress struct {
	Address    string `json:"address"`
	Configured string `json:"configured"`
	// Bound means that Address is the IP that the node had bound then. A configured host name may get another.
	Bound bool `json:"bound,omitempty"`
}

// PlannedAddress is the node's address in its plan; empty while it is blank.
func (id *Record) PlannedAddress() string {
	for _, node := range id.plan.GetMap().GetNodes() {
		if node.GetId() == string(id.Node) {
			return node.GetAddress()
		}
	}
	return ""
}

// Join records the plan's address as the node's, for as long as it is configured as it is now.
func (id *Record) Join(configured, bound string) {
	planned := id.PlannedAddress()
	id.Joined = &JoinedAddress{Address: planned, Configured: configured, Bound: planned == bound}
}

// Holds reports whether Address is still that of a node with this configured and bound address. j may be nil.
func (j *JoinedAddress) Holds(configured, bound string) bool {
	return j != nil && j.Configured == configured && (!j.Bound || j.Address == bound)
}

// Location is a node's address, and the incarnation in which it listened there.
type Location struct {
	Address     string `json:"address"`
	Incarnation uint64 `json:"incarnation"`
}

// load reads node.json, or makes a blank identity where the directory has none.
func load(files disk.FS, dir string, node shard.NodeID) (*Record, error) {
	id, err := Read(files, dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &Record{Format: format, Node: node, Phase: Blank}, nil
	case err != nil:
		return nil, err
	case id.Node != node:
		return nil, fmt.Errorf("%w: %s belongs to %q, not %q: correct --id or --data-dir",
			ErrOtherNode, filepath.Join(dir, fileName), id.Node, node)
	}
	return id, nil
}

// Read reads the node.json of any node. Errors: fs.ErrNotExist, ErrDamaged.
func Read(files disk.FS, dir string) (*Record, error) {
	path := filepath.Join(dir, fileName)
	data, err := disk.ReadFile(files, path)
	if err != nil {
		return nil, err
	}
	var id Record
	if err := json.Unmarshal(data, &id); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, path, err)
	}
	switch {
	case id.Format != format:
		return nil, fmt.Errorf("%w: %s: format %d, this build reads up to %d", ErrDamaged, path, id.Format, format)
	case !slices.Contains([]Phase{Blank, Adopting, Member, Removed}, id.Phase):
		return nil, fmt.Errorf("%w: %s: unknown phase %q", ErrDamaged, path, id.Phase)
	case id.Phase != Blank && (len(id.PlanJSON) == 0 || id.ClusterID == ""):
		return nil, fmt.Errorf("%w: %s: phase %q without a plan", ErrDamaged, path, id.Phase)
	case id.Phase == Blank:
		return &id, nil
	}
	if err := id.decodePlan(); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, path, err)
	}
	return &id, nil
}

// Save replaces node.json atomically.
func (id *Record) Save(files disk.FS, dir string) error {
	data, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	data = append(data, '\n')
	path := filepath.Join(dir, fileName)
	err = disk.WriteFileAtomic(files, path, data)
	if disk.IsNoSpace(err) {
		if err := disk.RemoveIfThere(files, path+roomSuffix); err != nil {
			return err
		}
		err = disk.WriteFileAtomic(files, path, data)
	}
	if err == nil {
		keepRoom(files, path+roomSuffix, max(roomBytesMin, 2*int64(len(data))))
	}
	return err
}

const (
	// roomSuffix names a file that reserves disk space for the next Record. Every start writes one, beside the old, and
	// a node must be able to start on a full disk.
	roomSuffix   = ".room"
	roomBytesMin = 64 << 10
)

// keepRoom reserves disk space if there is any. A failure matters only once the disk is full.
func keepRoom(files disk.FS, path string, bytes int64) {
	if info, err := files.Stat(path); err == nil && info.Size >= bytes {
		return
	}
	f, err := files.Create(path)
	if err != nil {
		return
	}
	if errors.Join(f.Preallocate(bytes), f.Close()) != nil {
		_ = files.Remove(path) // half of it is no use; should it stay, the next save tries again
	}
}

// Plan returns the plan that the node has adopted; nil while it is blank. It must not be modified.
func (id *Record) Plan() *ostrakapb.BootstrapPlan { return id.plan }

// Adopt gives a blank Record a plan. It keeps the plan as decoded from its stored form, so that a restarted node finds
// exactly the one that it acted on.
func (id *Record) Adopt(plan *ostrakapb.BootstrapPlan) error {
	data, err := protojson.Marshal(plan)
	if err != nil {
		return err
	}
	id.Phase, id.ClusterID, id.PlanJSON = Adopting, plan.GetClusterId(), data
	return id.decodePlan()
}

// State returns the newest cluster state that the node has recorded; nil below format level 4, and before the first.
func (id *Record) State() *raftfsm.ClusterState { return id.state }

// Remember records a cluster state, which may be nil, unless it is below format level 4 or a newer one is recorded.
func (id *Record) Remember(state *raftfsm.ClusterState) {
	if state != nil && state.FormatLevel >= raftfsm.ChangeLevel &&
		(id.state == nil || id.state.Map.Epoch() < state.Map.Epoch()) {
		id.state, id.EncodedState = state, raftfsm.EncodeState(state)
	}
}

// Holdings are the replicas that belong on this node, by group. m is the plan's map.
func (id *Record) Holdings(m *shard.Map) map[shard.ID]Replica {
	all := id.planned(m)
	maps.Copy(all, id.Replicas)
	maps.DeleteFunc(all, func(_ shard.ID, r Replica) bool { return r.ID == 0 })
	return all
}

// planned are the replicas that the plan, whose map is m, gives this node.
func (id *Record) planned(m *shard.Map) map[shard.ID]Replica {
	all := make(map[shard.ID]Replica)
	for _, meta := range MembersOf(id.plan.GetMeta()) {
		if meta.Node == id.Node {
			all[shard.MetaGroup] = Replica{ID: meta.Replica}
		}
	}
	for _, s := range m.Shards() {
		if r, ok := m.ReplicaOn(s.ID, id.Node); ok {
			all[s.ID] = Replica{ID: r.ID}
		}
	}
	return all
}

// Voting returns the replicas that may have voted, by group; none before the node is a member. m is the plan's map.
func (id *Record) Voting(m *shard.Map) map[shard.ID]shard.ReplicaID {
	if id.Phase == Blank || id.Phase == Adopting {
		return nil
	}
	all := make(map[shard.ID]shard.ReplicaID)
	for group, held := range id.Holdings(m) {
		all[group] = held.ID
	}
	return all
}

// Hold records that the node holds a replica. It copies the map, which earlier Records share.
func (id *Record) Hold(group shard.ID, held Replica) {
	next := maps.Clone(id.Replicas)
	if next == nil {
		next = make(map[shard.ID]Replica)
	}
	next[group] = held
	id.Replicas = next
}

// Release records that the node holds no replica of a group. m is the plan's map.
func (id *Record) Release(group shard.ID, m *shard.Map) {
	id.Hold(group, Replica{})
	if _, ok := id.planned(m)[group]; !ok {
		delete(id.Replicas, group)
	}
}

func (id *Record) decodePlan() error {
	plan := new(ostrakapb.BootstrapPlan)
	if err := protojson.Unmarshal(id.PlanJSON, plan); err != nil {
		return fmt.Errorf("plan: %w", err)
	}
	if plan.GetClusterId() != id.ClusterID {
		return fmt.Errorf("plan of cluster %q in an identity of cluster %q", plan.GetClusterId(), id.ClusterID)
	}
	id.plan, id.state = plan, nil
	for _, encoded := range [][]byte{plan.GetState(), id.EncodedState} {
		if len(encoded) == 0 {
			continue
		}
		state, err := raftfsm.DecodeState(encoded)
		if err != nil {
			return fmt.Errorf("cluster state: %w", err)
		}
		if state.ClusterID == id.ClusterID { // a recovery leaves the state of the former cluster behind
			id.state = state
		}
	}
	return nil
}
