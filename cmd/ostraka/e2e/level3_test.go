package e2e

import (
	"archive/tar"
	"compress/bzip2"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// A data directory written by release 2d456dc opens whole, however old it is, and stays whole through an upgrade of
// the format level and a crash. testdata/level3/write.sh wrote it and says what it holds.
func TestOpensLevel3Data(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	ctx, dir := testContext(t), t.TempDir()
	extract(t, "testdata/level3/data.tar.bz2", dir)
	token := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(text))
	}
	opened := time.Now()
	c, err := cluster.Blank(ctx, cluster.Options{Binary: binary, Dir: dir, Nodes: 1})
	if err != nil {
		t.Fatal(err)
	}
	cleanUp(t, c)

	check := func() *client.Client {
		t.Helper()
		await(t, c, cluster.Healthy)
		cl := connect(t, c)
		checkLevel3Keys(t, cl, opened)
		v, err := cl.Get(ctx, []byte("last"), client.Stale(), client.AtLeast(client.ReadToken(token("read-token"))))
		if err != nil || string(v.Value) != "last" {
			t.Errorf("a read with the old token: %q, %v", v.Value, err)
		}
		return cl
	}
	cl := check()

	watch, err := cl.Watch(ctx, client.Prefix([]byte("tail/")), client.From(client.Token(token("watch-token"))))
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	var changes []string
	for range 4 {
		change, err := watch.Next(ctx)
		if err != nil {
			t.Fatalf("a watch from the old token, after %q: %v", changes, err)
		}
		changes = append(changes, fmt.Sprintf("%s %s", change.Kind, change.Key))
	}
	slices.Sort(changes) // shards have no common order
	want := []string{"delete tail/deleted", "set tail/deleted", "set tail/plain", "set tail/ttl"}
	if !slices.Equal(changes, want) {
		t.Errorf("a watch from the old token: %q, want %q", changes, want)
	}

	status, _, stderr := ostraka(t, "", "cluster", "upgrade", "--endpoints", c.Endpoints()[0], "--timeout=60s")
	if status != 0 {
		t.Fatalf("upgrade: exit status %d, %s", status, stderr)
	}
	check()
	kill(t, c.Node("n1"))
	restart(t, c.Node("n1"))
	cl = check()

	for _, part := range []string{"{snapshot}", "{tail}"} {
		if _, err := cl.Delete(ctx, []byte(part+"lease")); err != nil {
			t.Fatal(err)
		}
		if _, err := cl.Get(ctx, []byte(part+"attached")); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("%sattached after its lease was deleted: %v", part, err)
		}
	}
}

// checkLevel3Keys checks that exactly the script's keys exist, and that TTLs have run only since the data was opened.
func checkLevel3Keys(t *testing.T, cl *client.Client, opened time.Time) {
	t.Helper()
	const ttl, scriptTime = 10 * time.Minute, 10 * time.Second
	want := map[string]string{"counter": "42", "last": "last", "tail/first": "first"}
	expires := make(map[string]bool)
	for i := 1; i <= 100; i++ {
		want[fmt.Sprint("key-", i)] = fmt.Sprint("value-", i)
	}
	for _, part := range []string{"snapshot", "tail"} {
		want[part+"/plain"] = "value of " + part
		for key, value := range map[string]string{
			part + "/ttl": "expiring", "{" + part + "}lease": "held", "{" + part + "}attached": "attached",
		} {
			want[key], expires[key] = value, true
		}
	}
	got := make(map[string]string)
	for item, err := range cl.Scan(testContext(t), client.All()) {
		if err != nil {
			t.Fatal(err)
		}
		got[string(item.Key)] = string(item.Value)
		var least, most time.Duration
		if expires[string(item.Key)] {
			least, most = ttl-scriptTime-time.Since(opened), ttl
		}
		if item.TTL < least || item.TTL > most {
			t.Errorf("%s has a TTL of %s, want %s to %s", item.Key, item.TTL, least, most)
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("keys:\n got %v\nwant %v", got, want)
	}
}

// extract unpacks the regular files and directories of a .tar.bz2.
func extract(t *testing.T, archive, dir string) {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for r := tar.NewReader(bzip2.NewReader(f)); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err == nil {
			err = extractEntry(filepath.Join(dir, header.Name), header, r)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func extractEntry(path string, header *tar.Header, content io.Reader) error {
	if header.Typeflag == tar.TypeDir {
		return os.Mkdir(path, 0o700)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Close())
}
