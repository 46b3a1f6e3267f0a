package metastate

import (
	"errors"
	"fmt"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
)

// loneState is a cluster of node n1, which holds the only shard.
func loneState(t *testing.T) *ClusterState {
	m, err := shard.Initial([]shard.Node{{ID: "n1", Address: "n1:1"}}, 1, 1, 2)
	if err != nil {
		t.Fatal(err)
	}
	return &ClusterState{FormatLevel: FormatLevel, Map: m, Meta: []Member{{"n1", 1, true}}, NextReplica: 3}
}

func markedLeaving(s *ClusterState, id shard.NodeID) (_ *ClusterState, err error) {
	node, _ := s.Map.Node(id)
	node.State = shard.NodeLeaving
	next := *s
	next.Map, err = s.Map.WithNode(node)
	return &next, err
}

func mustChange(t *testing.T) func(*ClusterState, error) *ClusterState {
	return func(s *ClusterState, err error) *ClusterState {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
}

func TestNodeChangesAreRefused(t *testing.T) {
	ok, refused := mustChange(t), func(_ *ClusterState, err error) bool { return errors.Is(err, ErrBadMeta) }
	s := ok(loneState(t).WithNodeAdded(shard.Node{ID: "n2", Address: "n2:1"}))
	empty := ok(markedLeaving(s, "n2"))
	lastVoter := *empty
	lastVoter.Meta = []Member{{"n1", 1, false}, {"n2", 3, true}}
	for what, is := range map[string]bool{
		"adding an ID twice":                    refused(s.WithNodeAdded(shard.Node{ID: "n2", Address: "n3:1"})),
		"adding an address twice":               refused(s.WithNodeAdded(shard.Node{ID: "n3", Address: "n2:1"})),
		"dropping an active node's replica":     refused(s.WithoutMetaReplica("n2")),
		"dropping it before the shard replicas": refused(ok(markedLeaving(s, "n1")).WithoutMetaReplica("n1")),
		"dropping the last voter":               refused(lastVoter.WithoutMetaReplica("n2")),
		"removing a node with a meta replica":   refused(empty.WithNodeRemoved("n2")),
	} {
		if !is {
			t.Errorf("%s was not refused", what)
		}
	}
}

// An ID that is added again gets a higher generation, however often it had rejoined, and even without its tombstone.
func TestGenerationsOfAnID(t *testing.T) {
	ok := mustChange(t)
	add := func(s *ClusterState, id shard.NodeID) *ClusterState {
		return ok(s.WithNodeAdded(shard.Node{ID: id, Address: "new:1"}))
	}
	remove := func(s *ClusterState, id shard.NodeID) *ClusterState {
		return ok(ok(ok(markedLeaving(s, id)).WithoutMetaReplica(id)).WithNodeRemoved(id))
	}
	incarnation := func(s *ClusterState) uint64 { node, _ := s.Map.Node("n2"); return node.Incarnation }

	s := add(loneState(t), "n2")
	for range 10 {
		s = ok(s.With(&Entry{Kind: KindRejoin, Node: "n2", Address: "new:1", Incarnation: incarnation(s)}))
	}
	old := incarnation(s) + 5
	if s.WasRemoved("n2", old) {
		t.Error("a member counts as removed")
	}
	s = ok(DecodeState(EncodeState(remove(s, "n2"))))
	if again := add(s, "n2"); !again.WasRemoved("n2", old) || again.WasRemoved("n2", incarnation(again)) {
		t.Errorf("tombstones %v confuse incarnations %#x and %#x", again.Removed, old, incarnation(again))
	}
	for i := range tombstonesMax {
		id := shard.NodeID(fmt.Sprint("other", i))
		s = remove(add(s, id), id)
	}
	if len(s.Removed) != tombstonesMax || shard.Life(incarnation(add(s, "n2"))) <= shard.Life(old) {
		t.Errorf("%d tombstones; incarnation %#x after %#x", len(s.Removed), incarnation(add(s, "n2")), old)
	}
}
