//go:build linux

package deploy

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// This file stands in for a container engine. A container is a process of the released image, run as the image's user
// in its read-only file system, with volumes, in a network namespace. A thread enters the namespaces and is discarded
// afterwards, so nothing on the host changes.

// The runtime can't discard the main thread, so no other goroutine may run on it.
func init() { runtime.LockOSThread() }

// onOwnThread runs f on a thread that ends with it.
func onOwnThread(f func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		done <- f()
	}()
	return done
}

// image is the released image, unpacked.
type image struct {
	root   string
	Config struct {
		User                  string
		Env, Entrypoint, Cmd  []string
		Volumes, ExposedPorts map[string]struct{}
	}
}

// unpackImage follows the OCI image layout from its index to the layers.
func unpackImage(t *testing.T) *image {
	dir := t.TempDir()
	run(t, "tar", "-xf", released(t, "*_"+platform+".oci.tar"), "-C", dir)
	type descriptor struct{ Digest string }
	blob := func(d descriptor) string { return filepath.Join(dir, "blobs", strings.Replace(d.Digest, ":", "/", 1)) }
	var index struct{ Manifests []descriptor }
	var manifest struct {
		Config descriptor
		Layers []descriptor
	}
	im := &image{root: t.TempDir()}
	check(t, json.Unmarshal(readFile(t, dir, "index.json"), &index))
	check(t, json.Unmarshal(readFile(t, blob(index.Manifests[0])), &manifest))
	check(t, json.Unmarshal(readFile(t, blob(manifest.Config)), im))
	for _, layer := range manifest.Layers {
		run(t, "tar", "--numeric-owner", "-xzpf", blob(layer), "-C", im.root)
	}
	check(t, os.Chmod(im.root, 0o755))
	return im
}

// netns is a network namespace.
type netns struct {
	file *os.File
	ip   string
}

func newNetns(t *testing.T) *netns {
	n := new(netns)
	err := <-onOwnThread(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			n.file, err = os.Open("/proc/thread-self/ns/net")
		}
		return err
	})
	if errors.Is(err, unix.EPERM) {
		t.Skip("needs root, for namespaces")
	}
	check(t, err)
	t.Cleanup(func() { n.file.Close() })
	n.configure(t, "link set lo up")
	return n
}

