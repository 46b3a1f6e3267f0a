// Package metastate is the state machine of the meta group: the cluster's nodes, map, format level and settings.
//
// A ClusterState is immutable. Each change is a function of the state and one Entry, so it can be tried and tested
// without Raft, of which this package knows nothing. machine.go has the formats, change.go the changes.
package metastate
