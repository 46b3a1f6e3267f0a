// Package server configures, starts and stops a node: one process with one gRPC port that holds many replicas.
//
//	New ─► Run ─► listen ─► start replicas ─► serve ─► transfer leaderships, finish calls ─► Run returns
//
// It owns the listeners, metrics and health checks, and the one table that turns errors into gRPC statuses
// (status.go). The work is done by the packages under internal/, which node.go wires together:
//
//	exec       the path of every request on keys
//	kvgrpc     the gRPC KV service in front of exec
//	watch      change streams
//	admin      the cluster's map, status and usage
//	control    bootstrap, membership and readiness
//	identity   node.json
//	recovery   offline recovery
//	connlimit  connections within the open file limit
//	reqerr     errors that all services share
//
// Replication is raftfsm's job, and keeping keys is store's.
package server
