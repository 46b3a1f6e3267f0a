package identity

import (
	"bytes"
	"errors"
	"testing"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/shard"
)

// Whatever node.json holds: it is refused as damaged, or is an identity that can be acted upon, and saved without a
// change.
func FuzzIdentity(f *testing.F) {
	store := func(t testing.TB, text []byte) disk.FS {
		files := disk.NewMem()
		if err := errors.Join(disk.MkdirAll(files, "data"),
			disk.WriteFileAtomic(files, "data/"+fileName, text)); err != nil {
			t.Fatal(err)
		}
		return files
	}
	save := func(t testing.TB, id *Record) []byte {
		files := store(t, nil)
		if err := id.Save(files, "data"); err != nil {
			t.Fatalf("%+v can't be saved: %v", id, err)
		}
		text, err := disk.ReadFile(files, "data/"+fileName)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	id := &Record{Format: format, Node: "n1", Phase: Blank, Incarnation: 3, PromisedMillis: 1000}
	f.Add(save(f, id))
	if err := id.Adopt(onePlan(f)); err != nil {
		f.Fatal(err)
	}
	id.Hold(shard.MetaGroup, Replica{ID: 77, Joining: true})
	id.Phase, id.Book = Member, map[shard.NodeID]Location{"n2": {"host2:7400", 4}}
	f.Add(save(f, id))
	f.Fuzz(func(t *testing.T, text []byte) {
		id, err := Read(store(t, text), "data")
		if err != nil {
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("untyped error: %v", err)
			}
			return
		}
		if state, err := StateOf(id.plan); err == nil {
			id.Holdings(state.Map)
		}
		once := save(t, id)
		again, err := Read(store(t, once), "data")
		if err != nil {
			t.Fatalf("%s was read, and saved as %s: %v", text, once, err)
		}
		if twice := save(t, again); !bytes.Equal(once, twice) {
			t.Errorf("%s was read, and saved as %s", once, twice)
		}
	})
}

// onePlan is that of a cluster of one node.
func onePlan(t testing.TB) *ostrakapb.BootstrapPlan {
	m, err := shard.Initial([]shard.Node{{ID: "n1", Address: "host1:7400"}}, 2, 1, 2)
	if err != nil {
		t.Fatal(err)
	}
	return PlanOf(&raftfsm.ClusterState{ClusterID: "c1", FormatLevel: raftfsm.FormatLevel, Map: m, NextReplica: 4,
		Meta: []raftfsm.Member{{Node: "n1", Replica: 1, Voter: true}}}, nil)
}
