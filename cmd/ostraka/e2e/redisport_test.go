package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// startWithRedisPorts also returns the address of each node's plain Redis port.
func startWithRedisPorts(t *testing.T, opts cluster.Options) (*cluster.Cluster, map[string]string) {
	ports := make(map[string]string)
	for i, address := range someAddresses(t, opts.Nodes) {
		ports[fmt.Sprintf("n%d", i+1)] = address
	}
	opts.Shards, opts.Wrap = 1, func(id string) []string { return []string{"env", "OSTRAKA_REDIS_LISTEN=" + ports[id]} }
	return startCluster(t, opts), ports
}

func someAddresses(t *testing.T, n int) []string {
	addresses, err := cluster.FreeAddresses(n)
	if err != nil {
		t.Fatal(err)
	}
	return addresses
}

// dialInline returns a function that sends an inline command, and returns its reply or error as text. It never retries.
func dialInline(t *testing.T, address string, secure *tls.Config) func(command string) string {
	conn, err := net.Dial("tcp", address)
	for deadline := time.Now().Add(patience); errors.Is(err, syscall.ECONNREFUSED) && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
		conn, err = net.Dial("tcp", address)
	}
	if err != nil {
		t.Fatal(err)
	}
	conn.SetDeadline(time.Now().Add(patience))
	if secure != nil {
		conn = tls.Client(conn, secure)
	}
	t.Cleanup(func() { conn.Close() })
	reader := resp.NewReader(conn)
	return func(command string) string {
		fmt.Fprintf(conn, "%s\r\n", command)
		v, err := reader.ReadValue()
		if err != nil {
			return err.Error()
		}
		return v.String()
	}
}

// startProxy runs one until the test ends, and returns the addresses of its Redis and gRPC ports.
func startProxy(t *testing.T, args ...string) (redis, grpc string) {
	addresses := someAddresses(t, 2)
	cmd := exec.Command(binary, append([]string{"proxy", "--redis-listen", addresses[0], "--listen", addresses[1]},
		args...)...)
	var log strings.Builder
	if cmd.Stderr = &log; cmd.Start() != nil {
		t.Fatal("the proxy does not start")
	}
	t.Cleanup(func() {
		if err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()); err != nil {
			t.Errorf("the proxy: %v\n%s", err, &log)
		}
	})
	return addresses[0], addresses[1]
}

// Counters at a surviving node's Redis port, and at both ports of a proxy that was given only the leader's address,
// count every call once through the leader's death, and no call fails.
func TestRedisAndProxyCountOnceThroughAKill(t *testing.T) {
	t.Parallel()
	c, ports := startWithRedisPorts(t, cluster.Options{Nodes: 3})
	leader := c.Node(await(t, c, cluster.Balanced).Shards[0].Leader)
	delete(ports, leader.ID)
	proxyRedis, proxyGRPC := startProxy(t, "--endpoints", leader.Address)
	ports["proxy"] = proxyRedis
	var counters []func() string
	for name, address := range ports {
		for i := range 4 {
			ask := dialInline(t, address, nil)
			counters = append(counters, func() string { return ask(fmt.Sprint("INCR ", name, i)) })
		}
	}
	conn, err := pb.Dial(proxyGRPC, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx := testContext(t)
	counters = append(counters, func() string {
		r, err := pb.NewKVClient(conn).Increment(ctx, &pb.IncrementRequest{Key: []byte("grpc"), Delta: 1})
		if err != nil {
			return err.Error()
		}
		return strconv.FormatInt(r.GetValue(), 10)
	})

	var started, running sync.WaitGroup
	var killed atomic.Bool
	started.Add(len(counters))
	for _, increment := range counters {
		running.Go(func() {
			begun := sync.OnceFunc(started.Done)
			defer begun()
			for n, left := 1, 20; left > 0; n++ {
				if got := increment(); got != strconv.Itoa(n) {
					t.Errorf("increment %d gave %s", n, got)
					return
				}
				if begun(); killed.Load() {
					left--
				}
			}
		})
	}
	started.Wait()
	kill(t, leader)
	killed.Store(true)
	running.Wait()
}

func TestRedisPortWithTLSAndUsers(t *testing.T) {
	t.Parallel()
	c, ports := startWithRedisPorts(t, cluster.Options{Nodes: 2, Secure: true})
	admin, err := client.NewAdmin(c.Endpoints(), append(c.ClientOptions("root"), client.WithTimeout(patience))...)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	ctx, prefix := testContext(t), []string{"shop:"}
	_, roleErr := admin.AddRole(ctx, client.Role{Name: "shop", Read: prefix, Write: prefix})
	if _, err := admin.AddUser(ctx, "default", "secret", "shop"); errors.Join(roleErr, err) != nil {
		t.Fatal(roleErr, err)
	}
	dir := certs.Dir(filepath.Join(filepath.Dir(c.Nodes()[0].DataDir), "certs"))
	with := func(files certs.Files) *tls.Config {
		source, err := certs.OpenClient(files)
		if err != nil {
			t.Fatal(err)
		}
		config := source.Bundle().ClientConfig()
		config.ServerName, _, _ = net.SplitHostPort(c.Endpoints()[0])
		return config
	}
	expect := func(ask func(string) string, dialog ...string) {
		t.Helper()
		for i := 0; i < len(dialog); i += 2 {
			if got := ask(dialog[i]); !strings.HasPrefix(got, dialog[i+1]) {
				t.Errorf("%s: %s, want %s", dialog[i], got, dialog[i+1])
			}
		}
	}
	for _, address := range ports { // one of the two forwards
		expect(dialInline(t, address, nil), "PING", "ERR this port requires TLS")
		expect(dialInline(t, address, with(dir.Client("load"))), "ACL WHOAMI", `"load"`, "SET other 1", "OK")
		expect(dialInline(t, address, with(certs.Files{CA: dir.Client("load").CA})), "GET shop:1", "NOAUTH",
			"AUTH wrong", "WRONGPASS", "AUTH secret", "OK", "SET shop:1 1", "OK", "GET other", "NOPERM")
	}
	proxy, _ := startProxy(t, "--endpoints", c.Endpoints()[0], "--certs-dir", string(dir), "--user", "load")
	expect(dialInline(t, proxy, nil), "GET other", `"1"`, "AUTH root x", "ERR the proxy")
}
