package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/dev"
)

const (
	// devReadyWithin is how long a cluster on one machine may take to be usable.
	devReadyWithin = time.Minute
	// devGrace is how long nodes may take to hand over and drain; longer than their own limit.
	devGrace = 20 * time.Second
	// devNodes is the number of nodes of a new cluster.
	devNodes = 3
)

const devLong = `Runs a cluster of real processes on this machine and prints its addresses once it is ready. Node i
listens for gRPC on base port + 10(i-1), and on the next three ports for HTTP, Redis and Redis Cluster.

Ctrl-C stops the nodes gracefully, and a second Ctrl-C kills them. If a node exits, or you kill it to see what
happens, the others keep running and the command that restarts it is printed.

--secure makes certificates in the data directory, requires TLS and turns users on, with root as the administrator.

With --data-dir the cluster is kept and resumed at the next start. Otherwise its data is in a temporary directory
that is removed on exit. Nodes that you add to the cluster are yours to start. Flags after -- are passed to
every "ostraka server". --log-format json implies --json.`

// devFlags are those of dev.
type devFlags struct {
	nodes, shards, basePort int
	dataDir                 string
	logging                 logFlags
	json, secure            bool
}

func (a *app) devCommand() *cobra.Command {
	var f devFlags
	cmd := &cobra.Command{
		Use:   "dev [flags] [-- SERVER FLAGS]",
		Short: "Run a development cluster on this machine",
		Long:  devLong,
		Example: `  ostraka dev
  ostraka dev --secure
  ostraka dev --nodes 5 --shards 32 --data-dir ./cluster
  ostraka dev --base-port 9000 -- --pprof --election-timeout 300ms`,
		Args: serverFlagsOnly,
	}
	flags := cmd.Flags()
	flags.IntVar(&f.nodes, "nodes", 0, "number of nodes of a new cluster (default 3)")
	flags.IntVar(&f.shards, "shards", 0, "number of shards of a new cluster (default as for cluster bootstrap)")
	flags.StringVar(&f.dataDir, "data-dir", "", "`directory` to keep the cluster in")
	flags.IntVar(&f.basePort, "base-port", 7400, "gRPC `port` of the first node")
	flags.BoolVar(&f.secure, "secure", false, "turn on TLS and users; a kept cluster stays secure")
	f.logging.add(flags, "warn")
	settings(flags, "nodes", "shards", "data-dir", "base-port", "secure", "log-level", flagLogFormat)
	addJSON(cmd, &f.json)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if a.logsJSON(cmd, args) {
			f.logging.format, f.json = logFormatJSON, true
		}
		if _, err := a.startLogging(f.logging); err != nil {
			return err
		}
		return a.dev(cmd.Context(), f, args)
	}
	return cmd
}

// serverFlagsOnly takes no arguments but those behind --, which are for the servers.
func serverFlagsOnly(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
		return fmt.Errorf("unknown argument %q; flags for the servers come after --", args[0])
	}
	return nil
}

func (a *app) dev(ctx context.Context, f devFlags, serverArgs []string) (failed error) {
	outliveReaders()
	err := cmp.Or(inRange("nodes", f.nodes, 0, dev.NodesMax), inRange("shards", f.shards, 0, shardsMax),
		inRange("base-port", f.basePort, 1, math.MaxUint16))
	if err != nil {
		return err
	}
	dir, temporary := f.dataDir, f.dataDir == ""
	if temporary {
		if dir, err = os.MkdirTemp("", "ostraka-dev-"); err != nil {
			return err
		}
		defer func() { failed = errors.Join(failed, os.RemoveAll(dir)) }()
	}
	layout, err := dev.Claim(dir, dev.Layout{Nodes: f.nodes, Shards: f.shards}, devNodes)
	if err != nil {
		return err
	}
	nodes, err := dev.Plan(dir, layout.Nodes, f.basePort)
	if err != nil {
		return err
	}
	executable, err := os.Executable()
	if err != nil {
		return err
	}
	children := &dev.Children{Executable: executable, Log: a.err, JSONLog: a.jsonLog != nil,
		Args: append([]string{"--log-level", f.logging.level, "--log-format", f.logging.format}, serverArgs...)}
	var secure security
	if f.secure || layout.Secure {
		if secure.certsDir, err = dev.Secure(dir, &layout, nodes); err != nil {
			return err
		}
		children.Args = append([]string{"--" + flagCertsDir, secure.certsDir}, children.Args...)
	}
	if err := children.Start(nodes); err != nil {
		return err
	}
	defer func() { failed = errors.Join(failed, a.stopDev(children)) }()
	err = a.readyDev(ctx, dir, layout, nodes, children, secure)
	if err == nil && f.secure {
		err = enableDevUsers(ctx, nodes, secure)
	}
	if err != nil {
		if ctx.Err() != nil {
			return nil // a Ctrl-C before the cluster was ready is an order like any other
		}
		return err
	}
	if err := a.printDev(f, dir, temporary, nodes, children, secure); err != nil {
		return err
	}
	return a.watchDev(ctx, children)
}

