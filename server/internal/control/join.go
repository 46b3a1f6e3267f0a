package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/identity"
)

// seeds are the addresses that the node was given to find its cluster.
func (n *Node) seeds() []string { return slices.Concat(n.cfg.Peers, n.cfg.Join) }

// seekCluster is what a blank node does to become a member. If a cluster knows it, a greeting is enough: the meta
// leader then admits it (rejoin.go). Otherwise it asks to be added, if it was started with Join.
func (n *Node) seekCluster() {
	if known := n.greetCluster(); known || len(n.cfg.Join) == 0 {
		return
	}
	var failures error
	for _, address := range n.cfg.Join {
		if address == n.advertisedAddress() {
			continue
		}
		err := n.askToJoin(address)
		if err == nil {
			n.cfg.Logger.Info("the cluster is adding this node", "asked", address)
			return
		}
		failures = errors.Join(failures, fmt.Errorf("the node at %s: %s", address, status.Convert(err).Message()))
	}
	if failures != nil && n.ctx.Err() == nil && n.ClusterID() == "" {
		n.joinLog.Do(func() { n.cfg.Logger.Warn("cannot join the cluster yet; retrying", "error", failures) })
	}
}

// askToJoin asks the node at an address to start the job that adds this one.
func (n *Node) askToJoin(address string) error {
	ctx, cancel := context.WithTimeout(n.ctx, helloTimeout)
	defer cancel()
	add := &ostrakapb.AddNode{Id: string(n.cfg.ID), Address: n.advertisedAddress()}
	return n.withConn("", address, func(conn *grpc.ClientConn) error {
		_, err := ostrakapb.NewClusterClient(conn).Change(ctx, &ostrakapb.ChangeRequest{
			Change: &ostrakapb.ChangeRequest_AddNode{AddNode: add}, Split: ostrakapb.Split_SPLIT_AVOID})
		return err
	})
}

// greetCluster greets the seeds and the nodes that they know, all at once, since one of them may lead a cluster that
// has this node as a member. It reports whether a member lists this node.
func (n *Node) greetCluster() (known bool) {
	const targetsMax = 64
	var (
		mu       sync.Mutex
		greeted  = map[string]bool{n.advertisedAddress(): true}
		greeting sync.WaitGroup
		greet    func(address string)
	)
	greet = func(address string) {
		if greeted[address] || len(greeted) > targetsMax {
			return
		}
		greeted[address] = true
		greeting.Go(func() {
			ctx, cancel := context.WithTimeout(n.ctx, 2*time.Second)
			defer cancel()
			answer, err := n.hello(ctx, address, "")
			if err != nil {
				n.cfg.Logger.Debug("peer did not answer", "address", address, "error", err)
				return
			}
			member := answer.GetPhase() == ostrakapb.NodePhase_NODE_PHASE_MEMBER
			mu.Lock()
			defer mu.Unlock()
			for _, other := range answer.GetNodes() {
				known = known || member && other.GetId() == string(n.cfg.ID)
				if identity.CheckReachable("address", other.GetAddress()) == nil {
					greet(other.GetAddress())
				}
			}
		})
	}
	mu.Lock()
	for _, seed := range n.seeds() {
		greet(seed)
	}
	mu.Unlock()
	greeting.Wait()
	return known
}
