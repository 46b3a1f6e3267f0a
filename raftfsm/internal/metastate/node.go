package metastate

import (
	"fmt"
	"slices"

	"github.com/ostraka-db/ostraka/shard"
)

// A node passes through these states:
//
//	added ─► leaving ─► without shard replicas ─► without a meta replica ─► removed
//
// The last two are separate changes. Peers refuse a removed node, but the meta group may need its vote until the
// removal of its replica is committed: in a group of two, the other could not be elected without it.

// Tombstone records the removal of a node.
type Tombstone struct {
	Node shard.NodeID `msgpack:"n"`
	// Generation is the node's last one: see shard.Life.
	Generation uint64 `msgpack:"g"`
}

// tombstonesMax bounds ClusterState.Removed. A node whose tombstone is gone is still refused, but is not told why.
const tombstonesMax = 256

// WithNodeAdded returns the state with a new, active node, which has a non-voting meta replica.
//
// The node's generation is the new epoch. Every new generation takes an epoch, so it is above all that the ID has had
// before, and a data directory from before a removal can't pass for the new node's.
func (s *ClusterState) WithNodeAdded(node shard.Node) (*ClusterState, error) {
	for _, other := range s.Map.Nodes() {
		switch {
		case other.ID == node.ID:
			return nil, fmt.Errorf("%w: node %s is already a member", ErrBadMeta, node.ID)
		case other.Address == node.Address:
			return nil, fmt.Errorf("%w: %s is the address of node %s", ErrBadMeta, node.Address, other.ID)
		}
	}
	node.State, node.Incarnation = shard.NodeActive, shard.FirstIncarnation(uint64(s.Map.Epoch())+1)
	next := *s
	var err error
	if next.Map, err = s.Map.WithNode(node); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadMeta, err)
	}
	next.Meta = append(slices.Clone(s.Meta), Member{Node: node.ID, Replica: s.NextReplica})
	next.NextReplica++
	return &next, nil
}

// WithZone returns the state in which a node has the zone that it was started with; s itself if a later start is known.
func (s *ClusterState) WithZone(id shard.NodeID, zone string, incarnation uint64) (*ClusterState, error) {
	node, ok := s.Map.Node(id)
	if !ok || node.Zone == zone || node.Incarnation > incarnation {
		return s, nil
	}
	node.Zone = zone
	next := *s
	var err error
	next.Map, err = s.Map.WithNode(node)
	return &next, err
}

// WithoutMetaReplica returns the state in which a leaving node, which holds no shard replica, has no meta replica
// either; s itself if that is so already. The removal can't be cancelled after this. Errors: ErrBadMeta, which wraps
// ErrLastVoter until another node votes.
func (s *ClusterState) WithoutMetaReplica(id shard.NodeID) (*ClusterState, error) {
	node, _ := s.Map.Node(id)
	groups := s.GroupsOn(id)
	switch {
	case node.State != shard.NodeLeaving:
		return nil, fmt.Errorf("%w: node %s is not leaving", ErrBadMeta, id)
	case len(groups) == 0:
		return s, nil
	case !slices.Equal(groups, []shard.ID{shard.MetaGroup}):
		return nil, fmt.Errorf("%w: node %s still holds shard %d", ErrBadMeta, id, groups[len(groups)-1])
	}
	c := s.change()
	c.meta = slices.DeleteFunc(c.meta, func(m Member) bool { return m.Node == id })
	if !slices.ContainsFunc(c.meta, func(m Member) bool { return m.Voter }) {
		return nil, fmt.Errorf("%w: %w: no other node votes in the meta group yet", ErrBadMeta, ErrLastVoter)
	}
	return c.done()
}

// WithNodeRemoved returns the state without a node that holds no replica; s itself if there is no such node. The caller
// must have seen every group, the meta group too, commit a configuration without it.
func (s *ClusterState) WithNodeRemoved(id shard.NodeID) (*ClusterState, error) {
	node, ok := s.Map.Node(id)
	if !ok {
		return s, nil
	}
	if len(s.GroupsOn(id)) > 0 {
		return nil, fmt.Errorf("%w: node %s still holds replicas", ErrBadMeta, id)
	}
	next := *s
	nodes := slices.DeleteFunc(slices.Clone(s.Map.Nodes()), func(n shard.Node) bool { return n.ID == id })
	var err error
	if next.Map, err = shard.NewMap(s.Map.Epoch()+1, nodes, s.Map.Shards()); err != nil {
		return nil, err
	}
	next.Removed = slices.DeleteFunc(slices.Clone(s.Removed), func(t Tombstone) bool { return t.Node == id })
	next.Removed = append(next.Removed, Tombstone{Node: id, Generation: shard.Life(node.Incarnation)})
	next.Removed = next.Removed[max(0, len(next.Removed)-tombstonesMax):]
	return &next, nil
}

// WasRemoved reports whether the node that has this incarnation was removed, even if its ID has been added again since.
// With incarnation 0 it reports whether any node of that ID was.
func (s *ClusterState) WasRemoved(id shard.NodeID, incarnation uint64) bool {
	return slices.ContainsFunc(s.Removed, func(t Tombstone) bool {
		return t.Node == id && shard.Life(incarnation) <= t.Generation
	})
}
