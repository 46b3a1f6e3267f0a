package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/redisport"
	"github.com/ostraka-db/ostraka/server"
)

const (
	flagRedisListen         = "redis-listen"
	flagRedisClusterListen  = "redis-cluster-listen"
	flagRedisConnectionsMax = "redis-connections-max"
)

// redisFlags are the settings of a node's Redis ports.
type redisFlags struct {
	listen, clusterListen, clusterAdvertise string
	frontEnd                                server.FrontEndConfig
}

func (f *redisFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.listen, flagRedisListen, "", "`host:port` to serve Redis clients on, as one Redis would")
	flags.StringVar(&f.clusterListen, flagRedisClusterListen, "", "`host:port` to serve Redis Cluster clients on")
	flags.StringVar(&f.clusterAdvertise, "redis-cluster-advertise", "", "`host:port` at which clients reach "+
		"--redis-cluster-listen (default that address, with the node's host in place of a wildcard)")
	flags.BoolVar(&f.frontEnd.AllowAnonymous, "redis-allow-anonymous", false,
		"serve Redis clients on other machines even if the cluster asks nobody to log in")
	flags.IntVar(&f.frontEnd.ConnectionsMax, flagRedisConnectionsMax, redisport.DefaultConnectionsMax,
		"maximum number of Redis connections; at most a third of the open file limit is used")
}

// configure checks the flags, and tells the node's configuration about the ports.
func (f *redisFlags) configure(cfg *server.Config) error {
	if f.frontEnd.ConnectionsMax < 1 {
		return usagef("--%s must be at least 1", flagRedisConnectionsMax)
	}
	if f.clusterAdvertise != "" {
		host, port, err := net.SplitHostPort(f.clusterAdvertise)
		if n, _ := strconv.ParseUint(port, 10, 16); err != nil || host == "" || n == 0 || f.clusterListen == "" {
			return usagef("--redis-cluster-advertise must be host:port, and needs --%s", flagRedisClusterListen)
		}
	}
	if f.listen != "" || f.clusterListen != "" {
		cfg.FrontEnd = f.frontEnd
	}
	return nil
}

// run runs a node with its Redis ports until ctx ends. The ports stop first, so that their commands can finish.
func (f *redisFlags) run(ctx context.Context, node *server.Node, cfg *server.Config) error {
	if f.listen == "" && f.clusterListen == "" {
		return node.Run(ctx)
	}
	front := node.FrontEnd()
	ports := redisport.Config{Node: node, ConnectionsMax: front.ConnectionsMax(), Version: thisBuild().Version,
		Logger: cfg.Logger}
	var plainErr, clusterErr error
	ports.Plain, plainErr = listenIfSet(front.Listen, flagRedisListen, f.listen)
	ports.Cluster, clusterErr = listenIfSet(front.Listen, flagRedisClusterListen, f.clusterListen)
	if err := errors.Join(plainErr, clusterErr); err != nil {
		closeListeners(ports.Plain, ports.Cluster)
		return err
	}
	if ports.Cluster != nil {
		front.AdvertiseCluster(f.advertised(ports.Cluster.Addr().(*net.TCPAddr)))
	}
	portsCtx, stopPorts := context.WithCancel(ctx)
	nodeCtx, stopNode := context.WithCancel(context.WithoutCancel(ctx))
	defer func() { stopPorts(); <-nodeCtx.Done() }()
	go func() {
		defer stopNode()
		redisport.New(ports).Run(portsCtx)
	}()
	return node.Run(nodeCtx)
}

// advertised returns the cluster port's address for clients. It has no host if the node's own applies.
func (f *redisFlags) advertised(bound *net.TCPAddr) string {
	if f.clusterAdvertise != "" {
		return f.clusterAdvertise
	}
	host, _, _ := net.SplitHostPort(f.clusterListen) // it has been listened on
	if bound.IP.IsUnspecified() {
		host = ""
	}
	return net.JoinHostPort(host, strconv.Itoa(bound.Port))
}

// listenIfSet returns nil for an empty address.
func listenIfSet(listen func(address string) (net.Listener, error), flag, address string) (net.Listener, error) {
	if address == "" {
		return nil, nil
	}
	l, err := listen(address)
	if err != nil {
		return nil, fmt.Errorf("%w: choose another --%s, or stop the process that uses the address", err, flag)
	}
	return l, nil
}

func closeListeners(listeners ...net.Listener) {
	for _, l := range listeners {
		if l != nil {
			l.Close()
		}
	}
}
