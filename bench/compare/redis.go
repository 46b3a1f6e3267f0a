package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/ostraka-db/ostraka/bench"
	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
)

// How callers share connections to Redis.
const (
	redisPerCaller = "per-caller"
	redisJoined    = "joined"
)

// redis is a primary with two replicas.
type redis struct {
	// server is the executable's name or path.
	server string
	// client is redisPerCaller or redisJoined; connectionsMax is the most callers.
	client         string
	connectionsMax int

	nodes     proc.Group
	addresses []string          // the primary's first
	control   []*goredis.Client // one for each
	wait      *replicationWait
	driven    *redisTarget
	version   string
}

func (r *redis) start(ctx context.Context, dir string) (err error) {
	server, err := exec.LookPath(r.server)
	if err != nil {
		return fmt.Errorf("%w: there is no %s; `apt-get install redis-server` on Debian and Ubuntu, or name one with -redis-server",
			errMissing, r.server)
	}
	if server, err = filepath.Abs(server); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.stop())
		}
	}()
	if err = r.startNodes(ctx, server, dir); err != nil {
		return err
	}
	for i := range r.control {
		if err = r.checkSync(ctx, i); err != nil {
			return err
		}
	}
	if err = r.nodes.Await(ctx, "Redis's replicas follow", func(ctx context.Context) (bool, error) { return r.following(ctx) }); err != nil {
		return err
	}
	if err = r.chooseWait(ctx); err != nil {
		return err
	}
	if r.client == redisJoined {
		r.driven = newJoined(r.addresses[0], r.wait)
	} else {
		r.driven = newPerCaller(r.addresses[0], r.wait, r.connectionsMax)
	}
	return nil
}

func (r *redis) startNodes(ctx context.Context, server, dir string) (err error) {
	if r.addresses, err = cluster.FreeAddresses(nodesPerSystem); err != nil {
		return err
	}
	primaryHost, primaryPort, err := net.SplitHostPort(r.addresses[0])
	if err != nil {
		return err
	}
	for i, address := range r.addresses {
		data := filepath.Join(dir, fmt.Sprintf("n%d", i+1))
		if err := os.Mkdir(data, 0o755); err != nil {
			return err
		}
		var more []string
		if i > 0 {
			more = []string{"--replicaof", primaryHost, primaryPort}
		}
		node, err := startRedis(server, address, data, more...)
		if err != nil {
			return err
		}
		r.nodes = append(r.nodes, node)
	}
	for _, address := range r.addresses {
		if err := awaitListener(ctx, r.nodes, address); err != nil {
			return err
		}
		r.control = append(r.control, newRedisClient(address, 1))
	}
	return nil
}

// startRedis starts a server that syncs every write.
func startRedis(server, address, data string, more ...string) (*proc.Process, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	line := []string{server, "--bind", host, "--port", port, "--dir", data, "--daemonize", "no",
		"--appendonly", "yes", "--appendfsync", "always",
		"--save", "", // the append-only file is what counts; snapshots beside it would only cost
		"--repl-diskless-sync-delay", "0"} // the first copy is of nothing
	return proc.Start(proc.Spec{Name: "redis " + filepath.Base(data), Line: append(line, more...), Dir: data,
		LogPath: data + ".log"})
}

func awaitListener(ctx context.Context, nodes proc.Group, address string) error {
	return nodes.Await(ctx, "redis-server listens", func(ctx context.Context) (bool, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address) // go-redis would log each failure
		return err == nil && conn.Close() == nil, err
	})
}

// checkSync makes sure that a node syncs each write.
func (r *redis) checkSync(ctx context.Context, i int) error {
	for name, want := range map[string]string{"appendonly": "yes", "appendfsync": "always"} {
		got, err := r.control[i].ConfigGet(ctx, name).Result()
		if err != nil {
			return err
		}
		if got[name] != want {
			return fmt.Errorf("redis n%d: %s is not %s", i+1, name, want)
		}
	}
	return nil
}

// info reads a section of a node's own account as names and values.
func (r *redis) info(ctx context.Context, i int, section string) (map[string]string, error) {
	got, err := r.control[i].Info(ctx, section).Result()
	if err != nil {
		return nil, err
	}
	values := make(map[string]string)
	for line := range strings.SplitSeq(got, "\r\n") {
		if name, value, ok := strings.Cut(line, ":"); ok {
			values[name] = value
		}
	}
	return values, nil
}

