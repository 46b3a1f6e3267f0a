package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/client/clienttest"
)

func TestBackupCreateListAndVerify(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.WithShards(1))
	if _, err := cluster.Client(t).Set(t.Context(), []byte("k"), []byte("v")); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"OSTRAKA_ENDPOINTS": cluster.Endpoints()[0], "OSTRAKA_TIMEOUT": "2m"}
	expect := func(code int, want string, args ...string) outcome {
		t.Helper()
		got := newFake().ostraka(t, "", env, append([]string{"backup"}, args...)...)
		if got.code != code || !strings.Contains(got.out+got.errOut, want) {
			t.Fatalf("backup %v: got %+v, want exit code %d and %q", args, got, code, want)
		}
		return got
	}
	target := filepath.Join(t.TempDir(), "new", "target")
	expect(exitDone, "has no backups", "list", target)
	expect(exitError, "has no backup", "verify", target)
	expect(exitUsage, "--s3-endpoint", "create", "s3://bucket")
	expect(exitUsage, "must be positive", "follow", target, "--retain", "0")

	var created struct{ ID, Location string }
	printed := expect(exitDone, `"keys":1,`, "create", target, "--json").out
	if err := json.Unmarshal([]byte(printed), &created); err != nil {
		t.Fatal(err)
	}
	if err := cluster.Close(); err != nil {
		t.Fatal(err)
	}
	expect(exitDone, created.ID+"  complete", "list", target)
	expect(exitDone, "ok, 1 key and 0 changes", "verify", created.Location)
	expect(exitError, `with ID "other"`, "verify", target, "--id", "other")

	bases, _ := filepath.Glob(filepath.Join(created.Location, "base-*"))
	if err := os.Truncate(bases[0], 3); err != nil {
		t.Fatal(err)
	}
	expect(exitError, bases[0]+": truncated to 3 of", "verify", target)
	expect(exitDone, `"state":"damaged"`, "list", target, "--json")
}
