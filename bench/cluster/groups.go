package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Groups are control groups of the kernel, by the names of the nodes: each bounds what that node's process may take. Linux only, mostly for root.
type Groups map[string]string

// groupsRoot is where the kernel has them; version 1 has a tree below it for each resource.
const groupsRoot = "/sys/fs/cgroup"

// Settings are what is written into files of a group.
type Settings map[string]string

// groupPrefix is that of all groups made here; what follows is the process that made them, and the node.
const groupPrefix = "ostraka-bench-"

// NewGroups makes groups that bound a resource, "cpu" or "memory". The two versions of the kernel's interface have files of different names. Groups that a
// killed run has left are removed.
func NewGroups(resource string, v2, v1 Settings, nodes ...string) (Groups, error) {
	root, settings := groupsRoot, v2
	if info, err := os.Stat(filepath.Join(root, resource)); err == nil && info.IsDir() {
		root, settings = filepath.Join(root, resource), v1
	}
	removeLeftGroups(root)
	g := make(Groups)
	for _, node := range nodes {
		dir := filepath.Join(root, fmt.Sprintf("%s%d-%s", groupPrefix, os.Getpid(), node))
		if err := os.Mkdir(dir, 0o755); err != nil {
			return nil, errors.Join(err, g.Remove())
		}
		g[node] = dir
		for name, value := range settings {
			if err := set(filepath.Join(dir, name), value); err != nil {
				return nil, errors.Join(err, g.Remove())
			}
		}
	}
	return g, nil
}

// BoundMemory makes groups in which the kernel ends a process that takes more memory. Files that it writes count where they are kept in memory, as in /dev/shm.
func BoundMemory(bytes int64, nodes ...string) (Groups, error) {
	most := fmt.Sprint(bytes)
	return NewGroups("memory", Settings{"memory.max": most, "memory.swap.max": "0"},
		Settings{"memory.limit_in_bytes": most, "memory.swappiness": "0"}, nodes...)
}

const (
	// quotaPeriod is how often a process gets its CPU time. Once it has used that, it stands still until the next
	// period, so this must be short beside the latencies that are measured.
	quotaPeriod = 10 * time.Millisecond
	// CoresMin is the smallest quota: the kernel gives no less than 1 ms in a period.
	CoresMin = 0.1
)

// BoundCPU makes groups that bound the CPU time of each node. cores may be a fraction, down to CoresMin.
func BoundCPU(cores float64, nodes ...string) (Groups, error) {
	period := quotaPeriod.Microseconds()
	most := int64(cores * float64(period))
	return NewGroups("cpu", Settings{"cpu.max": fmt.Sprintf("%d %d", most, period)},
		Settings{"cpu.cfs_period_us": fmt.Sprint(period), "cpu.cfs_quota_us": fmt.Sprint(most)}, nodes...)
}

// set writes a file that the kernel has made. Where there is no such resource it has not.
func set(path, value string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

func removeLeftGroups(root string) {
	left, _ := filepath.Glob(filepath.Join(root, groupPrefix+"*"))
	for _, dir := range left {
		var pid int
		if _, err := fmt.Sscanf(filepath.Base(dir), groupPrefix+"%d-", &pid); err == nil && errors.Is(unix.Kill(pid, 0), unix.ESRCH) {
			os.Remove(dir) // fails while a process is in it
		}
	}
}

// Wrap returns a command that becomes another one within the node's group; nil: there are no groups.
func (g Groups) Wrap(node string) []string {
	if g == nil {
		return nil
	}
	return []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(g[node], "cgroup.procs")}
}

// Add moves a running process into the node's group.
func (g Groups) Add(node string, pid int) error {
	return set(filepath.Join(g[node], "cgroup.procs"), fmt.Sprint(pid))
}

// KilledForMemory counts the processes of a node that the kernel has ended because they took more than their group may.
func (g Groups) KilledForMemory(node string) (n int) {
	for _, name := range []string{"memory.events", "memory.oom_control"} { // of version 2, and of 1
		text, _ := os.ReadFile(filepath.Join(g[node], name))
		for line := range strings.Lines(string(text)) {
			fmt.Sscanf(line, "oom_kill %d", &n)
		}
	}
	return n
}

// Remove is called when none of the nodes is left.
func (g Groups) Remove() error {
	var failed error
	for _, dir := range g {
		failed = errors.Join(failed, os.Remove(dir))
	}
	return failed
}
