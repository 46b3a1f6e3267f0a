package control

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/identity"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// A node that lost its data directory starts blank, under its old ID, and the cluster readmits it:
//
//	blank ◄──hello── peers that miss it; or it greets them itself, through --peers
//	  │
//	  │       the meta leader commits a new generation of the node, with new IDs for all its replicas
//	  ▼                                     │
//	member ◄────────────rejoin──────────────┘
//	  │
//	  └─ its replicas start empty; each group's leader removes the old one, adds the new one and promotes it
//
// A node that was just added is blank too, and is admitted in the same way.
//
// The generation is the upper half of the incarnation (shard.Life). If the old data directory turns up again, peers
// refuse its process, and its replicas are in no group.

// blankNodes tracks members of the cluster that were found without their data.
type blankNodes struct {
	mu sync.Mutex
	at map[shard.NodeID]string
	// silent are nodes that do not answer at their known address, while a blank node with their ID does elsewhere.
	silent map[shard.NodeID]silence
	// retries are nodes whose readmission failed.
	retries map[shard.NodeID]retry
}

// retry is when a readmission may be tried again, and the backoff that led there.
type retry struct {
	until time.Time
	pause time.Duration
}

// The backoff between readmissions doubles up to backoffMax, which is less than the minute for which a silence is
// remembered.
const (
	backoffMin = 2 * time.Second
	backoffMax = 30 * time.Second
)

// backOff delays the next attempt to readmit a node.
func (b *blankNodes) backOff(id shard.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.retries == nil {
		b.retries = make(map[shard.NodeID]retry)
	}
	pause := backoffMin
	if last := b.retries[id]; time.Since(last.until) < backoffMax {
		pause = min(2*last.pause, backoffMax)
	}
	b.retries[id] = retry{time.Now().Add(pause), pause}
}

func (b *blankNodes) backsOff(id shard.NodeID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.retries[id].until)
}

// silence is when a node first and last failed to answer.
type silence struct{ since, last time.Time }

// silentFor records that a node does not answer, and returns for how long it has not. A gap of a minute resets that.
func (b *blankNodes) silentFor(id shard.NodeID) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	s, known := b.silent[id]
	if !known || now.Sub(s.last) > time.Minute {
		s.since = now
	}
	s.last = now
	if b.silent == nil {
		b.silent = make(map[shard.NodeID]silence)
	}
	b.silent[id] = s
	return now.Sub(s.since)
}

func (b *blankNodes) answers(id shard.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.silent, id)
}

// meetBlank notes that a node without data answers at an address, if it has the id of a node of this cluster.
func (n *Node) meetBlank(id shard.NodeID, address string) {
	part := n.membership.Load()
	if part == nil || id == n.NodeID() || identity.CheckReachable("address", address) != nil {
		return
	}
	state := part.state()
	if state == nil {
		return
	}
	if _, member := state.Map.Node(id); !member {
		return // so that there are never more than the cluster has nodes
	}
	n.blanks.mu.Lock()
	defer n.blanks.mu.Unlock()
	if n.blanks.at == nil {
		n.blanks.at = make(map[shard.NodeID]string)
	}
	n.blanks.at[id] = address
}

// take returns the nodes that were found since the last call.
func (b *blankNodes) take() map[shard.NodeID]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	met := b.at
	b.at = nil
	return met
}

// readmitAll admits every member that was found blank, if this one leads the meta group.
func (n *Node) readmitAll(part *membership) {
	met := n.blanks.take()
	meta := part.host.Meta()
	if len(met) == 0 || meta == nil || !meta.IsLeader() || n.draining.Load() {
		return
	}
	for id, address := range met {
		if n.blanks.backsOff(id) {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, 5*time.Second)
		if err := n.readmit(ctx, part, meta, id, address); err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Warn("cannot admit a blank node yet", "peer", id, "address", address, "error",
				err)
		}
		cancel()
	}
}

var (
	// errStillHere means that a blank node has the ID of a running member.
	errStillHere = errors.New("a node with that ID is running, with its data")
	// errMayReturn means that it has the ID of a member that has been unreachable only briefly.
	errMayReturn = errors.New("the node with that ID may only be restarting")
)

// awayElections times the election timeout is how long a node must be unreachable before a blank one at another address
// may take its place. Otherwise a node started with a wrong ID would displace its namesake at the next restart.
const awayElections = 20

