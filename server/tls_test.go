package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/ostraka-db/ostraka/client"
	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/certs"
	"github.com/ostraka-db/ostraka/shard"
)

// tlsCluster is a virtual cluster whose nodes share a directory of certificates.
type tlsCluster struct {
	*virtualCluster
	dir certs.Dir

	mu  sync.Mutex
	log strings.Builder
}

func (c *tlsCluster) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.log.Write(p)
}

func (c *tlsCluster) logged(text string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Count(c.log.String(), text)
}

func (c *tlsCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// newTLSCluster runs blank nodes in these modes; call it in a bubble.
func newTLSCluster(t *testing.T, modes ...string) *tlsCluster {
	c := &tlsCluster{virtualCluster: newVirtualCluster(t, len(modes)), dir: certs.Dir(t.TempDir())}
	for i, mode := range modes {
		id := c.configs[i].ID
		c.must(c.dir.Ensure([]string{id}, []string{id}, []string{"root"}))
		c.stops[i]()
		c.configs[i].TLS = TLSConfig{CertsDir: string(c.dir), Mode: mode}
		c.configs[i].Logger = slog.New(slog.NewTextHandler(c, nil))
		c.run(i)
	}
	synctest.Wait()
	return c
}

func (c *tlsCluster) admin(endpoint string, opts ...client.Option) *client.Admin {
	admin, err := client.NewAdmin([]string{endpoint},
		append(opts, client.WithDialer(c.clients.Dial), client.WithTimeout(time.Minute), client.WithWaitForReady())...)
	c.must(err)
	c.t.Cleanup(func() { admin.Close() })
	return admin
}

func (c *tlsCluster) root() client.Option { return client.WithCertsDir(string(c.dir), "root") }

func (c *tlsCluster) bootstrapFirst(nodes int) *client.Admin {
	admin, spec := c.admin("n1:1", c.root()), client.BootstrapSpec{}
	for _, n := range c.specs[:nodes] {
		spec.Nodes = append(spec.Nodes, client.NodeSpec{ID: n.GetId(), Address: n.GetAddress()})
	}
	_, err := admin.Bootstrap(c.t.Context(), spec)
	c.must(err)
	return admin
}

// setThroughEach writes without a map through every node, over new connections, so that followers must forward.
func (c *tlsCluster) setThroughEach() {
	c.t.Helper()
	root, err := certs.OpenClient(c.dir.Client("root"))
	c.must(err)
	for _, n := range c.specs {
		conn, err := ostrakapb.Dial(n.GetAddress(), c.clients.Dial, grpc.WithAuthority(n.GetId()),
			grpc.WithTransportCredentials(credentials.NewTLS(root.Bundle().ClientConfig())))
		c.must(err)
		defer conn.Close()
		kv := ostrakapb.NewKVClient(conn)
		for range 100 {
			if _, err = kv.Set(c.t.Context(), &ostrakapb.SetRequest{Key: []byte("k")}); err == nil {
				_, err = kv.Scan(c.t.Context(), new(ostrakapb.ScanRequest)) // on the leader, through the in-process port
			}
			if err == nil {
				break
			}
			time.Sleep(time.Second)
		}
		c.must(err)
	}
}

// reissue replaces all pairs with those of a CA.
func (c *tlsCluster) reissue(ca *certs.CA, lifetime time.Duration) {
	for _, n := range c.specs {
		id := shard.NodeID(n.GetId())
		pair, err := ca.Node(id, []string{n.GetId()}, lifetime)
		c.must(err)
		c.must(pair.Write(c.dir.Node(id)))
	}
	pair, err := ca.Client("root", lifetime)
	c.must(err)
	c.must(pair.Write(c.dir.Client("root")))
	time.Sleep(2 * reloadInterval)
}

func (c *tlsCluster) gauge(name string) (values []float64) {
	families, err := c.nodes[0].metrics.registry.Gather()
	c.must(err)
	for _, family := range families {
		if family.GetName() == name {
			for _, m := range family.GetMetric() {
				values = append(values, m.GetGauge().GetValue())
			}
		}
	}
	return values
}

func TestClusterLifeUnderTLS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTLSCluster(t, "", "", "")
		defer c.stop()
		admin := c.bootstrapFirst(2)
		c.stops[2]()
		c.configs[2].Join = []string{"n2:1"}
		c.run(2)
		c.setThroughEach()

		// The CA is replaced by the documented steps, without a restart.
		old, err := certs.ReadCA(c.dir.CA().Cert, c.dir.CA().Key)
		c.must(err)
		next, err := certs.NewCA(certs.CALifetime)
		c.must(err)
		c.must(certs.WriteCertificates(c.dir.CA().Cert, append(next.Chain, old.Leaf())))
		time.Sleep(2 * reloadInterval)
		leakedPair, err := old.Client("root", time.Hour)
		c.must(err)
		leakedFiles := certs.Dir(t.TempDir()).Client("root")
		c.must(leakedPair.Write(leakedFiles))
		leaked := c.admin("n1:1", client.WithTLSFiles(c.dir.CA().Cert, leakedFiles.Cert, leakedFiles.Key))
		_, err = leaked.Status(t.Context())
		c.must(err)
		c.reissue(next, 10*time.Minute)
		c.setThroughEach()
		c.must(next.Write(c.dir.CA()))
		time.Sleep(2 * reloadInterval)
		c.setThroughEach()
		if _, err := leaked.Status(t.Context()); !errors.Is(err, client.ErrTLS) {
			t.Errorf("an open connection of the old CA: %v", err)
		}

		// A client that was running has followed its files. The new certificates are about to expire.
		status, err := admin.Status(t.Context())
		c.must(err)
		self := status.Nodes[0]
		if self.TLSMode != TLSRequire || !self.CertificateExpiresSoon || c.logged("expires soon") < 3 {
			t.Errorf("%+v, with %d warnings", self, c.logged("expires soon"))
		}
		want := fmt.Sprint([]float64{float64(next.Leaf().NotAfter.Unix()), float64(self.CertificateExpires.Unix())})
		if got := fmt.Sprint(c.gauge("ostraka_tls_certificate_expiry_timestamp_seconds")); got != want {
			t.Errorf("expiry: got %s, want %s", got, want)
		}

		c.must(os.WriteFile(c.dir.Node("n1").Key, nil, 0o600))
		time.Sleep(5 * reloadInterval)
		c.setThroughEach()
		if c.gauge("ostraka_tls_reload_failing")[0] != 1 || c.logged("cannot reload") != 1 {
			t.Error("a broken key was not reported once")
		}
		c.reissue(next, certs.PairLifetime)
		if c.gauge("ostraka_tls_reload_failing")[0] != 0 || c.logged("accepting plaintext") > 0 {
			t.Error("a problem is reported that the cluster does not have")
		}
	})
}

func TestTLSMistakesFailAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTLSCluster(t, TLSRequire, TLSOff, TLSAllow)
		defer c.stop()
		if got := c.logged("accepting plaintext beyond loopback"); got != 2 {
			t.Errorf("%d nodes warned of plaintext, want 2", got)
		}
		foreign := certs.Dir(t.TempDir())
		c.must(foreign.Ensure(nil, nil, []string{"root"}))
		root, err := certs.OpenClient(c.dir.Client("root"))
		c.must(err)
		otherHost, expired, future := root.Bundle().ClientConfig(), root.Bundle().ClientConfig(), root.Bundle().ClientConfig()
		otherHost.ServerName = "elsewhere"
		future.Time = func() time.Time { return time.Now().Add(2 * certs.PairLifetime) }
		ca, err := certs.ReadCA(c.dir.CA().Cert, c.dir.CA().Key)
		c.must(err)
		pair, err := ca.Client("root", -time.Hour)
		c.must(err)
		expired.Certificates[0] = pair.TLS()
		for _, m := range []struct {
			want, endpoint string
			option         client.Option
		}{
			{"the node requires TLS", "n1:1", client.WithWaitForReady()},
			{"the node does not serve TLS", "n2:1", c.root()},
			{"signed by an unknown CA", "n1:1", client.WithCertsDir(string(foreign), "root")},
			{"does not trust the CA", "n3:1",
				client.WithTLSFiles(c.dir.CA().Cert, foreign.Client("root").Cert, foreign.Client("root").Key)},
			{`not valid for host elsewhere, only for "n1"`, "n1:1", client.WithTLS(otherHost)},
			{"refused this end's certificate as expired", "n1:1", client.WithTLS(expired)},
			{"has expired", "n1:1", client.WithTLS(future)},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			began := time.Now()
			_, adminErr := c.admin(m.endpoint, m.option).Status(ctx)
			_, newErr := client.New(ctx, []string{m.endpoint}, m.option, client.WithDialer(c.clients.Dial),
				client.WithWaitForReady())
			for _, err := range []error{adminErr, newErr} {
				if !errors.Is(err, client.ErrTLS) || !strings.Contains(err.Error(), m.want) || time.Since(began) > time.Second {
					t.Errorf("after %s: got %v, want %q", time.Since(began), err, m.want)
				}
			}
		}
	})
}

func TestTLSConfigIsChecked(t *testing.T) {
	for want, c := range map[string]TLSConfig{
		"needs --certs-dir": {Mode: TLSPrefer},
		"all of --ca-cert":  {NodeCert: "a", NodeKey: "b"},
		"want off, allow":   {CertsDir: "a", Mode: "on"},
		"ca.crt":            {CertsDir: t.TempDir()},
	} {
		_, err := New(Config{ID: "n1", DataDir: "d", Listen: "127.0.0.1:0", TLS: c})
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
