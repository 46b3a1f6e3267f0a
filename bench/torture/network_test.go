package main

import (
	"context"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Ctrl-C ends a run as its length does: with checks, the line in the ledger, and disks that are thawed. So the process
// outside must not die of it, which would take the one inside with it.
func TestRunIsInterrupted(t *testing.T) {
	if why := needsOfNetwork(); why != "" {
		t.Skip("this needs ", why)
	}
	const dirEnv = "OSTRAKA_TEST_DIR"
	dir := os.Getenv(dirEnv)
	ready, ended := filepath.Join(dir, "ready"), filepath.Join(dir, "ended")
	if dir == "" {
		dir = t.TempDir()
		t.Setenv(dirEnv, dir)
		ready, ended = filepath.Join(dir, "ready"), filepath.Join(dir, "ended")
		go func() {
			for t.Context().Err() == nil {
				if _, err := os.Stat(ready); err == nil {
					unix.Kill(os.Getpid(), unix.SIGINT)
					return
				}
				time.Sleep(10 * time.Millisecond) // between two looks at a condition
			}
		}()
	}
	status, inside, err := enterNamespace("-test.run=^TestRunIsInterrupted$")
	if err != nil || status != 0 {
		t.Fatalf("status %d, %v", status, err)
	}
	if !inside {
		if _, err := os.Stat(ended); err != nil {
			t.Errorf("the run did not end by itself: %v", err)
		}
		return
	}
	ctx, stop := signal.NotifyContext(t.Context(), endings...)
	defer stop()
	if err := os.WriteFile(ready, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	<-ctx.Done()
	if context.Cause(ctx) == context.DeadlineExceeded {
		t.Fatal("it does not hear of it")
	}
	if err := os.WriteFile(ended, nil, 0o600); err != nil {
		t.Fatal(err)
	}
}

// What a node sends by the detour comes late, in order or not as asked for, and all of it; once that is healed it comes
// at once.
func TestDelayedPackets(t *testing.T) {
	if why := needsOfNetwork(); why != "" {
		t.Skip("this needs ", why)
	}
	status, inside, err := enterNamespace("-test.run=^TestDelayedPackets$", "-test.v")
	if err != nil || status != 0 {
		t.Fatalf("status %d, %v", status, err)
	}
	if !inside {
		return
	}
	n, err := newNetwork([]string{"n1", "n2"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.close()
	if err := n.openDetour(); err != nil {
		t.Skip(err)
	}
	listen := func(host string) (c net.PacketConn) {
		namespace := map[string]string{nodeHost(0): "n1", nodeHost(1): "n2"}[host]
		if err := inNamespace(namespace, func() (err error) { c, err = net.ListenPacket("udp", host+":7400"); return err }); err != nil {
			t.Fatal(err)
		}
		return c
	}
	sender := listen(nodeHost(0))
	defer sender.Close()
	for _, to := range []string{nodeHost(1), clientHost} {
		receiver := listen(to)
		defer receiver.Close()
		// send returns the packets as they came, and how long that took.
		send := func() (came []byte, took time.Duration) {
			began := time.Now()
			for i := range byte(50) {
				if _, err := sender.WriteTo([]byte{i}, receiver.LocalAddr()); err != nil {
					t.Fatal(err)
				}
			}
			receiver.SetReadDeadline(began.Add(5 * time.Second))
			for range 50 {
				var b [1]byte
				if _, _, err := receiver.ReadFrom(b[:]); err != nil {
					t.Fatalf("to %s: after %d packets: %v", to, len(came), err)
				}
				came = append(came, b[0])
			}
			return came, time.Since(began)
		}
		const late = 200 * time.Millisecond
		if err := n.delay("n1", late, 0); err != nil {
			t.Fatal(err)
		}
		if came, took := send(); took < late || !slices.IsSorted(came) {
			t.Errorf("to %s: delayed packets took %s: %d", to, took, came)
		}
		if err := n.delay("n1", 0, late); err != nil {
			t.Fatal(err)
		}
		if came, took := send(); took < late/4 || slices.IsSorted(came) {
			t.Errorf("to %s: reordered packets took %s: %d", to, took, came)
		}
		if err := n.heal(); err != nil {
			t.Fatal(err)
		}
		var came []byte
		took := late
		for tries := 0; took >= late && tries < 10; tries++ { // a busy machine may be as slow now and then
			if came, took = send(); !slices.IsSorted(came) {
				break
			}
		}
		if took >= late || !slices.IsSorted(came) {
			t.Errorf("to %s: after healing packets took %s: %d", to, took, came)
		}
	}
}

// The self-test makes one network after the other.
func TestNetworksInTurn(t *testing.T) {
	if why := needsOfNetwork(); why != "" {
		t.Skip("this needs ", why)
	}
	status, inside, err := enterNamespace("-test.run=^TestNetworksInTurn$", "-test.v")
	if err != nil || status != 0 {
		t.Fatalf("status %d, %v", status, err)
	}
	if !inside {
		return
	}
	for i := range 8 {
		n, err := newNetwork([]string{"n1", "n2", "n3"})
		if err != nil {
			t.Fatal(i, err)
		}
		if err := n.close(); err != nil {
			t.Fatal(i, err)
		}
	}
}