// readyDev makes a new cluster of the nodes and waits until every shard has a leader.
func (a *app) readyDev(ctx context.Context, dir string, layout dev.Layout, nodes []dev.Node,
	children *dev.Children, secure security) error {
	ctx, cancel := context.WithTimeoutCause(ctx, devReadyWithin, fmt.Errorf("%w: the cluster is not ready after %s",
		client.ErrUnavailable, devReadyWithin))
	defer cancel()
	// A node that ends now would leave everybody waiting for it.
	ctx, release := children.WhileAllRun(ctx)
	defer release()
	admins := make([]*client.Admin, len(nodes))
	for i, n := range nodes {
		admin, err := client.NewAdmin([]string{n.Address}, secure.options()...)
		if err != nil {
			return err
		}
		defer admin.Close()
		admins[i] = admin
	}
	if !layout.Bootstrapped {
		if err := bootstrapDev(ctx, admins[0], layout, nodes); err != nil {
			return causeOf(ctx, err)
		}
		layout.Bootstrapped = true
		if err := layout.Save(dir); err != nil {
			return err
		}
	}
	for {
		status, err := newestStatus(ctx, admins)
		if err == nil {
			if notes, ok := ready(status, nodes); ok {
				for _, note := range notes {
					a.say("%s", note)
				}
				return nil
			}
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return causeOf(ctx, err)
		}
	}
}

func bootstrapDev(ctx context.Context, admin *client.Admin, layout dev.Layout, nodes []dev.Node) error {
	spec := client.BootstrapSpec{Shards: layout.Shards}
	for _, n := range nodes {
		spec.Nodes = append(spec.Nodes, client.NodeSpec{ID: n.ID, Address: n.Address})
	}
	_, err := admin.Bootstrap(ctx, spec)
	return err
}

func enableDevUsers(ctx context.Context, nodes []dev.Node, secure security) error {
	admin, err := client.NewAdmin(dev.Endpoints(nodes), append(secure.options(), client.WithTimeout(devReadyWithin))...)
	if err != nil {
		return err
	}
	defer admin.Close()
	_, err = admin.EnableAuth(ctx)
	return err
}

// causeOf is why ctx ended, if it did, else err.
func causeOf(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// newestStatus returns the status with the highest epoch, since a node that was removed knows only the past.
func newestStatus(ctx context.Context, admins []*client.Admin) (newest *client.Status, _ error) {
	for _, admin := range admins {
		status, err := admin.Status(ctx)
		if err != nil {
			return nil, err
		}
		if newest == nil || status.Epoch > newest.Epoch {
			newest = status
		}
	}
	return newest, nil
}

// ready reports whether dev's own nodes are up and every shard has a leader. The cluster may have been changed since
// dev created it: dev does not wait for nodes that were removed, nor for leaders while a node that was added is down.
// The notes say so.
func ready(s *client.Status, own []dev.Node) (notes []string, ok bool) {
	complete := true
	for _, n := range s.Nodes {
		switch isOwn := slices.ContainsFunc(own, func(o dev.Node) bool { return o.ID == n.ID }); {
		case n.State == "up":
		case n.State == "removed":
			complete = false
		case isOwn:
			return nil, false
		default:
			complete = false
			notes = append(notes, fmt.Sprintf("%s at %s is %s: it was added to this cluster, and dev does not start it",
				n.ID, n.Address, n.State))
		}
	}
	for _, o := range own {
		if !slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.ID == o.ID && n.State == "up" }) {
			notes = append(notes, o.ID+" was removed from the cluster: it runs, but serves nothing")
		}
	}
	leaderless := slices.ContainsFunc(s.Shards, func(sh client.ShardStatus) bool { return sh.Leader == "" })
	return notes, !complete || len(s.Shards) > 0 && !leaderless
}