// following reports whether both replicas have the primary's data and write their own append-only files.
func (r *redis) following(ctx context.Context) (bool, error) {
	primary, err := r.info(ctx, 0, "replication")
	if err != nil {
		return false, err
	}
	if primary["connected_slaves"] != strconv.Itoa(nodesPerSystem-1) {
		return false, fmt.Errorf("the primary has %s replicas", primary["connected_slaves"])
	}
	for i := range r.control {
		disk, err := r.info(ctx, i, "persistence")
		if err != nil {
			return false, err
		}
		if disk["loading"] != "0" || disk["aof_enabled"] != "1" || disk["aof_rewrite_in_progress"] != "0" || disk["aof_rewrite_scheduled"] != "0" {
			return false, fmt.Errorf("n%d is not ready to append", i+1)
		}
		if i == 0 {
			continue
		}
		link, err := r.info(ctx, i, "replication")
		if err != nil {
			return false, err
		}
		if link["master_link_status"] != "up" {
			return false, fmt.Errorf("n%d's link to the primary is %s", i+1, link["master_link_status"])
		}
	}
	return true, nil
}

// chooseWait takes WAITAOF where the server has it, and reads the version.
func (r *redis) chooseWait(ctx context.Context) error {
	known, err := r.control[0].Do(ctx, "COMMAND", "INFO", waitAOF.name).Slice()
	if err != nil {
		return err
	}
	r.wait = waitMemory
	if len(known) == 1 && known[0] != nil {
		r.wait = waitAOF
	}
	server, err := r.info(ctx, 0, "server")
	if err != nil {
		return err
	}
	r.version = server["redis_version"]
	if name := server["server_name"]; name != "" && name != "redis" { // Valkey keeps an old redis_version for old clients
		r.version = name + " " + server[name+"_version"]
	}
	return nil
}

func (r *redis) facts() facts {
	how := "a connection per caller, no pipelining across callers (Redis joined is faster)"
	if r.client == redisJoined {
		how = fmt.Sprintf("%d connections; concurrent calls share a round trip and one %s", joinedConnections, r.wait.name)
	}
	caveat := "reads are not linearizable"
	if r.wait.caveat != "" {
		caveat = r.wait.caveat + "; " + caveat
	}
	return facts{
		Caveat:   caveat,
		Version:  r.version,
		Writes:   r.wait.promise,
		Reads:    "GET at the primary: NOT linearizable, Redis has no such read",
		Client:   "go-redis " + moduleVersion(redisModule) + ", " + how,
		Settings: `primary and 2 replicas, appendonly yes, appendfsync always, save ""`,
	}
}

func (r *redis) target() bench.Target { return r.driven }
func (r *redis) pids() []int          { return r.nodes.Pids() }
func (r *redis) alive() error         { return r.nodes.Err() }

// verify waits until the replicas have applied all that the primary wrote, which is the same stream of commands.
func (r *redis) verify(ctx context.Context) error {
	return r.nodes.Await(ctx, "Redis's replicas are identical", func(ctx context.Context) (bool, error) {
		var offset, keys string
		for i, c := range r.control {
			link, err := r.info(ctx, i, "replication")
			if err != nil {
				return false, err
			}
			size, err := c.DBSize(ctx).Result()
			if err != nil {
				return false, err
			}
			at, held := link["master_repl_offset"], strconv.FormatInt(size, 10)
			if i > 0 {
				at = link["slave_repl_offset"]
			}
			if i == 0 {
				offset, keys = at, held
			} else if at != offset || held != keys {
				return false, fmt.Errorf("n%d is at %s with %s keys, the primary at %s with %s", i+1, at, held, offset, keys)
			}
		}
		return true, nil
	})
}

func (r *redis) stop() error {
	if r.driven != nil {
		_ = r.driven.close()
	}
	for _, c := range r.control {
		_ = c.Close() // the nodes are stopped next
	}
	err := r.nodes.Stop()
	r.driven, r.control, r.nodes = nil, nil, nil
	return err
}
