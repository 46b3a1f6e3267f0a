package e2e

import (
	"io"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

// typePasswords answers the prompts of `user passwd root`, and returns the exit status and what the terminal showed.
func typePasswords(t *testing.T, endpoint string, answers ...string) (int, string) {
	t.Helper()
	cmd, user := atTerminal(t, "user", "passwd", "root", "--endpoints", endpoint, "--timeout", patience.String())
	var shown strings.Builder
	for i, answer := range answers {
		for !strings.Contains(shown.String(), []string{"New password for root: ", "Repeat it: "}[i]) {
			if _, err := io.CopyN(&shown, user, 1); err != nil {
				t.Fatalf("%v after %q", err, &shown)
			}
		}
		if _, err := user.WriteString(answer); err != nil {
			t.Fatal(err)
		}
	}
	_, _ = io.Copy(&shown, user) // it ends with an error when the command does
	_ = cmd.Wait()
	return cmd.ProcessState.ExitCode(), shown.String()
}

// A cluster on loopback has users without TLS. Root's password is then forgotten, and docs/users.md leads back in.
func TestLockingOutAndGettingBackIn(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	config := newConfigFile(t)
	c := startCluster(t, cluster.Options{Shards: 1, ServerArgs: []string{"--config", config}})
	endpoint := c.Endpoints()[0]
	anybody := account{t: t}.with("ENDPOINTS", endpoint)
	anybody.fails("auth enable", "no administrator could log in")

	for _, answers := range [][]string{{"xyzzy\x03"}, {"xyzzy\r", "plugh\r"}} {
		if status, shown := typePasswords(t, endpoint, answers...); status != 1 || strings.Contains(shown, "xyz") {
			t.Errorf("%q: status %d, %q", answers, status, shown)
		}
	}
	if status, shown := typePasswords(t, endpoint, "xyzzz\x7fy\r", "xyzzy\r"); status != 0 ||
		strings.Contains(shown, "xyz") {
		t.Fatalf("status %d, %q", status, shown)
	}
	root := anybody.with("PASSWORD", "xyzzy")
	root.changes("", "auth enable")
	anybody.fails("user list", "certificate or a password")
	root.fails("user passwd root --remove", "no administrator could log in")

	certs := restartWithTLS(t, c, config, "allow")
	anybody.with("CERTS_DIR", certs).changes("plugh\n", "user passwd root --password-stdin")
	root.fails("user list", "wrong user name or password")
	root = root.with("PASSWORD", "plugh")
	root.changes("", "user add alice")
	export, err := newUserAdmin(t, c, client.WithPassword("root", "plugh")).ExportAuth(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	root.changes("", "auth disable")
	anybody.changes("", "user remove alice")

	// An import turns users on only for a caller who then stays an administrator.
	for i, login := range [][]client.Option{nil, {client.WithCertsDir(certs, "root")}} {
		admin := newUserAdmin(t, c, login...)
		got, err := admin.ImportAuth(testContext(t), export)
		for i == 1 && err == nil && !got.Enabled { // a node was slow to report its TLS mode
			got, err = admin.ImportAuth(testContext(t), export)
		}
		if err != nil || !got.WasEnabled || got.Enabled != (i == 1) || got.Users != 2 || len(got.Kept) > 0 {
			t.Fatalf("import %d: %+v, %v", i, got, err)
		}
	}
	root.does("user list", "alice")
}

func newUserAdmin(t *testing.T, c *cluster.Cluster, login ...client.Option) *client.Admin {
	t.Helper()
	admin, err := client.NewAdmin(c.Endpoints(), login...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { admin.Close() })
	return admin
}
