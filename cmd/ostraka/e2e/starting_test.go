package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A script that starts a node and uses it at once needs no sleep, and no more than the server's own file.
func TestClientWaitsForAStartingNode(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	dir, address := t.TempDir(), "127.0.0.1:"+freeBasePort(t)
	config := filepath.Join(dir, "server.toml")
	text := "id = 'n1'\r\ndata-dir = '" + filepath.Join(dir, "data") + "'\r\nlisten = '" + address + "'\r\n"
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	start := func(args ...string) (*exec.Cmd, *strings.Builder) {
		cmd, out := exec.CommandContext(testContext(t), binary, append(args, "--config", config)...), new(strings.Builder)
		cmd.Stdout, cmd.Stderr = out, out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
		return cmd, out
	}
	ping, pong := start("ping", "--timeout", "80")
	status, table := start("cluster", "status", "--timeout", "80")
	if code, _, stderr := ostraka(t, "", "ping", "--config", config, "--timeout", "0.3"); code != 5 {
		t.Errorf("without a node: exit code %d, %s", code, stderr)
	}
	start("server")
	if err := status.Wait(); err != nil {
		t.Errorf("status: %v, %s", err, table)
	}
	// Bootstrap names the node differently than its file does, and says so.
	named := strings.Replace(address, "127.0.0.1", "localhost", 1)
	code, _, stderr := ostraka(t, "", "cluster", "bootstrap", "--nodes", "n1="+named, "--timeout", "80")
	if code != 0 || !strings.HasPrefix(stderr, "warning: ") || !strings.Contains(stderr, address) {
		t.Fatalf("bootstrap: exit code %d, %s", code, stderr)
	}
	if err := ping.Wait(); err != nil || pong.String() != "PONG\n" {
		t.Errorf("ping: %v, %s", err, pong)
	}
}
