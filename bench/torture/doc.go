// Command torture runs a cluster of real processes under load, injects faults, and checks what the clients saw.
// docs/testing.md lists the faults and what they need of the machine.
//
//	make torture MINUTES=10
//	make torture SEED=7 TORTURE='-only kill-leader,isolate'
//
// A seed gives a script of rounds (script.go), each with up to two faults from the table in faults.go. round.go runs
// them, and node.go supervises the processes meanwhile. The script is saved as script.json and can be replayed, but it
// does not give the same run twice: processes, disks and networks are real.
//
// # Checks
//
//	always             those of package workload; no node exits unless a fault explains it
//	after each round   48 keys over all shards accept writes again within 10 s
//	after every third  every job ends, and every slot has one owner; also after a change of members (changes.go).
//	                   With the load paused: replicas are identical, acknowledged writes are present and were
//	                   delivered to watches, goroutines and memory are back to their baseline (checks.go)
//	at the end         the same for everything that was written
//
// selftest.go checks that they catch builds with known bugs.
//
// # Isolation
//
// Each node has a network namespace (network.go), a disk (cluster.Disk) and a memory cgroup (memory.go). With cgroup v2
// keep -dir on a disk, because files in memory count toward the nodes' limit. Runs can share a machine if each has its
// own -dir; -rate keeps them from competing for the CPU:
//
//	make torture-moving RUNS=3 MINUTES=40
package main
