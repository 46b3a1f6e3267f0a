package server

import (
	"errors"
	"sync/atomic"

	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/shard"
)

// errRemovedWhileDown ends a node with Config.RejoinIfRemoved, so that its supervisor starts it again.
var errRemovedWhileDown = errors.New("this node was removed from its cluster while it was down: " +
	"start it again, and it will delete its data and rejoin")

// supervision is what a node keeps for systemd or Kubernetes.
type supervision struct {
	// started is closed once the node listens and its replicas run.
	started chan struct{}
	// resuming is set, with Config.RejoinIfRemoved, from the start of a member until it is first ready. A removal that
	// it learns of in that time happened before the start. A node that is removed later is meant to stay out.
	resuming atomic.Bool
	// restart is closed to end Run with errRemovedWhileDown.
	restart chan struct{}
}

// Started is closed once the node listens and its replicas run. It need not be ready: it may wait for other nodes.
func (n *Node) Started() <-chan struct{} { return n.supervision.started }

// Readiness reports what /readyz does: whether the node should get traffic, and what is wrong, if anything.
func (n *Node) Readiness() (ready bool, problem string) {
	state := n.health.state.Load()
	return state.ready, state.problem
}

// resetIfRemoved implements Config.RejoinIfRemoved. The data directory is locked, and not open yet.
func (n *Node) resetIfRemoved() error {
	if !n.cfg.RejoinIfRemoved {
		return nil
	}
	reset, err := identity.ResetIfRemoved(n.cfg.FS, n.cfg.DataDir, shard.NodeID(n.cfg.ID))
	if reset {
		n.cfg.Logger.Warn("this node was removed from its cluster: deleted its data to join again")
	}
	return err
}

func (n *Node) onReadiness(ready bool, problem string) {
	if ready {
		n.supervision.resuming.Store(false)
	}
	n.health.report(ready, problem)
}

func (n *Node) onRemoved() {
	n.kv.DrainRemoved()
	if n.supervision.resuming.Swap(false) {
		close(n.supervision.restart)
	}
}
