// Package balance decides how a cluster changes: where replicas and leaders go, which slots move next, and when a job
// is done.
//
// It is pure. Its functions take the cluster's state and an Observation of the nodes, and return the next state. They
// read no clock and call nobody; package jobs does that on the meta leader. Nodes and Raft groups follow the state.
//
// A job does not hold a list of steps. Start writes its goal into the state (a new node, a leaving node, a replica
// count), and each Step compares the cluster with the goal of all jobs together and takes the steps that are safe now.
// So jobs run side by side, a job that waits for a dead node holds up no other, and a new meta leader needs no
// hand-over. Only the jobs that move slots take turns.
//
//	Start, Cancel ──► state ──► Step ──► state ──► nodes and groups act
//	                             ▲                          │
//	                             └────── Observation ◄──────┘
//
// With no unfinished job and the balancer off, Step only drops retired shards whose time is over.
//
// Start reading at planner.go.
package balance