// enter runs f in the namespace. So do the processes that f starts and the sockets that it opens.
func (n *netns) enter(f func() error) <-chan error {
	return onOwnThread(func() error {
		if err := unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}

// configure runs commands of ip(8).
func (n *netns) configure(t *testing.T, commands ...string) {
	t.Helper()
	needs(t, "ip")
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	check(t, <-n.enter(func() error { _, err := output(cmd); return err }))
}

// engine runs containers on one private network.
type engine struct {
	t     *testing.T
	image *image
	// bridge joins the hosts. Probes come from there.
	bridge *netns
	hosts  int
	// hostsFile is every container's /etc/hosts.
	hostsFile string
}

func newEngine(t *testing.T) *engine {
	e := &engine{t: t, image: unpackImage(t), bridge: newNetns(t), hostsFile: filepath.Join(t.TempDir(), "hosts")}
	e.bridge.configure(t, "link add name br0 type bridge", "address add 10.0.0.254/24 dev br0", "link set br0 up")
	check(t, os.WriteFile(e.hostsFile, []byte("127.0.0.1 localhost\n"), 0o644))
	return e
}

// addHost connects a new namespace under some names. Call it before starting containers, which cache the names.
func (e *engine) addHost(names ...string) *netns {
	e.hosts++
	n := newNetns(e.t)
	n.ip = fmt.Sprint("10.0.0.", e.hosts)
	path := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.file.Fd())
	e.bridge.configure(e.t,
		fmt.Sprintf("link add name v%d type veth peer name eth0 netns %s", e.hosts, path),
		fmt.Sprintf("link set v%d master br0 up", e.hosts))
	n.configure(e.t, "address add "+n.ip+"/24 dev eth0", "link set eth0 up")
	line := fmt.Sprintln(n.ip, strings.Join(names, " "))
	check(e.t, os.WriteFile(e.hostsFile, append(readFile(e.t, e.hostsFile), line...), 0o644))
	return n
}

// probe makes an HTTP request as the kubelet does, which checks no certificate.
func (e *engine) probe(url string) error {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	transport.DialContext = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = <-e.bridge.enter(func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		return conn, err
	}
	response, err := (&http.Client{Transport: transport, Timeout: 10 * time.Second}).Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return nil
}

// imageVolume is a new volume with the owner and mode that the image gives its mount point.
func (e *engine) imageVolume(target string) mount {
	dir := filepath.Join(e.t.TempDir(), "volume")
	run(e.t, "cp", "-a", filepath.Join(e.image.root, target), dir)
	return mount{source: dir, target: target}
}

type mount struct {
	source, target string
	readOnly       bool
}

// container describes one.
type container struct {
	net *netns
	// line is the program and its arguments.
	line, env []string
	// user is UID:GID. Empty: the image's.
	user   string
	mounts []mount
}

// withArgs returns the container with arguments for the image's entry point.
func (e *engine) withArgs(c container, args ...string) container {
	c.line = slices.Concat(e.image.Config.Entrypoint, args)
	return c
}

// cli runs commands in containers like c.
func (e *engine) cli(c container) cli {
	return func(args ...string) (string, error) { return e.run(e.withArgs(c, args...)) }
}

// run returns the output of a container that ends by itself.
func (e *engine) run(c container) (out string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := e.command(ctx, c)
	err = <-c.net.enter(func() (err error) {
		if err = e.mountAll(c.mounts); err == nil {
			out, err = output(cmd)
		}
		return err
	})
	return out, err
}

// start starts a container that runs until it is stopped.
func (e *engine) start(c container) *process {
	return startProcess(e.t, c.net, e.command(context.Background(), c), func() error { return e.mountAll(c.mounts) })
}

func (e *engine) command(ctx context.Context, c container) *exec.Cmd {
	if c.user == "" {
		c.user = e.image.Config.User
	}
	var user syscall.Credential
	if _, err := fmt.Sscanf(c.user, "%d:%d", &user.Uid, &user.Gid); err != nil || user.Uid == 0 {
		e.t.Fatalf("user %q: expected the numbers of a user and a group, and not root", c.user)
	}
	cmd := exec.CommandContext(ctx, c.line[0], c.line[1:]...)
	cmd.Dir, cmd.Env = "/", slices.Concat(e.image.Config.Env, c.env)
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: e.image.root, Credential: &user, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// mountAll gives the calling thread a mount namespace with the container's file system.
func (e *engine) mountAll(mounts []mount) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	mounts = append([]mount{{e.image.root, "/", true}, {"/proc", "/proc", false}, {e.hostsFile, "/etc/hosts", true}},
		mounts...)
	for _, m := range mounts {
		target := filepath.Join(e.image.root, m.target)
		if err := makeMountPoint(m.source, target); err != nil {
			return err
		}
		if err := unix.Mount(m.source, target, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
			return fmt.Errorf("mounting %s: %w", m.target, err)
		}
	}
	for _, m := range mounts {
		if m.readOnly {
			const flags = unix.MS_REMOUNT | unix.MS_BIND | unix.MS_RDONLY
			if err := unix.Mount("", filepath.Join(e.image.root, m.target), "", flags, ""); err != nil {
				return fmt.Errorf("making %s read-only: %w", m.target, err)
			}
		}
	}
	return nil
}

func makeMountPoint(source, target string) error {
	info, err := os.Stat(source)
	switch {
	case err != nil:
		return err
	case info.IsDir():
		return os.MkdirAll(target, 0o755)
	}
	return os.WriteFile(target, nil, 0o644)
}
