package main

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ostraka-db/ostraka/bench"
	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
	"github.com/ostraka-db/ostraka/bench/internal/stats"
)

const (
	protocolConnections = 64
	// protocolMembers is how many commands fill a collection whose memory is compared.
	protocolMembers = 200_000
)

// protocolComparison drives Ostraka's Redis port and Redis with the same clients.
type protocolComparison struct {
	opts      *options
	benchmark string // the path of redis-benchmark
	// ours is the port of the node that leads the first shard. single is one Redis that syncs every write.
	ours, single string
	// pids has the processes behind those two ports.
	pids       map[string]int
	replicated *redis
	// term is the first shard's when ours was chosen.
	term    uint64
	cluster *cluster.Cluster
	table   *tabwriter.Writer
}

// compareProtocol prints Ostraka's rates and memory as ratios to Redis's.
func compareProtocol(ctx context.Context, opts *options, stdout, progress io.Writer) (err error) {
	if err := os.MkdirAll(opts.dir, 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(opts.dir, "protocol-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	c := &protocolComparison{opts: opts, table: tabwriter.NewWriter(stdout, 0, 0, 2, ' ', 0)}
	stop, err := c.start(ctx, dir)
	defer func() { err = errors.Join(err, stop()) }()
	if err != nil {
		return err
	}
	if opts.bigKeys {
		return errors.Join(c.bigKeyRows(ctx, progress), c.finish(ctx))
	}
	fmt.Fprintf(c.table, "\tOstraka\tRedis %s\tratio (range)\n", c.replicated.version)
	if opts.bullMQ != "" {
		rate := func(address string) (float64, error) { return c.jobRate(ctx, address) }
		return errors.Join(c.row("BullMQ jobs/s", opts.rounds, c.single, rate), c.finish(ctx))
	}
	for _, pipeline := range []int{1, 16} {
		for _, test := range []string{"set", "get", "hset", "lpush", "zadd"} {
			fmt.Fprintf(progress, "%s, pipeline %d\n", strings.ToUpper(test), pipeline)
			if err := c.commandRows(ctx, test, pipeline); err != nil {
				return err
			}
		}
	}
	err = c.row("SET and WAITAOF/s, Redis with 2 replicas", opts.rounds, c.replicated.addresses[0],
		func(address string) (float64, error) { return c.replicatedRate(ctx, address) })
	for _, test := range []string{"hset", "lpush", "sadd", "zadd"} {
		if err == nil {
			err = c.row("bytes a member, "+strings.ToUpper(test), 1, c.single,
				func(address string) (float64, error) { return c.memberBytes(ctx, address, test) })
		}
	}
	return errors.Join(err, c.finish(ctx))
}

// finish prints the table, and fails if its figures may be those of a follower.
func (c *protocolComparison) finish(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	status, err := c.cluster.AwaitStatus(ctx, cluster.Led)
	if err == nil && status.Shards[0].Term != c.term {
		err = errors.New("the shard had an election during the run, so the port may not have been the leader's: run again")
	}
	return errors.Join(c.table.Flush(), err)
}

// start starts all three systems. stop is valid after an error too.
func (c *protocolComparison) start(ctx context.Context, dir string) (stop func() error, err error) {
	ctx, cancel := context.WithTimeout(ctx, startMax)
	defer cancel()
	ours, single := newSystem(nameOstraka, c.opts).(*ostraka), proc.Group{}
	ours.redis = true
	c.replicated = &redis{server: c.opts.redisServer, client: redisPerCaller, connectionsMax: protocolConnections}
	stop = func() error { return errors.Join(ours.stop(), single.Stop(), c.replicated.stop()) }
	for _, name := range []string{"ostraka", "single", "replicated"} {
		err = errors.Join(err, os.Mkdir(filepath.Join(dir, name), 0o755))
	}
	if err = errors.Join(err, c.replicated.start(ctx, filepath.Join(dir, "replicated"))); err != nil {
		return stop, err
	}
	server, _ := exec.LookPath(c.opts.redisServer)
	if server, err = filepath.Abs(server); err != nil {
		return stop, err
	}
	c.benchmark = filepath.Join(filepath.Dir(server), "redis-benchmark")
	if c.single, err = cluster.FreeAddress(); err != nil {
		return stop, err
	}
	node, err := startRedis(server, c.single, filepath.Join(dir, "single"))
	if err != nil {
		return stop, err
	}
	single = append(single, node)
	if err = errors.Join(awaitListener(ctx, single, c.single), ours.start(ctx, filepath.Join(dir, "ostraka"))); err != nil {
		return stop, err
	}
	status, err := ours.cluster.AwaitStatus(ctx, cluster.Balanced)
	if err == nil {
		leader := ours.cluster.Node(string(status.Shards[0].Leader))
		c.cluster, c.term = ours.cluster, status.Shards[0].Term
		c.ours, c.pids = leader.RedisAddress, map[string]int{leader.RedisAddress: leader.Pid(), c.single: node.Pid()}
	}
	return stop, err
}

// row measures Ostraka and a Redis in turn, and adds the result to the table.
func (c *protocolComparison) row(name string, rounds int, theirs string, measure func(string) (float64, error)) error {
	figures := make(map[string][]float64)
	for turn := range 2 * rounds {
		address := []string{c.ours, theirs, theirs, c.ours}[turn%4]
		figure, err := measure(address)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		figures[address] = append(figures[address], figure)
	}
	return c.print(name, figures[c.ours], figures[theirs])
}

// print adds the medians of some rounds, and their ratios, to the table.
func (c *protocolComparison) print(name string, ours, theirs []float64) error {
	var ratios []float64
	for round := range ours {
		ratios = append(ratios, ours[round]/theirs[round])
	}
	r := stats.Summarize(ratios)
	_, err := fmt.Fprintf(c.table, "%s\t%.0f\t%.0f\t%.2f (%.2f-%.2f)\n", name, stats.Median(ours), stats.Median(theirs),
		r.Median, r.Min, r.Max)
	return err
}

// commandRows adds a command's rate, and the leader's CPU time for each. That is the limit once replicas have machines
// of their own.
func (c *protocolComparison) commandRows(ctx context.Context, test string, pipeline int) error {
	name, cpu := fmt.Sprintf("%s/s, pipeline %d", strings.ToUpper(test), pipeline), make(map[string][]float64)
	err := c.row(name, c.opts.rounds, c.single, func(address string) (float64, error) {
		rate, each, err := c.rate(ctx, address, test, pipeline)
		cpu[address] = append(cpu[address], float64(each.Nanoseconds()))
		return rate, err
	})
	if err != nil {
		return err
	}
	return c.print("  leader's CPU ns a command", cpu[c.ours], cpu[c.single])
}

// rate runs one test for about the duration of a measurement. redis-benchmark takes a number of requests, so a short
// run, which is also the warm-up, estimates that. cpu is the server's for one request.
func (c *protocolComparison) rate(ctx context.Context, address, test string,
	pipeline int) (rate float64, cpu time.Duration, err error) {
	estimate, err := c.run(ctx, address, test, pipeline, 5000*pipeline, c.opts.keys)
	if err != nil {
		return 0, 0, err
	}
	requests := max(int(estimate*c.opts.duration.Seconds()), 1000)
	before, beforeErr := proc.CPUTime(c.pids[address])
	rate, err = c.run(ctx, address, test, pipeline, requests, c.opts.keys)
	after, afterErr := proc.CPUTime(c.pids[address])
	return rate, (after - before) / time.Duration(requests), errors.Join(err, beforeErr, afterErr)
}

// run returns the requests a second of one run of redis-benchmark, which fails at an error reply.
func (c *protocolComparison) run(ctx context.Context, address, test string, pipeline, requests, keys int) (float64, error) {
	host, port, _ := net.SplitHostPort(address)
	out, _, err := proc.Output(ctx, c.benchmark, "-h", host, "-p", port, "--csv", "-t", test,
		"-c", strconv.Itoa(protocolConnections), "-P", strconv.Itoa(pipeline), "-n", strconv.Itoa(requests),
		"-r", strconv.Itoa(keys), "-d", strconv.Itoa(c.opts.valueSize))
	if err != nil {
		return 0, err
	}
	rows, err := csv.NewReader(strings.NewReader(string(out))).ReadAll()
	if err != nil || len(rows) != 2 || len(rows[1]) < 2 {
		return 0, fmt.Errorf("redis-benchmark printed %q", out)
	}
	return strconv.ParseFloat(rows[1][1], 64)
}

// replicatedRate is that of writes which each wait for a replica's disk. redis-benchmark cannot pair two commands.
func (c *protocolComparison) replicatedRate(ctx context.Context, address string) (float64, error) {
	target := newPerCaller(address, c.replicated.wait, protocolConnections)
	result, err := bench.Run(ctx, c.opts.load(cell{Workload: writes, Callers: protocolConnections}, 0), target)
	if err == nil && result.Errors > 0 {
		err = fmt.Errorf("%d writes failed", result.Errors)
	}
	return result.OpsPerSecond, errors.Join(err, target.close())
}

var jobsPerSecond = regexp.MustCompile(`(\d+) a second`)

// jobRate runs the BullMQ example, which fails unless each job completes once.
func (c *protocolComparison) jobRate(ctx context.Context, address string) (float64, error) {
	out, _, err := proc.Output(ctx, "node", c.opts.bullMQ, "redis://"+address, "5000")
	rate := jobsPerSecond.FindSubmatch(out)
	if err != nil || rate == nil {
		return 0, errors.Join(err, fmt.Errorf("the example, which needs `npm ci`, printed %q", out))
	}
	return strconv.ParseFloat(string(rate[1]), 64)
}

// collections are the keys that redis-benchmark's tests write, and the commands that count their members.
var collections = map[string]struct{ key, count string }{"hset": {"myhash", "HLEN"}, "lpush": {"mylist", "LLEN"},
	"sadd": {"myset", "SCARD"}, "zadd": {"myzset", "ZCARD"}}

// memberBytes fills a collection, and returns its MEMORY USAGE for each member.
func (c *protocolComparison) memberBytes(ctx context.Context, address, test string) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	control, collection := newRedisClient(address, 1), collections[test]
	defer control.Close()
	if err := control.Del(ctx, collection.key).Err(); err != nil {
		return 0, err
	}
	if _, err := c.run(ctx, address, test, 16, protocolMembers, 1<<30); err != nil {
		return 0, err
	}
	bytes, err := control.MemoryUsage(ctx, collection.key, 0).Result()
	members, countErr := control.Do(ctx, collection.count, collection.key).Int64()
	return float64(bytes) / float64(members), errors.Join(err, countErr)
}
