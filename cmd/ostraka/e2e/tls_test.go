package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/certs"
)

// counterLoad increments one key from several goroutines. No call may fail.
type counterLoad struct {
	t       *testing.T
	client  *client.Client
	done    atomic.Int64
	stop    atomic.Bool
	running sync.WaitGroup
}

func startCounterLoad(t *testing.T, c *cluster.Cluster, opts ...client.Option) *counterLoad {
	cl, err := client.New(testContext(t), c.Endpoints(), append(opts, client.WithWaitForReady())...)
	if err != nil {
		t.Fatal(err)
	}
	l, ctx := &counterLoad{t: t, client: cl}, testContext(t)
	for range 4 {
		l.running.Go(func() {
			for !l.stop.Load() {
				if _, err := cl.Increment(ctx, []byte("counter"), 1); err != nil {
					t.Error(err)
					return
				}
				l.done.Add(1)
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	t.Cleanup(func() { l.end(); cl.Close() })
	return l
}

func (l *counterLoad) awaitProgress() {
	for from := l.done.Load(); l.done.Load() < from+8 && !l.t.Failed(); {
		time.Sleep(10 * time.Millisecond)
	}
}

func (l *counterLoad) end() int64 {
	l.stop.Store(true)
	l.running.Wait()
	return l.done.Load()
}

func outputOfCommand(t *testing.T, args ...string) (stdout string) {
	t.Helper()
	status, stdout, stderr := ostraka(t, "", args...)
	if status != 0 {
		t.Fatalf("%v: status %d: %s", args, status, stderr)
	}
	return stdout
}

// A plaintext cluster under load takes the settings of the manual's steps, node by node.
func TestMoveToTLS(t *testing.T) {
	notWithRace(t)
	if testing.Short() {
		t.Skip("restarts nine processes")
	}
	t.Parallel()
	manual, err := os.ReadFile("../../../docs/tls.md")
	if err != nil {
		t.Fatal(err)
	}
	steps := regexp.MustCompile("(?s)```toml(.*?)```").FindAllStringSubmatch(string(manual), -1)
	if len(steps) != 3 {
		t.Fatalf("the manual has %d steps", len(steps))
	}
	dir, config := t.TempDir(), filepath.Join(t.TempDir(), "ostraka.toml")
	configure := func(text string) {
		if err := os.WriteFile(config, []byte(strings.ReplaceAll(text, "/etc/ostraka/certs", dir)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	configure("")
	c := startCluster(t, cluster.Options{HTTP: true, ServerArgs: []string{"--config", config}})
	outputOfCommand(t, "cert", "create-ca", "--certs-dir", dir)
	outputOfCommand(t, "cert", "create-client", "root", "--certs-dir", dir)
	for _, p := range c.Nodes() {
		host, _, _ := net.SplitHostPort(p.Address)
		outputOfCommand(t, "cert", "create-node", p.ID, "--hosts", host, "--certs-dir", dir)
	}
	roll := func(step string, load *counterLoad, opts ...client.Option) {
		configure(step)
		admin, err := client.NewAdmin(c.Endpoints(), opts...)
		if err != nil {
			t.Fatal(err)
		}
		defer admin.Close()
		for _, p := range c.Nodes() {
			if status, err := p.Terminate(testContext(t)); status != 0 || err != nil {
				t.Fatalf("%s ended with status %d, %v", p.ID, status, err)
			}
			load.awaitProgress() // the other two, which may differ in mode, are a quorum
			restart(t, p)
			if _, err := cluster.AwaitStatus(testContext(t), admin, cluster.Healthy); err != nil {
				t.Fatal(err)
			}
		}
	}
	plain, root := startCounterLoad(t, c), client.WithCertsDir(dir, "root")
	roll(steps[0][1], plain)
	secure := startCounterLoad(t, c, root)
	roll(steps[1][1], plain)
	total := plain.end()
	roll(steps[2][1], secure, root)
	total += secure.end()

	endpoints := "--endpoints=" + strings.Join(c.Endpoints(), ",")
	if got := outputOfCommand(t, "get", "counter", endpoints, "--config", config); got != fmt.Sprint(total) {
		t.Errorf("the counter is %s after %d increments", got, total)
	}
	if status, _, stderr := ostraka(t, "", "get", "counter", endpoints); status != 1 || !strings.Contains(stderr, "requires TLS") {
		t.Errorf("a plaintext client: status %d: %s", status, stderr)
	}
	trust, err := certs.OpenClient(certs.Files{CA: certs.Dir(dir).CA().Cert})
	if err != nil {
		t.Fatal(err)
	}
	prober := &http.Client{Transport: &http.Transport{TLSClientConfig: trust.Bundle().ClientConfig()}}
	for scheme, want := range map[string]int{"https": http.StatusOK, "http": http.StatusBadRequest} {
		resp, err := prober.Get(scheme + "://" + c.Nodes()[0].HTTPAddress + "/livez")
		if err != nil || resp.StatusCode != want {
			t.Fatalf("%s: %v, %v", scheme, resp, err)
		}
		resp.Body.Close()
	}
}

// clientHello returns the first flight of a TLS handshake.
func clientHello(t *testing.T) []byte {
	near, far := net.Pipe()
	defer far.Close()
	go tls.Client(near, &tls.Config{ServerName: "node", NextProtos: []string{"h2"}}).Handshake()
	hello := make([]byte, 16<<10)
	n, err := far.Read(hello)
	if err != nil {
		t.Fatal(err)
	}
	return hello[:n]
}

// Handshakes stall before, within and after the client's first flight. OSTRAKA_TEST_CONNECTIONS sets how many.
func TestStalledHandshakes(t *testing.T) {
	notWithRace(t)
	if testing.Short() {
		t.Skip("opens thousands of connections")
	}
	t.Parallel()
	const bytesEach = 128 << 10
	stalled := 1500
	if n, err := strconv.Atoi(os.Getenv("OSTRAKA_TEST_CONNECTIONS")); err == nil {
		stalled = n
	}
	c := startCluster(t, cluster.Options{Nodes: 1, Replicas: 1, Shards: 1, HTTP: true, Secure: true})
	connectUser := func() *client.Client {
		cl, err := client.New(testContext(t), c.Endpoints(),
			append(c.ClientOptions(cluster.LoadUser), client.WithWaitForReady())...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cl.Close() })
		return cl
	}
	earlier, hello := connectUser(), clientHello(t)
	quiet, before := p99OfCalls(t, earlier), residentBytes(t, c)[0]
	var conns []net.Conn
	for i := range stalled {
		conn, err := net.Dial("tcp", c.Nodes()[0].Address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Write(hello[:i%3*len(hello)/2]) // the node may have evicted it
		conns = append(conns, conn)
	}
	began := time.Now()
	busy, later := p99OfCalls(t, earlier), p99OfCalls(t, connectUser()) // how fast depends on the machine
	took, open, grown := time.Since(began), metricSum(t, c, "ostraka_connections"), residentBytes(t, c)[0]-before
	t.Logf("%v connections open, %d KiB each; p99 %s before, %s beside them, %s for a new client; done after %s",
		open, grown/int64(stalled)>>10, quiet, busy, later, took)
	if grown > int64(stalled)*bytesEach {
		t.Errorf("the node took %d bytes for %d connections", grown, stalled)
	}
	for _, conn := range conns {
		conn.SetReadDeadline(time.Now().Add(patience))
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal("a stalled handshake stays open")
		}
	}
}

func TestDevSecure(t *testing.T) {
	notWithRace(t)
	if testing.Short() {
		t.Skip("starts a cluster twice")
	}
	t.Parallel()
	args := []string{"dev", "--json", "--nodes", "1", "--data-dir", t.TempDir(), "--base-port", freeBasePort(t)}
	for _, flags := range [][]string{{"--secure"}, nil} { // a kept cluster stays secure
		ctx, cancel := context.WithTimeout(testContext(t), patience)
		defer cancel()
		dev := exec.CommandContext(ctx, binary, slices.Concat(args, flags)...)
		dev.Stderr = t.Output()
		out, err := dev.StdoutPipe()
		if err = errors.Join(err, dev.Start()); err != nil {
			t.Fatal(err)
		}
		var ready struct {
			Endpoints []string `json:"endpoints"`
			CertsDir  string   `json:"certs_dir"`
		}
		if err := json.NewDecoder(out).Decode(&ready); err != nil {
			t.Fatal(err)
		}
		set := []string{"set", "k", "v", "--endpoints", ready.Endpoints[0], "--certs-dir", ready.CertsDir}
		outputOfCommand(t, set...)
		outputOfCommand(t, "cert", "create-client", "stranger", "--overwrite", "--certs-dir", ready.CertsDir)
		if status, _, stderr := ostraka(t, "", append(set, "--user", "stranger")...); !strings.Contains(stderr, "stranger") {
			t.Errorf("a certificate without a user: status %d: %s", status, stderr)
		}
		if err := errors.Join(dev.Process.Signal(os.Interrupt), dev.Wait()); err != nil {
			t.Fatal(err)
		}
	}
}
