package e2e

import (
	"bytes"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

// When `ostraka lock` can't renew its lease, the next holder finds no process of the first command, not even a daemon
// that ignores SIGTERM. The tests of internal/guard cover every signal and the terminal.
func TestLockExcludes(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	for _, fault := range []string{"holder stopped", "cluster unreachable"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			c := startCluster(t, cluster.Options{Nodes: 1, Shards: 1})
			at := "--endpoints=" + c.Endpoints()[0]
			holder := exec.Command(binary, "lock", "job", at, "--timeout=60s", "--ttl=5s", "--",
				"sh", "-c", `setsid sh -c 'trap "" TERM; echo $$; exec sleep 300' &`)
			var stderr bytes.Buffer
			holder.Stderr = &stderr
			out, err := holder.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := holder.Start(); err != nil {
				t.Fatal(err)
			}
			defer holder.Process.Kill()
			var daemon int
			if _, err := fmt.Fscan(out, &daemon); err != nil {
				t.Fatal(err)
			}

			if fault == "holder stopped" {
				holder.Process.Signal(syscall.SIGSTOP)
			} else {
				if err := c.Node("n1").Pause(); err != nil {
					t.Fatal(err)
				}
				out.Read(make([]byte, 1)) // until the holder and the daemon have exited
				if err := c.Node("n1").Resume(); err != nil {
					t.Fatal(err)
				}
			}
			status, _, errs := ostraka(t, "", "lock", "job", at, "--timeout=60s", "--",
				"test", "!", "-e", fmt.Sprint("/proc/", daemon))
			if status != 0 {
				t.Errorf("the next holder's check for the daemon: exit status %d, %s", status, errs)
			}
			holder.Process.Signal(syscall.SIGCONT)
			holder.Wait()
			if status := holder.ProcessState.ExitCode(); status != 6 || !strings.Contains(stderr.String(), "lost") {
				t.Errorf("the first holder: exit status %d, %s", status, &stderr)
			}
		})
	}
}
