package raftfsm

import (
	"runtime"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// An append brings a follower new entries, and the word that those before are committed. Clients wait for it to sync the new ones and to say so; nobody
// waits for it to apply the old ones. But with one processor that would come first, a microsecond for each operation (docs/decisions/0030).
const (
	// giveWayBytes of entries take long enough to matter: some hundred small operations.
	giveWayBytes = 16 << 10
	// giveWaySteps: the log's writer goes at its third turn, and gRPC's sends the answer at its second; one is spare.
	giveWaySteps = 6
)

// giveWay is called before entries are applied. It waits for nothing: whoever can run does so first.
func (l *life) giveWay(entries []*raft.Log) {
	bytes := 0
	for _, e := range entries {
		bytes += len(e.Data)
	}
	if bytes < giveWayBytes || l.leads.Load() != nil || runtime.GOMAXPROCS(0) > 1 {
		return
	}
	for range giveWaySteps {
		runtime.Gosched()
	}
	unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) // and the leader, if the answer has woken it on this core
}
