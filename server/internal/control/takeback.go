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

// A node whose data directory is gone starts blank, under its old id:
//
//	blank ◄──hello── the others, who can't hear it       It is met at its address, or says hello itself by --peers.
//	  │
//	  │       the meta group's leader: a new life of the node, with fresh ids for all its replicas, is committed
//	  ▼                                     │
//	member ◄────────────rejoin──────────────┘            What it is told is the cluster as it stands from then on.
//	  │
//	  └─ its replicas start empty; each group's leader removes the old one, takes in the fresh one, and gives it a vote
//
// Should the one before it still be somewhere, perhaps cut off, it is of an earlier life: nobody speaks to it any more, and
// its replicas are members of nothing.

// blankNodes are nodes of the cluster that were met without data.
type blankNodes struct {
	mu sync.Mutex
	at map[shard.NodeID]string
	// silent are nodes that did not answer where they are known to be, while a blank one of their id did elsewhere.
	silent map[shard.NodeID]silence
	// resting are nodes that were taken back in vain.
	resting map[shard.NodeID]rest
}

// rest is until when a node is left alone, and how long that is in all.
type rest struct {
	until time.Time
	pause time.Duration
}

// The pause between two attempts to take a node back doubles from restMin to restMax, which is shorter than silence is remembered.
const (
	restMin = 2 * time.Second
	restMax = 30 * time.Second
)

// rest has a node wait for the next attempt.
func (b *blankNodes) rest(id shard.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.resting == nil {
		b.resting = make(map[shard.NodeID]rest)
	}
	pause := restMin
	if last := b.resting[id]; time.Since(last.until) < restMax {
		pause = min(2*last.pause, restMax)
	}
	b.resting[id] = rest{time.Now().Add(pause), pause}
}

func (b *blankNodes) rests(id shard.NodeID) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Now().Before(b.resting[id].until)
}

// silence is when a node was first and last asked in vain.
type silence struct{ since, last time.Time }

// silentFor notes that a node does not answer, and returns for how long it has not. Nobody having asked for a minute, it begins anew.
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

// takeBlanks returns those that were met since the last call.
func (b *blankNodes) take() map[shard.NodeID]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	met := b.at
	b.at = nil
	return met
}

// takeBackAll takes back every node that was met without data, if this one leads the meta group.
func (n *Node) takeBackAll(part *membership) {
	met := n.blanks.take()
	meta := part.host.Meta()
	if len(met) == 0 || meta == nil || !meta.IsLeader() || n.draining.Load() {
		return
	}
	for id, address := range met {
		if n.blanks.rests(id) {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, 5*time.Second)
		if err := n.takeBack(ctx, part, meta, id, address); err != nil && n.ctx.Err() == nil {
			n.cfg.Logger.Warn("a node that lost its data was not taken back yet", "lost", id, "address", address, "error", err)
		}
		cancel()
	}
}

var (
	// errStillHere: a node without data has the id of one that is connected.
	errStillHere = errors.New("the node of that id is here, with its data")
	// errMayReturn: it has the id of one that has been silent for a moment only.
	errMayReturn = errors.New("the node of that id may only be restarting, with its data")
)

// awayElections times the election timeout is how long a node must not have answered before a blank one at another address takes its
// place: else somebody who starts a node with the id of another by mistake would get that one's place at its next restart.
const awayElections = 20

func (n *Node) takeBack(ctx context.Context, part *membership, meta *raftfsm.Meta, id shard.NodeID, address string) error {
	if id == n.NodeID() || n.transport.Stats()[id].Connected {
		n.blanks.answers(id)
		return errStillHere
	}
	// A connection may be down for a moment. Who is where he was, and has his data, is not lost.
	if known, ok := n.book.address(id); ok && known != address {
		asked, cancel := context.WithTimeout(ctx, time.Second)
		answer, err := n.hello(asked, known, "")
		cancel()
		if self := answer.GetSelf(); err == nil && self.GetNodeId() == string(id) && self.GetClusterId() == n.ClusterID() {
			n.blanks.answers(id)
			return errStillHere
		}
		if answer.GetSelf().GetNodeId() == string(id) && answer.GetSelf().GetAddress() == address {
			address = known // another spelling of the same place: keep the one that the cluster was given
		} else if n.blanks.silentFor(id) < awayElections*n.cfg.Host.Timing.Election {
			return errMayReturn
		}
	}
	// Asked once more: what it is to be told is worth a new life only if it is there to hear it.
	answer, err := n.hello(ctx, address, id)
	switch {
	case err != nil:
		return err
	case answer.GetSelf().GetNodeId() != string(id):
		return fmt.Errorf("%w: %q answers", transport.ErrWrongNode, answer.GetSelf().GetNodeId())
	case answer.GetPhase() != ostrakapb.NodePhase_NODE_PHASE_BLANK:
		return nil
	}
	known, ok := part.state().Map.Node(id)
	if !ok {
		return transport.ErrStranger
	}
	if err := n.allSpared(ctx, part.state(), id); err != nil {
		return err
	}
	// Each life takes fresh ids for good, and a build that can't read the cluster's state would refuse it again and again.
	if err := n.checkBuild(ctx, part.state(), id, address); err != nil {
		n.blanks.rest(id)
		return err
	}
	state, err := meta.Rejoin(ctx, id, address, known.Incarnation)
	if err != nil {
		return err
	}
	n.book.learnMap(state.Map)
	reborn, _ := state.Map.Node(id)
	n.cfg.Logger.Info("a node lost its data; it is taken back, with fresh replicas", "lost", id, "address", address, "life", shard.Life(reborn.Incarnation))
	req := &ostrakapb.RejoinRequest{From: n.handshake(id), Plan: identity.PlanOf(state, n.identity.Load().Plan()), Incarnation: reborn.Incarnation}
	err = n.withConn(address, func(conn *grpc.ClientConn) error {
		_, err := ostrakapb.NewMembersClient(conn).Rejoin(ctx, req)
		return err
	})
	if err != nil {
		n.blanks.rest(id)
	}
	return err
}

