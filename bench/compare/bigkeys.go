package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
)

const (
	// bigKeyCaseMax is how long the measured part of a case may take in one system.
	bigKeyCaseMax = time.Minute
	// quickDivisor shrinks the cases under -quick.
	quickDivisor = 100
)

// bigKeyResult is what a case has cost one system.
type bigKeyResult struct {
	// cpu is the mean of the replicas, and cpuMax that of the busiest.
	wall, cpu, cpuMax time.Duration
	// seen is what the case has returned or, if it has no figures, why.
	seen     string
	measured bool
}

// bigKeyRows measures each case once, in Ostraka and in the single Redis.
func (c *protocolComparison) bigKeyRows(ctx context.Context, progress io.Writer) error {
	var replicas []int
	for _, node := range c.cluster.Nodes() {
		replicas = append(replicas, node.Pid())
	}
	if c.opts.quick {
		fmt.Fprintf(c.table, "A smoke test, at 1/%d of the sizes that are named.\n", quickDivisor)
	}
	fmt.Fprintf(c.table, "Ostraka / Redis %s\twall ms\tratio\tCPU ms a replica\tratio\tbusiest replica\tresult\n",
		c.replicated.version)
	for _, test := range bigKeyCases {
		fmt.Fprintln(progress, test.name)
		theirs, err := c.runBigKeyCase(ctx, test, c.single, []int{c.pids[c.single]})
		if err != nil {
			return fmt.Errorf("%s, in Redis: %w", test.name, err)
		}
		ours, err := c.runBigKeyCase(ctx, test, c.ours, replicas)
		if err != nil {
			return fmt.Errorf("%s, in Ostraka: %w", test.name, err)
		}
		fmt.Fprintln(c.table, bigKeyRow(test.name, ours, theirs))
	}
	return nil
}

func bigKeyRow(name string, ours, theirs bigKeyResult) string {
	figures := "-\t-\t-\t-\t-"
	if ours.measured && theirs.measured {
		both := func(a, b time.Duration) string {
			return fmt.Sprintf("%.1f / %.1f\t%.1f", 1000*a.Seconds(), 1000*b.Seconds(), a.Seconds()/b.Seconds())
		}
		figures = fmt.Sprintf("%s\t%s\t%.1f", both(ours.wall, theirs.wall), both(ours.cpu, theirs.cpu),
			ours.cpuMax.Seconds()/theirs.cpu.Seconds())
	}
	return fmt.Sprintf("%s\t%s\t%s / %s", name, figures, ours.seen, theirs.seen)
}

// runBigKeyCase prepares, measures and removes a case. An error reply or a timeout is a result.
func (c *protocolComparison) runBigKeyCase(ctx context.Context, test bigKeyCase, address string,
	pids []int) (r bigKeyResult, err error) {
	load := bigKeyLoad{ctx: ctx, divisor: 1, Client: goredis.NewClient(&goredis.Options{Addr: address, DB: test.database,
		Protocol: 2, PoolSize: 1, PipelinePoolSize: -1, ReadTimeout: 2 * bigKeyCaseMax, MaxRetries: -1})}
	defer load.Close()
	if c.opts.quick {
		load.divisor = quickDivisor
	}
	if err = load.Ping(ctx).Err(); err == nil && test.prepare != nil {
		err = test.prepare(&load)
	}
	if err == nil {
		err = c.settle(ctx)
	}
	if err == nil {
		r, err = measureBigKeyCase(load, test, pids)
	}
	if r, err = explainFailure(r, err); err != nil || test.keep {
		return r, err
	}
	return r, load.FlushDB(ctx).Err()
}

// settle waits for the work that a preparation has left to followers and background tasks.
func (c *protocolComparison) settle(ctx context.Context) error {
	if c.opts.quick {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, verifyMax)
	defer cancel()
	if _, err := c.cluster.AwaitStatus(ctx, cluster.Converged); err != nil {
		return err
	}
	_, err := awaitQuiet(ctx, c.opts.noiseMax)
	return err
}

// explainFailure turns an error that is the system's answer to a case into a result.
func explainFailure(r bigKeyResult, err error) (bigKeyResult, error) {
	if _, replied := errors.AsType[goredis.Error](err); replied {
		return bigKeyResult{seen: fmt.Sprintf("refused (%v)", err)}, nil
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return bigKeyResult{seen: "timed out"}, nil
	}
	return r, err
}

func measureBigKeyCase(load bigKeyLoad, test bigKeyCase, pids []int) (r bigKeyResult, err error) {
	ctx := load.ctx
	var cancel context.CancelFunc
	load.ctx, cancel = context.WithTimeout(ctx, bigKeyCaseMax)
	defer cancel()
	before, err := cpuTimes(pids)
	if err != nil {
		return r, err
	}
	began := time.Now()
	if r.seen, err = test.run(&load); err != nil {
		return r, err
	}
	r.wall, r.measured = time.Since(began), true
	// Followers apply the last command later than the leader. A longer wait would count more of their idle work.
	if err := rest(ctx, min(r.wall, time.Second)); err != nil {
		return r, err
	}
	used, err := cpuTimes(pids)
	if err != nil {
		return r, err
	}
	for i := range used {
		used[i] -= before[i]
		r.cpu += used[i] / time.Duration(len(used))
	}
	r.cpuMax = slices.Max(used)
	return r, nil
}

func cpuTimes(pids []int) (times []time.Duration, err error) {
	times = make([]time.Duration, len(pids))
	for i, pid := range pids {
		if times[i], err = proc.CPUTime(pid); err != nil {
			return nil, err
		}
	}
	return times, nil
}
