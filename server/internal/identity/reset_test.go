package identity

import (
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
	"github.com/ostraka-db/ostraka/shard"
)

func TestOnlyARemovedNodeIsReset(t *testing.T) {
	for _, c := range []struct {
		phase Phase
		node  shard.NodeID
		reset bool
	}{{Removed, "n1", true}, {Removed, "n2", false}, {Member, "n1", false}, {Adopting, "n1", false}} {
		files := disk.NewMem()
		for _, dir := range []string{"/d/wal", "/d/snap/1", "/d/meta", "/d/lost+found"} {
			if err := disk.MkdirAll(files, dir); err != nil {
				t.Fatal(err)
			}
		}
		id := Record{Format: format, Node: "n1"}
		if err := id.Adopt(onePlan(t)); err != nil {
			t.Fatal(err)
		}
		id.Phase = c.phase
		if err := id.Save(files, "/d"); err != nil {
			t.Fatal(err)
		}
		if reset, err := ResetIfRemoved(files, "/d", c.node); reset != c.reset || err != nil {
			t.Errorf("%+v: got %v, %v", c, reset, err)
		}
		for _, name := range []string{"wal", "snap", "meta", "node.json", "lost+found"} {
			_, err := files.Stat("/d/" + name)
			if want := c.reset && name != "lost+found"; (err != nil) != want {
				t.Errorf("%+v: %s: %v", c, name, err)
			}
		}
	}
}
