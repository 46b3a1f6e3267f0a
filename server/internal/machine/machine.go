// Package machine tells how much memory and disk space the process can use. What it cannot tell is 0.
package machine

import (
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// FreeBytes is the space that an unprivileged process can still take on the file system of dir.
func FreeBytes(dir string) uint64 {
	var st syscall.Statfs_t
	if syscall.Statfs(dir, &st) != nil {
		return 0
	}
	return st.Bavail * uint64(st.Bsize)
}

// MemoryBytes is the machine's memory, or the limit of the process's cgroup if that is less. It is read once, on Linux.
var MemoryBytes = sync.OnceValue(func() uint64 { return memoryBytes(os.DirFS("/")) })

func memoryBytes(root fs.FS) (least uint64) {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, name) // a missing file sets no limit
		return string(text)
	}
	bound := func(number string, unit uint64) {
		n, err := strconv.ParseUint(strings.TrimSpace(number), 10, 64)
		if err == nil && (least == 0 || n*unit < least) {
			least = n * unit
		}
	}
	for line := range strings.Lines(read("proc/meminfo")) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == "MemTotal:" {
			bound(fields[1], 1<<10)
		}
	}
	for line := range strings.Lines(read("proc/self/cgroup")) {
		mount, file := "sys/fs/cgroup", "memory.max"
		group, ok := strings.CutPrefix(line, "0::")
		if !ok { // cgroup v1
			mount, file = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
			_, group, ok = strings.Cut(line, ":memory:")
		}
		// The limit of every ancestor applies too.
		for group = path.Join("/", strings.TrimSpace(group)); ok; group = path.Dir(group) {
			bound(read(path.Join(mount, group, file)), 1)
			ok = group != "/"
		}
	}
	return least
}
