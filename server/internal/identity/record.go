package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"

	"google.golang.org/protobuf/encoding/protojson"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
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
	// Replicas are the replicas that the node holds, by group, where they are not those of the plan any more.
	Replicas map[shard.ID]Replica `json:"replicas,omitempty"`
	// Book is where the cluster's nodes were last known to listen.
	Book map[shard.NodeID]Location `json:"addresses,omitempty"`
	// Joined is the address under which the node joined its cluster. Builds that don't know the field ignore it.
	Joined *JoinedAddress `json:"joined,omitempty"`

	// plan is PlanJSON, decoded; nil for a blank node. Nobody changes it.
	plan *ostrakapb.BootstrapPlan
}

// Replica is a replica that belongs on this node.
type Replica struct {
	ID shard.ReplicaID `json:"id"`
	// Joining means that the replica is new and may start without data. Once this is cleared, an empty replica has lost
	// its data and never starts again: see raftfsm.Host.StartJoiner.
	Joining bool `json:"joining,omitempty"`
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
	case id.Phase != Blank && id.Phase != Adopting && id.Phase != Member:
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

// Holdings are the replicas that belong on this node, by group. m is the plan's map.
func (id *Record) Holdings(m *shard.Map) map[shard.ID]Replica {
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
	maps.Copy(all, id.Replicas)
	return all
}

// Voting returns the replicas that may have voted, by group; none before the node is a member. m is the plan's map.
func (id *Record) Voting(m *shard.Map) map[shard.ID]shard.ReplicaID {
	if id.Phase != Member {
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

func (id *Record) decodePlan() error {
	plan := new(ostrakapb.BootstrapPlan)
	if err := protojson.Unmarshal(id.PlanJSON, plan); err != nil {
		return fmt.Errorf("plan: %w", err)
	}
	if plan.GetClusterId() != id.ClusterID {
		return fmt.Errorf("plan of cluster %q in an identity of cluster %q", plan.GetClusterId(), id.ClusterID)
	}
	id.plan = plan
	return nil
}
