package e2e

import (
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/ostraka-db/ostraka/bench/cluster"
)

// proxies stand between nodes and all who dial them, so that a test can cut a node off without being root. Bytes on a
// cut connection wait, as in a network that drops packets.
type proxies struct {
	listeners map[string]net.Listener // by node ID
	// running are the goroutines that accept and copy, which the test's cleanup joins.
	running sync.WaitGroup

	mu     sync.Mutex
	healed *sync.Cond
	// cutOff is the node that is cut off, or nil, and cutPorts are the local ports of its sockets.
	cutOff   *cluster.Process
	cutPorts []int
}

// listenProxies opens a port for each node.
func listenProxies(t *testing.T, ids []string) *proxies {
	p := &proxies{listeners: make(map[string]net.Listener)}
	p.healed = sync.NewCond(&p.mu)
	t.Cleanup(func() { // after the nodes have been killed
		p.cut(nil)
		for _, l := range p.listeners {
			l.Close()
		}
		p.running.Wait()
	})
	for _, id := range ids {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		p.listeners[id] = l
	}
	return p
}

func (p *proxies) address(id string) string { return p.listeners[id].Addr().String() }

// serve passes connections on to the nodes.
func (p *proxies) serve(c *cluster.Cluster) {
	for id, l := range p.listeners {
		p.running.Go(func() {
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				p.running.Go(func() { p.relay(conn, c.Node(id)) })
			}
		})
	}
}

func (p *proxies) relay(in net.Conn, to *cluster.Process) {
	defer in.Close()
	p.waitWhile(func() bool { return p.cutOff != nil }) // it may come from the node that is cut off
	out, err := net.Dial("tcp", to.Address)
	if err != nil {
		return
	}
	defer out.Close()
	port := in.RemoteAddr().(*net.TCPAddr).Port
	gate := func() { p.waitWhile(func() bool { return p.cutOff == to || slices.Contains(p.cutPorts, port) }) }
	p.running.Go(func() {
		io.Copy(gatedWriter{gate, out}, in)
		out.Close()
	})
	io.Copy(gatedWriter{gate, in}, out)
}

// waitWhile calls blocked with the lock held.
func (p *proxies) waitWhile(blocked func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for blocked() {
		p.healed.Wait()
	}
}

// gatedWriter calls gate before each write.
type gatedWriter struct {
	gate func()
	to   io.Writer
}

func (w gatedWriter) Write(b []byte) (int, error) {
	w.gate()
	return w.to.Write(b)
}

// cut stops all traffic to and from a node, and all new connections. nil ends that.
func (p *proxies) cut(node *cluster.Process) {
	var ports []int
	if node != nil {
		ports = localPorts(node.Pid())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cutOff, p.cutPorts = node, ports
	p.healed.Broadcast()
}

// localPorts returns those of a process's TCP sockets. Without /proc it finds none, and a cut spares the connections that
// the node has opened.
func localPorts(pid int) (ports []int) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	process, err := fs.Proc(pid)
	if err != nil {
		return nil
	}
	open, _ := process.FileDescriptorTargets()
	//lint:ignore SA1019 It is slow with many sockets. This runs once per cut, which is not worth a netlink library.
	sockets, _ := fs.NetTCP()
	for _, s := range sockets {
		if slices.Contains(open, fmt.Sprintf("socket:[%d]", s.Inode)) {
			ports = append(ports, int(s.LocalPort))
		}
	}
	return ports
}
