package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// A Client belongs to the cluster that New found. Its versions, tokens, sessions and cached values mean nothing in
// another, such as one that was created anew at the same addresses. So every RPC names the cluster, and a node of
// another refuses it before doing anything.
//
// One such refusal does not show that the cluster is gone: a single address may have been reused. The client then
// asks all nodes for the map. If one is of its cluster, the call is retried there. If only other clusters answer,
// calls fail with ErrWrongCluster, until a node of the client's own cluster answers again.

// clusterIdentity is the cluster that a Client belongs to.
type clusterIdentity struct {
	// id is set with the first map.
	id atomic.Pointer[string]
	// mismatch is an ErrWrongCluster while only nodes of other clusters answer; nil otherwise.
	mismatch atomic.Pointer[error]
}

// GetRequestMetadata implements credentials.PerRPCCredentials. A stream names the cluster once, when it is opened.
func (ci *clusterIdentity) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	id := ci.id.Load()
	if id == nil {
		return nil, nil
	}
	return map[string]string{ostrakapb.ClusterIDKey: *id}, nil
}

// RequireTransportSecurity implements credentials.PerRPCCredentials. The ID is no secret.
func (*clusterIdentity) RequireTransportSecurity() bool { return false }

// check returns ErrWrongCluster if id, which a node reported, is not the cluster's.
func (ci *clusterIdentity) check(id string) error {
	if want := ci.id.Load(); want != nil && id != *want {
		return fmt.Errorf("%w: the node belongs to cluster %s, but this client connected to cluster %s; "+
			"if the cluster was created anew, restart the client", ErrWrongCluster, id, *want)
	}
	return nil
}

// observe records the result of a map fetch: whether any node of the cluster answered, and the others' errors.
func (ci *clusterIdentity) observe(found bool, errs []error) {
	if found {
		ci.mismatch.Store(nil)
		return
	}
	for _, err := range errs {
		if errors.Is(err, ErrWrongCluster) {
			ci.mismatch.Store(&err)
			return
		}
	}
}

// checkCluster returns ErrWrongCluster while another cluster has taken this one's place, and looks for this one in
// the background.
func (c *Client) checkCluster() error {
	err := c.cluster.mismatch.Load()
	if err == nil {
		return nil
	}
	c.search()
	return *err
}