func (n *Node) readmit(ctx context.Context, part *membership, meta *raftfsm.Meta, id shard.NodeID,
	address string) error {
	if id == n.NodeID() || n.transport.Stats()[id].Connected {
		n.blanks.answers(id)
		if known, _ := n.book.address(id); known == address { // it was seen blank before it was readmitted
			return nil
		}
		return errStillHere
	}
	// A connection may be down for a moment. A node that answers at its address with its data is not lost.
	if known, ok := n.book.address(id); ok && known != address {
		asked, cancel := context.WithTimeout(ctx, time.Second)
		answer, err := n.hello(asked, known, "")
		cancel()
		if self := answer.GetSelf(); err == nil && self.GetNodeId() == string(id) &&
			self.GetClusterId() == n.ClusterID() {
			n.blanks.answers(id)
			return errStillHere
		}
		if answer.GetSelf().GetNodeId() == string(id) && answer.GetSelf().GetAddress() == address {
			address = known // another spelling of the same place: keep the one that the cluster was given
		} else if n.blanks.silentFor(id) < awayElections*n.cfg.Host.Timing.Election {
			return errMayReturn
		}
	}
	// A new generation is worth committing only if the node is still there to be told.
	answer, err := n.hello(ctx, address, id)
	switch {
	case err != nil:
		return err
	case answer.GetSelf().GetNodeId() != string(id):
		return fmt.Errorf("%w: %q answers", transport.ErrWrongNode, answer.GetSelf().GetNodeId())
	case answer.GetPhase() != ostrakapb.NodePhase_NODE_PHASE_BLANK:
		return nil
	}
	known, _ := part.state().Map.Node(id)
	if _, ok := part.state().MemberOn(shard.MetaGroup, id); !ok {
		return transport.ErrStranger // or about to become one
	}
	if err := n.checkAllSpare(ctx, part.state(), id); err != nil {
		return err
	}
	// Each generation uses up replica IDs, and a build that can't read the cluster's state would refuse every one.
	if err := n.checkBuild(ctx, n.FormatLevel(), id, address); err != nil {
		n.blanks.backOff(id)
		return err
	}
	state, err := meta.Rejoin(ctx, id, address, known.Incarnation)
	if err != nil {
		return err
	}
	n.book.learnMap(state.Map)
	readmitted, _ := state.Map.Node(id)
	n.cfg.Logger.Info("admitting a blank node, with new replicas", "peer", id, "address", address,
		"generation", shard.Life(readmitted.Incarnation))
	req := &ostrakapb.RejoinRequest{From: n.handshake(id), Plan: identity.PlanOf(state, n.identity.Load().Plan()),
		Incarnation: readmitted.Incarnation}
	err = n.withConn(id, address, func(conn *grpc.ClientConn) error {
		_, err := ostrakapb.NewMembersClient(conn).Rejoin(ctx, req)
		return err
	})
	if err != nil {
		n.blanks.backOff(id)
	}
	return err
}

// checkBuild returns nil if a blank node's build supports the cluster's format level.
func (n *Node) checkBuild(ctx context.Context, needed uint32, id shard.NodeID, address string) error {
	var level uint32
	err := n.withConn(id, address, func(conn *grpc.ClientConn) (err error) {
		level, err = n.supportedLevel(ctx, conn, id)
		return err
	})
	switch {
	case err != nil:
		return fmt.Errorf("%w: %s at %s: %v", ErrNodeUnreachable, id, address, err)
	case level < needed:
		return fmt.Errorf("%w: %s supports format level %d, the cluster is at %d: start it with a newer build",
			ErrTooOld, id, level, needed)
	}
	return nil
}

// checkAllSpare returns nil if every group keeps its quorum without a node's replicas. The node's disk may merely be
// unmounted, and after a readmission its operator is told to wipe it: it must not hold the last copy of a shard.
func (n *Node) checkAllSpare(ctx context.Context, state *raftfsm.ClusterState, id shard.NodeID) error {
	var asking errgroup.Group
	for _, group := range state.GroupsOn(id) {
		held, _ := state.MemberOn(group, id)
		asking.Go(func() error { return n.checkSpare(ctx, state, group, held.Replica) })
	}
	return asking.Wait()
}

// errNotBlank refuses to readmit a node that has data.
var errNotBlank = fmt.Errorf("%w: the node holds data", ErrAlreadyMember)

// rejoin makes this blank node a member in a new generation. ctx is the caller's: if that has given up, it may have
// committed a newer generation since.
func (n *Node) rejoin(ctx context.Context, req *ostrakapb.RejoinRequest) error {
	plan, life := req.GetPlan(), req.GetIncarnation()
	if err := checkPlan(plan, n.NodeID()); err != nil {
		return err
	}
	m, err := ostrakapb.DecodeMap(plan.GetMap())
	if err != nil {
		return err
	}
	self, ok := m.Node(n.NodeID())
	if !ok || self.Incarnation != life || shard.Life(life) == 0 {
		return fmt.Errorf("%w: incarnation %#x is not the one in the plan", ErrBootstrapRequest, life)
	}
	n.adoption.Lock()
	defer n.adoption.Unlock()
	if err := reqerr.Overdue(ctx); err != nil {
		return err
	}
	if n.identity.Load().Phase != identity.Blank {
		return errNotBlank
	}
	err = n.identity.Update(func(id *identity.Record) error {
		if err := id.Adopt(plan); err != nil {
			return err
		}
		id.Phase, id.Incarnation = identity.Member, life+1
		id.Join(n.configured, n.bound)
		for group, held := range id.Holdings(m) {
			id.Hold(group, identity.Replica{ID: held.ID, Joining: true})
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.book.setSelf(n.advertisedAddress(), n.Incarnation())
	n.cfg.Logger.Info("joined the cluster; replicas start empty and catch up", "cluster", plan.GetClusterId(),
		"incarnation", n.Incarnation())
	if err = n.join(n.identity.Load().Plan()); err != nil && !n.closed {
		n.cfg.Fatal(fmt.Errorf("joined the cluster, but cannot start: %w",
			err)) // as at a start: nobody would try again
	}
	return err
}

// outlived implements transport's Outlived.
func (n *Node) outlived(id shard.NodeID, incarnation uint64) bool {
	m := n.Map()
	if m == nil {
		return false
	}
	known, ok := m.Node(id)
	return ok && shard.Life(incarnation) < shard.Life(known.Incarnation)
}

// learnOfSelf notices when a peer knows a later generation of this node.
func (n *Node) learnOfSelf(self *ostrakapb.MapNode) {
	if shard.NodeID(self.GetId()) != n.NodeID() || shard.Life(self.GetIncarnation()) <= shard.Life(n.Incarnation()) {
		return
	}
	if !n.removed.Load() && !n.superseded.Swap(true) {
		n.reportReadiness(false, "")
		n.cfg.Logger.Error("this node was replaced, and its data directory is out of date: "+
			"stop the node, remove the directory, and start it again",
			"own_generation", shard.Life(n.Incarnation()), "cluster_generation", shard.Life(self.GetIncarnation()))
	}
}
