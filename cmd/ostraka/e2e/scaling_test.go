package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/ostraka-db/ostraka/client"
)

// runDev starts `ostraka dev` and returns once it is ready. stop returns what it has logged.
func runDev(t *testing.T, args ...string) (endpoints []string, stop func() string) {
	t.Helper()
	dev := exec.CommandContext(testContext(t), binary, append([]string{"dev", "--json"}, args...)...)
	var log strings.Builder
	dev.Stderr = &log
	out, err := dev.StdoutPipe()
	if err == nil {
		err = dev.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	stop = func() string {
		if dev.ProcessState == nil {
			dev.Process.Signal(os.Interrupt)
			if err := dev.Wait(); err != nil {
				t.Errorf("dev: %v\n%s", err, &log)
			}
		}
		return log.String()
	}
	t.Cleanup(func() { stop() })
	var ready struct{ Endpoints []string }
	if err := json.NewDecoder(out).Decode(&ready); err != nil {
		t.Fatalf("dev did not get ready: %v\n%s", err, stop())
	}
	return ready.Endpoints, stop
}

// Every command goes to n1, which is removed on the way.
func TestScalingCommands(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	devArgs := []string{"--nodes", "2", "--data-dir", t.TempDir(), "--base-port", freeBasePort(t)}
	endpoints, stop := runDev(t, devArgs...)
	run := func(line string, wantCode int, want string) (stdout string) {
		t.Helper()
		args := append(strings.Fields(line), "--endpoints", endpoints[0])
		code, stdout, stderr := ostraka(t, strings.Repeat("v", 256<<10), args...)
		if code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%s: exit code %d, want %d and %q\n%s%s", line, code, wantCode, want, stdout, stderr)
		}
		return stdout
	}
	run("set greeting hello", 0, "OK")
	run("cluster can-stop n1", 4, "meta group: 1 of 2 voters would be left")
	run("cluster can-stop n9", 2, `no node "n9"`)
	run("cluster set replicas 3", 1, "refused")
	run("cluster reshard --shards 2 --dry-run", 0, "2 shards afterwards")
	run("cluster reshard --shards 2", 0, "done: reshard")
	run("cluster reshard --shards 2 --json", 0, `"job":null`)

	// At this bandwidth, 8 MiB take two minutes: the job outlives the command and is there to be cancelled.
	run("cluster move --slots 0-16382 --to-shard 1", 0, "done")
	for i := range 32 {
		run(fmt.Sprintf("set large%d -", i), 0, "OK")
	}
	run("cluster set bandwidth 64KiB", 0, "64.0 KiB/s")
	const move = "cluster move --slots 0-16383 --to-shard 2"
	var started client.ChangeResult
	if err := json.Unmarshal([]byte(run(move+" --no-wait --json", 0, "")), &started); err != nil {
		t.Fatal(err)
	}
	run(move+" --timeout 2s", 6, fmt.Sprintf("job %d", started.Job.ID))
	run("cluster status", 0, started.Job.Description)
	run(fmt.Sprint("cluster jobs cancel ", started.Job.ID), 0, "cancelled")
	run("cluster set bandwidth 1GiB", 0, "")

	run("cluster set replicas 1", 0, "done")
	run("cluster remove-node n1", 0, "done")
	run("cluster remove-node n1", 0, "nothing to do")
	run("cluster jobs", 0, "cancelled")
	run("cluster can-stop n2", 4, "0 of 1 voters")
	run("cluster status", 0, "this node was removed")
	run("cluster status --endpoints "+endpoints[0]+","+endpoints[1], 0, "SHARD")
	stop()

	endpoints, stop = runDev(t, devArgs...)
	run("get greeting", 0, "hello")
	if log := stop(); !strings.Contains(log, "n1 was removed from the cluster") {
		t.Errorf("dev does not say that n1 was removed:\n%s", log)
	}
}
