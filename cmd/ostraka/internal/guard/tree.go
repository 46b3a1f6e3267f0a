package guard

import (
	"errors"
	"slices"
	"syscall"
	"time"
)

type process struct{ pid, group int }

// tree is a command with all processes that it has started. The zero value has none.
type tree struct {
	command int
	// leadsGroup is set if the command was started in a process group of its own.
	leadsGroup bool
}

// signal sends s once to each of the listed processes. Without a list, which not every system can make, it reaches the
// command's group or the command.
func (t tree) signal(s syscall.Signal, processes []process) {
	inGroup := func(p process) bool { return p.group == t.command }
	switch {
	case t.leadsGroup && (len(processes) == 0 || slices.ContainsFunc(processes, inGroup)):
		_ = syscall.Kill(-t.command, s) // also reaches those forked since the list was made
		signalOutside(t.command, s, processes)
	case len(processes) > 0:
		signalOutside(noGroup, s, processes)
	case t.command != 0:
		_ = syscall.Kill(t.command, s)
	}
}

const noGroup = -1

// signalOutside sends s to the processes that are not in a group.
func signalOutside(group int, s syscall.Signal, processes []process) {
	for _, p := range processes {
		if p.group != group {
			_ = syscall.Kill(p.pid, s) // it may have exited
		}
	}
}

// reap sends the command's exit status, and closes the channel when no process of the tree is left.
func (t tree) reap(exits chan<- syscall.WaitStatus) {
	defer close(exits)
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if errors.Is(err, syscall.ECHILD) {
			break
		}
		if pid == t.command {
			exits <- status
		}
	}
	for !adoptsOrphans && t.leadsGroup && syscall.Kill(-t.command, 0) == nil {
		time.Sleep(20 * time.Millisecond) // they are init's children now, so there is nothing to wait on
	}
}
