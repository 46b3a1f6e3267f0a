package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// network gives every node a network namespace, joined by a bridge at which the clients are. Each node's firewall drops
// what faults ask for on arrival, so that a cut can be one-way, and connections that were open stay open and silent.
//
//	   clients 10.77.0.254, the pinned readers among them 10.77.0.253
//	┌──────────────┴─ bridge ─┬──────────────┐
//	n1 10.77.0.1         n2 10.77.0.2    n3 10.77.0.3        one namespace each
//
// All of it lives in namespaces that are this process's own (see enterNamespace): nothing of the machine's own network
// is touched, several runs can go side by side, and what a killed one leaves goes with it. One goroutine's.
type network struct {
	nodes []string
	// drops holds, for each node, the firewall's rules by the fault that made them.
	drops map[string]map[string][]string
	// detour is nil until openDetour.
	detour *detour
}

const (
	bridgeName = "torture"
	clientHost = "10.77.0.254"
	// pinnedHost is that of readers that nobody cuts off: they ask a leader that is alone whether it still answers.
	pinnedHost   = "10.77.0.253"
	namespaceEnv = "OSTRAKA_TORTURE_NAMESPACE"
	// namespaceDir is where ip keeps namespaces by name.
	namespaceDir = "/run/netns/"
)

func nodeHost(i int) string { return fmt.Sprintf("10.77.0.%d", i+1) }

// needsOfNetwork says what keeps this machine from having namespaces; empty: nothing.
func needsOfNetwork() string {
	if os.Geteuid() != 0 {
		return "root"
	}
	for _, tool := range []string{"ip", "nft", "tc", "nsenter"} {
		if _, err := exec.LookPath(tool); err != nil {
			return tool + " (packages iproute2, nftables, util-linux)"
		}
	}
	return ""
}

// enterNamespace runs this program again in network and mount namespaces of its own and returns its exit status; in
// that second run it returns at once. They go with their last process, and with them the nodes' namespaces and disks.
func enterNamespace(args ...string) (status int, inside bool, err error) {
	if os.Getenv(namespaceEnv) != "" {
		return 0, true, errors.Join(os.MkdirAll(namespaceDir, 0o755), run("mount", "-t", "tmpfs", "tmpfs", namespaceDir),
			run("ip", "link", "set", "lo", "up"))
	}
	self, err := os.Executable()
	if err != nil {
		return 0, false, err
	}
	again := exec.Command(self, args...)
	again.Env = append(os.Environ(), namespaceEnv+"=1")
	again.Stdin, again.Stdout, again.Stderr = os.Stdin, os.Stdout, os.Stderr
	again.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL,
		Unshareflags: syscall.CLONE_NEWNS} // with which no mount reaches the machine's own
	err = runToItsEnd(again)
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		return exit.ExitCode(), false, nil
	}
	return 0, false, err
}

// endings are the signals that end a run early.
var endings = []os.Signal{os.Interrupt, syscall.SIGTERM}

// runToItsEnd runs a command, and leaves it to that what a signal ends. Dying here would kill it, with disks frozen and
// nothing checked.
func runToItsEnd(cmd *exec.Cmd) error {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, endings...)
	defer signal.Stop(signals)
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case s := <-signals:
			cmd.Process.Signal(s) // it may have heard of it from the terminal, or have ended
		case err := <-ended:
			return err
		}
	}
}

func newNetwork(nodes []string) (*network, error) {
	n := &network{nodes: nodes, drops: make(map[string]map[string][]string)}
	steps := [][]string{
		{"ip", "link", "add", bridgeName, "type", "bridge"},
		{"ip", "address", "add", clientHost + "/24", "dev", bridgeName},
		{"ip", "address", "add", pinnedHost + "/24", "dev", bridgeName},
		{"ip", "link", "set", bridgeName, "up"},
	}
	for i, node := range nodes {
		steps = append(steps,
			[]string{"ip", "netns", "add", node},
			[]string{"ip", "link", "add", "to-" + node, "type", "veth", "peer", "name", "eth0", "netns", node},
			[]string{"ip", "link", "set", "to-" + node, "master", bridgeName, "up"},
			[]string{"ip", "-n", node, "link", "set", "lo", "up"},
			[]string{"ip", "-n", node, "address", "add", nodeHost(i) + "/24", "dev", "eth0"},
			[]string{"ip", "-n", node, "link", "set", "eth0", "up"})
		n.drops[node] = make(map[string][]string)
	}
	for _, step := range steps {
		if err := run(step...); err != nil {
			return nil, errors.Join(err, n.close())
		}
	}
	return n, nil
}

// openDetour makes delay possible.
func (n *network) openDetour() (err error) {
	hosts := map[string]string{clientHost: ""}
	for i, node := range n.nodes {
		hosts[nodeHost(i)] = node
	}
	n.detour, err = newDetour(hosts)
	return err
}

