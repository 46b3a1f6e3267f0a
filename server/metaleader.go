package server

import (
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// otherLeader is another node, which leads the meta group.
type otherLeader struct {
	ostrakapb.AdminClient
	node shard.NodeID
}

// metaLeader returns this node's replica of the meta group where that leads, and else who does. forwarded: the request has come from
// another node already, and goes no further.
func (s *adminService) metaLeader(forwarded bool) (own *raftfsm.Meta, other *otherLeader, err error) {
	host := s.node.Host()
	if s.node.Map() == nil || host == nil {
		return nil, nil, reqerr.NoMap(s.node)
	}
	if own = host.Meta(); own != nil && own.IsLeader() {
		return own, nil, nil
	}
	leader := s.node.MetaLeader()
	if leader == "" || leader == s.node.NodeID() || forwarded {
		return nil, nil, &raftfsm.NotLeaderError{Group: shard.MetaGroup, Leader: leader}
	}
	conn, err := s.node.PeerConn(leader)
	if err != nil {
		return nil, nil, err
	}
	return nil, &otherLeader{ostrakapb.NewAdminClient(conn), leader}, nil
}

// explain names the node where it answered that it is too old for a call.
func (l *otherLeader) explain(err error, what string) error {
	if unknownMethod(err) {
		return &nodeError{l.node, fmt.Errorf("%w: %s, which leads the meta group, knows of no %s", errTooOld, l.node, what)}
	}
	return err
}