// checkBuild is nil if a node without data has a build that can take part in this cluster.
func (n *Node) checkBuild(ctx context.Context, state *raftfsm.ClusterState, id shard.NodeID, address string) error {
	var level uint32
	err := n.withConn(address, func(conn *grpc.ClientConn) (err error) {
		level, err = n.supportedLevel(ctx, conn, id)
		return err
	})
	if err == nil && level < state.FormatLevel {
		err = fmt.Errorf("%w: %s supports format level %d, the cluster is at %d: start it with a newer build", ErrTooOld, id, level, state.FormatLevel)
	}
	return err
}

// allSpared is nil if every group can do without the replicas that a node had. Its disk may only not have been mounted, and once another life has
// begun its operator is told to remove what is on it: that must not be what is left of a shard.
func (n *Node) allSpared(ctx context.Context, state *raftfsm.ClusterState, id shard.NodeID) error {
	var asking errgroup.Group
	for _, group := range state.GroupsOn(id) {
		held, _ := state.MemberOn(group, id)
		asking.Go(func() error { return n.spared(ctx, state, group, held.Replica) })
	}
	return asking.Wait()
}

// errNotBlank: only a node that holds nothing is taken back.
var errNotBlank = fmt.Errorf("%w: the node holds data", ErrAlreadyMember)

// rejoin makes this blank node a member in a new life. ctx is the caller's: if it has given up, the life may not be the
// newest any more.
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
		id.Join(n.configured)
		for group, held := range id.Holdings(m) {
			id.Hold(group, identity.Replica{ID: held.ID, Joining: true})
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.book.setSelf(n.advertisedAddress(), n.Incarnation())
	n.cfg.Logger.Info("the cluster has taken this node back; its replicas begin empty", "cluster", plan.GetClusterId(), "incarnation", n.Incarnation())
	if err = n.join(n.identity.Load().Plan()); err != nil && !n.closed {
		n.cfg.Fatal(fmt.Errorf("the cluster has taken this node back, but it can't begin: %w", err)) // as at a start: nobody would try again
	}
	return err
}

// seekCluster is what a blank node does that was given --peers: it says hello to them, and to whom they know, for one of
// them may lead a cluster that this node was a part of. It waits for none before it greets the others.
func (n *Node) seekCluster() {
	const targetsMax = 64
	var (
		mu       sync.Mutex
		greeted  = map[string]bool{n.advertisedAddress(): true}
		greeting sync.WaitGroup
		greet    func(address string)
	)
	greet = func(address string) {
		mu.Lock()
		defer mu.Unlock()
		if greeted[address] || len(greeted) > targetsMax {
			return
		}
		greeted[address] = true
		greeting.Go(func() {
			ctx, cancel := context.WithTimeout(n.ctx, 2*time.Second)
			defer cancel()
			answer, err := n.hello(ctx, address, "")
			if err != nil {
				n.cfg.Logger.Debug("no answer to hello", "address", address, "error", err)
				return
			}
			for _, other := range answer.GetNodes() {
				if identity.CheckReachable("address", other.GetAddress()) == nil {
					greet(other.GetAddress())
				}
			}
		})
	}
	for _, peer := range n.cfg.Peers {
		greet(peer)
	}
	greeting.Wait()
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

// learnOfSelf hears what another node of the cluster knows of this one.
func (n *Node) learnOfSelf(self *ostrakapb.MapNode) {
	if shard.NodeID(self.GetId()) != n.NodeID() || shard.Life(self.GetIncarnation()) <= shard.Life(n.Incarnation()) {
		return
	}
	if !n.superseded.Swap(true) {
		n.reportReadiness(false, "")
		n.cfg.Logger.Error("the cluster has gone on with another life of this node; what is in the data directory is out of date: "+
			"stop the node, remove the directory, and start it again", "life_here", shard.Life(n.Incarnation()), "life_there", shard.Life(self.GetIncarnation()))
	}
}
