package server

import (
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1alpha"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/auth"
)

// rule says who may call an RPC.
type rule struct {
	need auth.Need
	// change means that the call goes into the audit log.
	change bool
	// perOperation marks a stream that outlives its caller's rights, since each operation on it is refused by itself.
	// Ending it would leave the outcome of its writes unknown. Any other stream ends.
	perOperation bool
}

var (
	forAnyone  = rule{need: auth.Anyone}
	forUsers   = rule{need: auth.User}
	forMonitor = rule{need: auth.Monitor}
	forAdmin   = rule{need: auth.Admin, change: true}
	forBackup  = rule{need: auth.Backup}
	forNodes   = rule{need: auth.Node}
	// forKeys lets any user in. Package exec then authorizes each key and range.
	forKeys = rule{need: auth.User}
)

// rules has a row for every RPC. One without a row is refused, whoever calls it.
var rules = map[string]rule{
	grpc_health_v1.Health_Check_FullMethodName: forAnyone,
	grpc_health_v1.Health_List_FullMethodName:  forAnyone,
	grpc_health_v1.Health_Watch_FullMethodName: forAnyone,

	grpc_reflection_v1.ServerReflection_ServerReflectionInfo_FullMethodName:      forUsers,
	grpc_reflection_v1alpha.ServerReflection_ServerReflectionInfo_FullMethodName: forUsers,

	pb.KV_Get_FullMethodName:           forKeys,
	pb.KV_TTL_FullMethodName:           forKeys,
	pb.KV_Set_FullMethodName:           forKeys,
	pb.KV_Delete_FullMethodName:        forKeys,
	pb.KV_CompareAndSet_FullMethodName: forKeys,
	pb.KV_Increment_FullMethodName:     forKeys,
	pb.KV_Append_FullMethodName:        forKeys,
	pb.KV_Expire_FullMethodName:        forKeys,
	pb.KV_Persist_FullMethodName:       forKeys,
	pb.KV_Touch_FullMethodName:         forKeys,
	pb.KV_Batch_FullMethodName:         forKeys,
	pb.KV_Atomic_FullMethodName:        forKeys,
	pb.KV_Pipeline_FullMethodName:      {need: auth.User, perOperation: true},
	pb.KV_Scan_FullMethodName:          forKeys,
	pb.KV_ScanView_FullMethodName:      forKeys,
	pb.KV_Position_FullMethodName:      forKeys,
	pb.KV_Watch_FullMethodName:         forKeys,

	pb.Commands_Run_FullMethodName:   forKeys,
	pb.Commands_Query_FullMethodName: forKeys,
	pb.Replies_Stream_FullMethodName: forKeys,

	pb.Transactions_Txn_FullMethodName: forKeys,

	pb.Admin_Map_FullMethodName:       forUsers,
	pb.Admin_Status_FullMethodName:    forMonitor,
	pb.Admin_Usage_FullMethodName:     forMonitor,
	pb.Admin_Verify_FullMethodName:    {need: auth.Admin},
	pb.Admin_Bootstrap_FullMethodName: forAdmin,
	pb.Admin_Replace_FullMethodName:   forAdmin,
	pb.Admin_Upgrade_FullMethodName:   forAdmin,
	pb.Admin_Configure_FullMethodName: forAdmin,

	pb.Cluster_Jobs_FullMethodName:         forMonitor,
	pb.Cluster_Quorums_FullMethodName:      forMonitor,
	pb.Cluster_DecideClock_FullMethodName:  forAdmin,
	pb.Cluster_Change_FullMethodName:       forAdmin,
	pb.Cluster_CancelJob_FullMethodName:    forAdmin,
	pb.Cluster_SetBalancing_FullMethodName: forAdmin,
	pb.Cluster_SwapRestore_FullMethodName:  forAdmin,
	pb.Cluster_Observe_FullMethodName:      forNodes,

	pb.Auth_WhoAmI_FullMethodName:            forUsers,
	pb.Auth_ChangeOwnPassword_FullMethodName: {need: auth.User, change: true},
	pb.Auth_List_FullMethodName:              {need: auth.Admin},
	pb.Auth_Change_FullMethodName:            forAdmin,
	pb.Auth_Import_FullMethodName:            forAdmin,
	pb.Auth_Export_FullMethodName:            {need: auth.Backup, change: true}, // it hands out password hashes
	pb.Auth_Await_FullMethodName:             forNodes,

	pb.Backup_Scan_FullMethodName: forBackup,

	pb.Raft_Hello_FullMethodName:           forNodes,
	pb.Raft_Adopt_FullMethodName:           forNodes,
	pb.Raft_Announce_FullMethodName:        forNodes,
	pb.Raft_Exchange_FullMethodName:        forNodes,
	pb.Raft_InstallSnapshot_FullMethodName: forNodes,
	pb.Raft_AppendLarge_FullMethodName:     forNodes,

	pb.Members_Rejoin_FullMethodName:       forNodes,
	pb.Members_ClusterState_FullMethodName: forNodes,
	pb.Members_Standing_FullMethodName:     forNodes,
	pb.Members_Membership_FullMethodName:   forNodes,
	pb.Members_Report_FullMethodName:       forNodes,
	pb.Members_SlotSums_FullMethodName:     forNodes,
	pb.Members_Fence_FullMethodName:        forNodes,
	pb.Members_Odd_FullMethodName:          forNodes,

	pb.Moves_Step_FullMethodName:   forNodes,
	pb.Moves_Finish_FullMethodName: forNodes,
	pb.Rounds_Call_FullMethodName:  forNodes,
}
