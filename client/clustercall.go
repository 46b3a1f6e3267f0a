package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A change may remove the very nodes that an Admin was created with. So each call about jobs first asks its node for
// the map, and from then on any member of the same cluster will do.

// members are the nodes of the cluster that an Admin reached first.
type members struct {
	mu        sync.Mutex
	cluster   string
	epoch     uint64
	addresses []string
	// last is the address that answered last. It is asked first, so that a node that hangs costs time only once.
	last string
}

// order returns the addresses to ask: the last that answered, the endpoints, then the other members.
func (m *members) order(endpoints []string) (order []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, address := range slices.Concat([]string{m.last}, endpoints, m.addresses) {
		if address != "" && !slices.Contains(order, address) {
			order = append(order, address)
		}
	}
	return order
}

// learn updates the members from a node's map. It fails if the node does not answer or is of another cluster.
func (m *members) learn(ctx context.Context, n *node) error {
	m.mu.Lock()
	known := m.epoch
	m.mu.Unlock()
	resp, err := n.admin.Map(ctx, &ostrakapb.MapRequest{KnownEpoch: known})
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cluster != "" && m.cluster != resp.GetClusterId() {
		return fmt.Errorf("the node belongs to cluster %s, not %s", resp.GetClusterId(), m.cluster)
	}
	m.cluster = resp.GetClusterId()
	if epoch := resp.GetMap().GetEpoch(); epoch > m.epoch {
		m.epoch, m.addresses = epoch, nil
		for _, member := range resp.GetMap().GetNodes() {
			m.addresses = append(m.addresses, member.GetAddress())
		}
	}
	return nil
}

func (m *members) answered(n *node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = n.address
}

const (
	// learnTimeout bounds the wait for a node's map, which the node has in memory.
	learnTimeout = 2 * time.Second
	// clusterCallTimeout bounds one attempt, which the node may have forwarded to a leader that hangs.
	clusterCallTimeout = 6 * time.Second
)

// callCluster is callMember for a method of the Cluster service.
func callCluster[Req, Resp any](ctx context.Context, a *Admin, changes bool,
	method func(ostrakapb.ClusterClient, context.Context, Req, ...grpc.CallOption) (Resp, error), req Req,
) (resp Resp, err error) {
	err = a.callMember(ctx, changes, func(ctx context.Context, n *node) (err error) {
		resp, err = method(ostrakapb.NewClusterClient(n.conn), ctx, req)
		return err
	})
	return resp, err
}

// callMember makes an idempotent call on any member, and retries until the deadline while the cluster is unavailable.
// If the call changes the cluster and an attempt may have succeeded, the error is ErrOutcomeUnknown.
func (a *Admin) callMember(ctx context.Context, changes bool, attempt func(context.Context, *node) error) error {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	maybeDone := false
	call := func(ctx context.Context, n *node) (err error) {
		ctx, cancel := context.WithTimeout(ctx, clusterCallTimeout)
		defer cancel()
		ctx, mark := withSendMark(ctx)
		if err = attempt(ctx, n); err == nil {
			a.members.answered(n)
		} else if changes && errors.Is(understand(err, true, mark.sent.Load()).err, ErrOutcomeUnknown) {
			maybeDone = true
		}
		return err
	}
	err := a.pool.untilReady(ctx, true, func() error { return a.anyMember(ctx, call) })
	if invalid, ok := errors.AsType[*InvalidError](err); ok && invalid.Field == "" { // no argument is at fault
		err = fmt.Errorf("%w: %s", ErrRefused, strings.TrimPrefix(invalid.Message, "cluster change refused: "))
	}
	lostAccess := errors.Is(err, ErrUnauthenticated) || errors.Is(err, ErrPermissionDenied) // perhaps by that attempt
	if maybeDone && (lostAccess || errors.Is(err, ErrUnavailable)) {
		err = fmt.Errorf("%w: %v", ErrOutcomeUnknown, err)
	}
	return err
}

// anyMember asks the members in turn. Unlike askAny it does not divide the time among them: there may be hundreds.
func (a *Admin) anyMember(ctx context.Context, ask func(context.Context, *node) error) error {
	failed := ErrNoEndpoint
	for _, address := range a.members.order(a.endpoints) {
		n, err := a.pool.node(address)
		if err != nil {
			return err
		}
		err = askAny(ctx, []*node{n}, func(ctx context.Context, n *node) error {
			learning, cancel := context.WithTimeout(ctx, learnTimeout)
			defer cancel()
			if err := a.members.learn(learning, n); err != nil {
				return err
			}
			return ask(ctx, n)
		})
		if !errors.Is(err, ErrUnavailable) {
			return err
		}
		if failed == ErrNoEndpoint || errors.Is(failed, ErrNoEndpoint) && !errors.Is(err, ErrNoEndpoint) {
			failed = err // the first error, or better the first that a node explained
		}
		if ctx.Err() != nil {
			break
		}
	}
	return failed
}
