package e2e

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// Every line is JSON: dev's own, its nodes' and gRPC's, from the start through a node's death to the end.
func TestDevLogsOnlyJSON(t *testing.T) {
	notWithRace(t)
	t.Parallel()
	dev := exec.CommandContext(testContext(t), binary, "dev", "--nodes", "2", "--base-port", freeBasePort(t),
		"--log-format", "json", "--log-level", "debug")
	dev.Env = append(os.Environ(), "GRPC_GO_LOG_SEVERITY_LEVEL=info")
	out, err := dev.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	dev.Stderr = dev.Stdout
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	ofGRPC, ofNodes, exits := 0, 0, 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var record struct {
			Msg, Component string
			Node           json.RawMessage
			Endpoints      []string
		}
		if err := json.Unmarshal(lines.Bytes(), &record); err != nil {
			t.Errorf("%v: %s", err, lines.Bytes())
		}
		switch {
		case len(record.Endpoints) > 0:
			var ready struct{ Nodes []struct{ PID int } }
			if err := json.Unmarshal(lines.Bytes(), &ready); err != nil || ready.Nodes[1].PID <= 0 {
				t.Fatalf("%v: %s", err, lines.Bytes())
			}
			syscall.Kill(ready.Nodes[1].PID, syscall.SIGKILL)
		case strings.HasPrefix(record.Msg, "n2 exited"):
			exits++
			dev.Process.Signal(syscall.SIGTERM)
		case record.Component == "grpc":
			ofGRPC++
		case record.Node != nil:
			ofNodes++
		}
	}
	if err := dev.Wait(); err != nil || ofGRPC == 0 || ofNodes == 0 || exits != 1 {
		t.Errorf("%v; %d lines of gRPC, %d of nodes, %d exits", err, ofGRPC, ofNodes, exits)
	}
}
