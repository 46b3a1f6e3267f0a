package client

import ostrakapb "github.com/ostraka-db/ostraka/proto"

// NodeResources is what a node reports of its machine. A figure that it cannot tell is 0.
type NodeResources struct {
	// ClockOffsetMs is how far the node's clock is ahead of the answering node's, give or take ClockErrorMs.
	ClockOffsetMs int64 `json:"clock_offset_ms"`
	ClockErrorMs  int64 `json:"clock_error_ms"`
	// SyncMicros is the median duration of the latest syncs of the write-ahead log.
	SyncMicros    int64  `json:"sync_us"`
	DiskFreeBytes uint64 `json:"disk_free_bytes"`
	// DiskFull means that there is no space for another log segment, DiskStalled that the disk does not respond.
	DiskFull    bool `json:"disk_full,omitempty"`
	DiskStalled bool `json:"disk_stalled,omitempty"`
	// MachineMemoryBytes is the memory of the machine, or the limit of the node's cgroup if that is less.
	MachineMemoryBytes uint64 `json:"machine_memory_bytes"`
	// OpenFilesLimit is the process's limit, and OpenFilesWanted the lowest that suits the node's replicas.
	OpenFilesLimit  int `json:"open_files_limit"`
	OpenFilesWanted int `json:"open_files_wanted"`
	// Connections counts those of clients. At ConnectionsMax new ones are refused.
	Connections    int `json:"connections"`
	ConnectionsMax int `json:"connections_max"`
}

func resourcesFromProto(p *ostrakapb.NodeResources) NodeResources {
	return NodeResources{
		ClockOffsetMs:      p.GetClockOffsetMs(),
		ClockErrorMs:       p.GetClockErrorMs(),
		SyncMicros:         p.GetSyncUs(),
		DiskFreeBytes:      p.GetDiskFreeBytes(),
		DiskFull:           p.GetDiskFull(),
		DiskStalled:        p.GetDiskStalled(),
		MachineMemoryBytes: p.GetMachineMemoryBytes(),
		OpenFilesLimit:     int(p.GetOpenFilesLimit()),
		OpenFilesWanted:    int(p.GetOpenFilesWanted()),
		Connections:        int(p.GetConnections()),
		ConnectionsMax:     int(p.GetConnectionsMax()),
	}
}
