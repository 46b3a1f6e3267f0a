package guard

import (
	"bytes"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const adoptsOrphans = true

// adoptOrphans makes this process, in place of init, the parent of descendants whose parent exits.
func adoptOrphans() (restore func(), err error) {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("becoming a subreaper: %w", err)
	}
	return func() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0) }, nil
}

// executable is this very program, even if its file has been replaced by an upgrade.
func executable() (string, error) { return "/proc/self/exe", nil }

// setProcessName replaces the "exe" that top would show.
func setProcessName() { _ = os.WriteFile("/proc/self/comm", []byte(processName), 0) }

func dieWithParent(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }

// withStopsBlocked runs start, whose child then has the terminal's stop signals blocked. Go starts a child with vfork.
// If Ctrl-Z stopped the child before its exec, the waiting thread could not stop, and the user's shell would wait for
// the job forever.
func withStopsBlocked(start func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var stops, before unix.Sigset_t
	stops.Val[0] = 1<<(unix.SIGTSTP-1) | 1<<(unix.SIGTTIN-1) | 1<<(unix.SIGTTOU-1)
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &stops, &before); err != nil {
		return err
	}
	defer unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
	return start()
}

// resistStop has the kernel send this process SIGCONT at intervals, so that not even SIGSTOP keeps it from enforcing a
// deadline. It does nothing if no timer can be created. See timer_create(2).
func resistStop(interval time.Duration) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGCONT) // the kernel suspends a timer whose signal is ignored
	event := struct {
		_      uintptr
		signal int32
		_      [64]byte // the rest of struct sigevent; zero means SIGEV_SIGNAL
	}{signal: int32(syscall.SIGCONT)}
	var id int32
	_, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_MONOTONIC,
		uintptr(unsafe.Pointer(&event)), uintptr(unsafe.Pointer(&id)))
	if errno == 0 {
		every := unix.NsecToTimespec(int64(interval))
		spec := unix.ItimerSpec{Interval: every, Value: every}
		_, _, _ = unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(id), 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	}
}

// descendants lists this process's descendants, parents first, without the subtrees of those in except.
func descendants(except []process) []process {
	self := os.Getpid()
	if name, _ := os.Readlink("/proc/self"); name != strconv.Itoa(self) {
		return nil // /proc belongs to another PID namespace
	}
	entries, _ := os.ReadDir("/proc")
	children := make(map[int][]process)
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil || slices.ContainsFunc(except, func(p process) bool { return p.pid == pid }) {
			continue
		}
		// The format is "pid (name) state parent group ...", and the name may contain anything. See proc_pid_stat(5).
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat")
		var state string
		var parent, group int
		if _, err := fmt.Sscan(string(stat[bytes.LastIndexByte(stat, ')')+1:]), &state, &parent, &group); err == nil {
			children[parent] = append(children[parent], process{pid, group})
		}
	}
	found := children[self]
	delete(children, self)
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
		delete(children, found[i].pid) // the listing is not atomic: a reused PID could form a cycle
	}
	return found
}
