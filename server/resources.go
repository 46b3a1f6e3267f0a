package server

import (
	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/machine"
)

// resources describes the node's machine, for its status.
func (n *Node) resources() *ostrakapb.NodeResources {
	budget := n.cfg.budget(n.Map())
	r := &ostrakapb.NodeResources{
		WallTimeMs:         n.cfg.Clock.WallMilli(),
		DiskFreeBytes:      machine.FreeBytes(n.cfg.DataDir),
		MachineMemoryBytes: machine.MemoryBytes(),
		OpenFilesLimit:     uint32(n.cfg.descriptors),
		OpenFilesWanted:    uint32(n.cfg.withFrontEnd(2 * budget.FilesWanted)), // files get half of the limit at most
		ConnectionsMax:     uint32(budget.Clients),
	}
	if n.listener != nil {
		r.Connections = uint32(n.listener.Clients())
	}
	if host := n.Host(); host != nil {
		log := host.LogStats()
		r.SyncUs, r.DiskFull, r.DiskStalled = log.RecentSync.Microseconds(), log.Short, log.Stalled
	}
	return r
}
