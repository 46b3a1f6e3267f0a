package cluster

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// ip -n and tc -n run with a copy of all mounts. One that runs during Restore must not leave the disk without power.
func TestRestoreWaitsForOtherMountNamespaces(t *testing.T) {
	d, err := NewDisk(t.TempDir(), "n1", 16<<20)
	if errors.Is(err, ErrNoLoopDisks) {
		t.Skipf("not tested here: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Remove(); err != nil {
			t.Error(err)
		}
	})
	if err := d.CutPower(); err != nil {
		t.Fatal(err)
	}

	holder := exec.Command("unshare", "--mount", "sh", "-c", "echo ready; sleep 0.5")
	out, err := holder.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	defer holder.Wait()
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatal("unshare did not start its command: ", err)
	}

	if err := d.Restore(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(d.Dir, "file"), []byte("x"), 0o644); err != nil {
		t.Error("the disk takes no write after Restore: ", err)
	}
}