// dialPinned connects a reader that nobody cuts off.
func dialPinned(ctx context.Context, address string) (net.Conn, error) {
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(pinnedHost)}}
	return from.DialContext(ctx, "tcp", address)
}

// wrap is the command that puts a node's process into its namespace.
func (n *network) wrap(node string) []string {
	return []string{"nsenter", "--net=" + namespaceDir + node}
}

func (n *network) close() error {
	var failed error
	if n.detour != nil {
		failed = n.detour.close()
	}
	for _, node := range n.nodes { // the kernel takes a namespace's end of a link down later, and until then its name is taken
		failed = errors.Join(failed, run("ip", "link", "delete", "to-"+node), run("ip", "netns", "delete", node))
	}
	return errors.Join(failed, run("ip", "link", "delete", bridgeName)) // the self-test's next run has one of its own
}

func (n *network) host(node string) string {
	for i, name := range n.nodes {
		if name == node {
			return nodeHost(i)
		}
	}
	return clientHost
}

// cut drops what a node, or the clients ("clients"), send to another node, until heal.
func (n *network) cut(from, to string) error {
	return n.add(to, "cut", fmt.Sprintf("ip saddr %s drop", n.host(from)))
}

// cutBoth cuts both ways between two nodes, or a node and the clients. Clients have no firewall of their own: they are
// cut off at the node's, on the way out too.
func (n *network) cutBoth(a, b string) error {
	if b == "clients" {
		return errors.Join(n.cut(b, a), n.add(a, "cut", fmt.Sprintf("ip daddr %s drop", n.host(b))))
	}
	return errors.Join(n.cut(a, b), n.cut(b, a))
}

// refuse resets all connections between two nodes; one of them answers what the other sends, which is enough for both
// ways.
func (n *network) refuse(from, to string) error {
	return n.add(to, "cut", fmt.Sprintf("ip saddr %s meta l4proto tcp reject with tcp reset", n.host(from)))
}

// lose drops a percentage of all packets that reach a node.
func (n *network) lose(node string, percent int) error {
	return n.add(node, "loss", fmt.Sprintf("numgen random mod 100 < %d drop", percent))
}

// slow bounds what a node sends, in kbit/s.
func (n *network) slow(node string, kbit int) error {
	return run("tc", "-n", node, "qdisc", "replace", "dev", "eth0", "root", "tbf",
		"rate", fmt.Sprintf("%dkbit", kbit), "burst", "16kb", "latency", "300ms")
}

// delay hands on what a node sends that much later, and packets by up to spread later still, in any order.
func (n *network) delay(node string, delay, spread time.Duration) error {
	from := n.detour.ends[netip.MustParseAddr(n.host(node))]
	from.delay.Store(int64(delay))
	from.spread.Store(int64(spread))
	var failed error
	for _, other := range append([]string{"clients"}, n.nodes...) {
		if other != node {
			failed = errors.Join(failed, run("ip", "-n", node, "route", "replace", n.host(other)+"/32", "dev", tunName, "src", n.host(node)))
		}
	}
	return failed
}

func (n *network) add(node, fault, rule string) error {
	n.drops[node][fault] = append(n.drops[node][fault], rule)
	return n.apply(node)
}

// heal removes all faults.
func (n *network) heal() error {
	var failed error
	for _, node := range n.nodes {
		clear(n.drops[node])
		failed = errors.Join(failed, n.apply(node))
		if n.detour != nil {
			failed = errors.Join(failed, run("ip", "-n", node, "route", "flush", "dev", tunName))
		}
		if out, err := exec.Command("tc", "-n", node, "qdisc", "show", "dev", "eth0").Output(); err == nil && strings.Contains(string(out), "tbf") {
			failed = errors.Join(failed, run("tc", "-n", node, "qdisc", "delete", "dev", "eth0", "root"))
		}
	}
	return failed
}

// apply loads a node's rules in place of those before.
func (n *network) apply(node string) error {
	var b strings.Builder
	b.WriteString("table inet faults {}\nflush table inet faults\ndelete table inet faults\ntable inet faults {\n")
	for _, hook := range []string{"input", "output"} {
		fmt.Fprintf(&b, "chain %s {\ntype filter hook %s priority 0\n", hook, hook)
		for _, rules := range n.drops[node] {
			for _, rule := range rules {
				if strings.Contains(rule, "daddr") == (hook == "output") {
					fmt.Fprintln(&b, rule)
				}
			}
		}
		b.WriteString("}\n")
	}
	b.WriteString("}\n")
	nft := exec.Command("nsenter", "--net="+namespaceDir+node, "nft", "-f", "-")
	nft.Stdin = strings.NewReader(b.String())
	if out, err := nft.CombinedOutput(); err != nil {
		return fmt.Errorf("nft for %s: %w: %s\n%s", node, err, out, b.String())
	}
	return nil
}

func run(line ...string) error {
	if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(line, " "), err, out)
	}
	return nil
}