// printDev tells where the cluster is and what to do with it.
func (a *app) printDev(f devFlags, dir string, temporary bool, nodes []dev.Node, children *dev.Children,
	secure security) error {
	endpoints := dev.Endpoints(nodes)
	if a.jsonLog != nil {
		a.say("A cluster of %s is ready.", counted(len(nodes), "node"))
	}
	if f.json {
		return a.printJSON(struct {
			Endpoints []string       `json:"endpoints"`
			DataDir   string         `json:"data_dir"`
			Nodes     []dev.NodeLine `json:"nodes"`
			CertsDir  string         `json:"certs_dir,omitempty"`
		}{endpoints, dir, children.Lines(), secure.certsDir})
	}
	scheme := "http"
	if secure.certsDir != "" {
		scheme = "https"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "A cluster of %s is ready.\n\n", counted(len(nodes), "node"))
	for _, l := range children.Lines() {
		fmt.Fprintf(&b, "  %-4s %s   %s://%s/metrics   pid %d\n", l.ID, l.Address, scheme, l.HTTP, l.PID)
	}
	var plain, cluster []string
	for _, n := range nodes {
		plain, cluster = append(plain, n.Redis), append(cluster, n.RedisCluster)
	}
	fmt.Fprintf(&b, "\nRedis:         %s\nRedis Cluster: %s\n", strings.Join(plain, " "), strings.Join(cluster, " "))
	kept := "kept there for the next start"
	if temporary {
		kept = "removed on exit; --data-dir keeps it"
	}
	fmt.Fprintf(&b, "\nConsole: %s://%s/\n", scheme, children.Lines()[0].HTTP)
	if secure.certsDir != "" {
		fmt.Fprintf(&b, "         (a browser needs to trust ca.crt, and a user with a password: see docs/users.md)\n"+
			"Certificates: %s\n", secure.certsDir)
	}
	fmt.Fprintf(&b, "Data: %s (%s)\n\nTry, in another terminal:\n\n", dir, kept)
	if f.basePort != 7400 || len(endpoints) > 1 { // the default endpoint is only the first node, which may die
		fmt.Fprintf(&b, "  export OSTRAKA_ENDPOINTS=%s\n", strings.Join(endpoints, ","))
	}
	if secure.certsDir != "" {
		fmt.Fprintf(&b, "  export %s=%s\n", variable(flagCertsDir), quoteWord(secure.certsDir))
	}
	fmt.Fprintf(&b, `  %[1]s set greeting hello
  %[1]s get greeting
  %[3]s get greeting
  %[1]s cluster status
  %[1]s bench --duration 5s
  kill -9 %[2]d   # kill a node; the others keep running

Ctrl-C stops the cluster.
`, os.Args[0], // as it was called here: after make run it is not in the PATH
		children.Lines()[len(nodes)-1].PID, redisCLI(nodes[0], secure))
	_, err := fmt.Fprint(a.out, b.String())
	return err
}

// redisCLI returns the command with which redis-cli reaches a node.
func redisCLI(n dev.Node, secure security) string {
	_, port, _ := strings.Cut(n.Redis, ":")
	if secure.certsDir == "" {
		return "redis-cli -p " + port
	}
	files := secure.files()
	return fmt.Sprintf("redis-cli -p %s --tls --cacert %s --cert %s --key %s", port, quoteWord(files.CA),
		quoteWord(files.Cert), quoteWord(files.Key))
}

// watchDev reports nodes that end, until ctx does or no node is left.
func (a *app) watchDev(ctx context.Context, children *dev.Children) error {
	for children.Running() > 0 {
		select {
		case <-ctx.Done():
			return nil
		case e := <-children.Ended():
			a.say("%s exited (%s); the other nodes keep running. To restart it:\n  %s",
				e.Node.ID, e.State, strings.Join(children.Command(e.Node), " "))
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return errors.New("all nodes have exited")
}

// stopDev ends all nodes. A second signal cuts their grace short.
func (a *app) stopDev(children *dev.Children) error {
	a.say("stopping %s; press Ctrl-C again to kill them", counted(children.Running(), "node"))
	a.abort.instead(children.Kill)
	killed := children.Stop(devGrace)
	if len(killed) > 0 {
		return fmt.Errorf("killed %s, which did not stop in %s", strings.Join(killed, ", "), devGrace)
	}
	return nil
}
