package server

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strconv"

	"github.com/ostraka-db/ostraka/server/internal/redisport"
)

func (c *FrontEndConfig) hasRedisPort() bool { return c.Listen != "" || c.ClusterListen != "" }

// runWithRedis runs the node and its Redis ports until ctx ends. The ports stop first, so that their commands can finish.
func (n *Node) runWithRedis(ctx context.Context) error {
	cfg := &n.cfg.FrontEnd
	ports := redisport.Config{Node: n, Front: n.FrontEnd(), ConnectionsMax: cfg.ConnectionsMax,
		OrderPerKey: cfg.ParallelPipelines, Version: cmp.Or(cfg.Version, buildVersion()), Logger: n.cfg.Logger}
	budgets := budgetsFor(n.cfg.MaxMemory)
	ports.BufferBytes, ports.ReplyBytes = budgets.buffers, budgets.replies
	var plainErr, clusterErr error
	ports.Plain, plainErr = n.bindIfSet("redis-listen", cfg.Listen)
	ports.Cluster, clusterErr = n.bindIfSet("redis-cluster-listen", cfg.ClusterListen)
	if err := errors.Join(plainErr, clusterErr); err != nil {
		if l := cmp.Or(ports.Plain, ports.Cluster); l != nil {
			l.Close()
		}
		return err
	}
	if ports.Cluster != nil {
		n.redisClusterAddress = cmp.Or(cfg.ClusterAdvertise, advertised(cfg.ClusterListen, ports.Cluster.Addr()))
	}
	portsCtx, stopPorts := context.WithCancel(ctx)
	nodeCtx, stopNode := context.WithCancel(context.WithoutCancel(ctx))
	defer func() { stopPorts(); <-nodeCtx.Done() }()
	go func() {
		defer stopNode()
		redisport.New(ports).Run(portsCtx)
	}()
	return n.run(nodeCtx)
}

// bindIfSet returns nil for an empty address.
func (n *Node) bindIfSet(flag, address string) (net.Listener, error) {
	if address == "" {
		return nil, nil
	}
	l, err := n.bind(address)
	if err != nil {
		return nil, explainListen(flag, err)
	}
	return l, nil
}

// advertised returns the address of a port for clients. It has no host if the node's own applies.
func advertised(listen string, bound net.Addr) string {
	tcp, ok := bound.(*net.TCPAddr)
	if !ok { // a simulated network
		return listen
	}
	host, _, _ := net.SplitHostPort(listen)
	if tcp.IP.IsUnspecified() {
		host = ""
	}
	return net.JoinHostPort(host, strconv.Itoa(tcp.Port))
}
