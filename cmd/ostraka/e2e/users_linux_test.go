package e2e

import (
	"io"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/bench/cluster"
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
	root.with("PASSWORD", "plugh").changes("", "auth disable")
	anybody.does("user list", "root")
}
