package main

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/bench"
	"github.com/ostraka-db/ostraka/client"
)

const benchLong = `Sends writes and reads of random keys, and prints throughput and latency.

By default each client sends its next call when the last one has returned. That
finds the peak throughput, but hides stalls. With --rate, calls start on a fixed
schedule, and latency counts from the scheduled time. If the load has reads, all
keys are written first.

Each run uses a key prefix of its own that no key had before: "bench:" and a
random ID, or only the ID if the keys are too short. The prefix counts toward
--key-size. The run deletes its keys when it ends, also after Ctrl-C or an
error, unless --keep is given. It writes and deletes no other key, but a cluster
with an eviction policy may evict other keys to make room.`

// benchFlags are the flags of bench.
type benchFlags struct {
	connection connection
	load       bench.Config
	reads      readLevel
	keep, json bool
}

func (a *app) benchCommand() *cobra.Command {
	f := benchFlags{load: bench.DefaultConfig()}
	cfg := &f.load
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput and latency",
		Long:  benchLong,
		Example: `  ostraka bench
  ostraka bench --clients 256 --writes 0.1 --value-size 4KiB --duration 30s
  ostraka bench --rate 20000 --writes 0.5 --json`,
		Args: cobra.NoArgs,
	}
	cmd.AddCommand(a.benchFailoverCommand())
	f.connection.flags(cmd, "each call")
	flags := cmd.Flags()
	flags.IntVar(&cfg.Clients, "clients", cfg.Clients, "number of concurrent clients")
	flags.DurationVar(&cfg.Duration, "duration", cfg.Duration, "how long to measure")
	flags.DurationVar(&cfg.WarmUp, "warm-up", cfg.WarmUp, "how long to run the load before measuring")
	flags.IntVar(&cfg.Keys, "keys", cfg.Keys, "number of different keys")
	flags.IntVar(&cfg.KeySize, "key-size", cfg.KeySize, "`bytes` per key, prefix included")
	flags.IntVar(&cfg.ValueSize, "value-size", cfg.ValueSize, "`bytes` per value, such as 128 or 4KiB")
	flags.Float64Var(&cfg.Writes, "writes", cfg.Writes, "fraction of calls that write, 0 to 1")
	f.reads.add(flags)
	flags.IntVar(&cfg.Batch, "batch", cfg.Batch, "keys per call")
	flags.Float64Var(&cfg.Rate, "rate", cfg.Rate, "keys per second; 0: as fast as possible")
	flags.Uint64Var(&cfg.Seed, "seed", cfg.Seed, "seed for key numbers and values")
	flags.BoolVar(&f.keep, "keep", false, "leave the run's keys in the cluster")
	addJSON(cmd, &f.json)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg.Preload = cfg.Writes < 1
		return a.bench(cmd.Context(), f)
	}
	return cmd
}

func (a *app) bench(ctx context.Context, f benchFlags) error {
	reads, err := f.reads.options()
	if err != nil {
		return err
	}
	if err := f.load.ValidateShared(); err != nil { // before a cluster is needed
		return err
	}
	cl, err := client.New(ctx, f.connection.endpoints, f.connection.options()...)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := a.pinned.check(f.connection, cl.ClusterID()); err != nil {
		return err
	}
	// A --timeout so short that the load fails must not make the clean-up fail too.
	patient := f.connection
	patient.timeout = max(patient.timeout, client.DefaultTimeout)
	housekeeper, err := client.New(ctx, patient.endpoints, patient.options()...)
	if err != nil {
		return err
	}
	defer housekeeper.Close()

	// Neither a closed pipe nor a closed terminal may end the process before it has removed its keys.
	outliveReaders()
	if !signal.Ignored(syscall.SIGHUP) {
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	keys, err := bench.Reserve(ctx, housekeeper, f.load)
	if err != nil {
		return err
	}
	f.load.KeyPrefix = keys.Prefix()
	if a.progress {
		f.load.Progress = a.showBench
	}
	if f.keep {
		a.say("using the key prefix %s (the keys will be kept)", keys.Prefix())
		return a.measure(ctx, f, keys.Target(cl, reads...))
	}
	a.say("using the key prefix %s (the keys will be deleted)", keys.Prefix())
	err = a.measure(ctx, f, keys.Target(cl, reads...))
	removeErr := keys.Remove(context.WithoutCancel(ctx), patient.timeout, f.load.Progress)
	a.clearProgress()
	if removeErr != nil { // not wrapped: the advice for its kind, such as "nothing was changed", would be wrong
		return errors.Join(err, fmt.Errorf("some keys were not deleted (%v): `ostraka del --prefix %s` deletes them",
			removeErr, keys.Prefix()))
	}
	return err
}

// measure runs the load and prints its result, also that of an interrupted run.
func (a *app) measure(ctx context.Context, f benchFlags, target bench.Target) error {
	result, err := bench.Run(ctx, f.load, target)
	a.clearProgress()
	if result.Ops+result.Errors == 0 {
		return err // nothing was measured
	}
	if result.FirstError != nil {
		a.say("%d operations failed; the first error: %v", result.Errors, result.FirstError)
	}
	print := a.printBench
	if f.json {
		print = func(r bench.Result) error { return a.printJSON(r) }
	}
	if printErr := print(result); printErr != nil {
		return printErr
	}
	if err == nil && result.Ops == 0 {
		return result.FirstError
	}
	return err
}

func (a *app) clearProgress() {
	if a.progress {
		fmt.Fprint(unescaped(a.err), clearLine)
	}
}

// clearLine erases a terminal's current line.
const clearLine = "\r\x1b[K"

// showBench draws the live line.
func (a *app) showBench(p bench.Progress) {
	of := ""
	if p.Total > 0 {
		of = " of " + p.Total.String()
	}
	fmt.Fprintf(unescaped(a.err), "%s%s %s%s: %.0f/s, %d done, %d failed",
		clearLine, p.Phase, p.Elapsed.Round(time.Second), of, p.OpsPerSecond, p.Ops, p.Errors)
}

func (a *app) printBench(r bench.Result) error {
	t := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "operations\t%d in %.2f s\n", r.Ops, r.Seconds)
	fmt.Fprintf(t, "throughput\t%.0f per second\n", r.OpsPerSecond)
	fmt.Fprintf(t, "failed\t%d\n", r.Errors)
	for _, row := range []struct {
		name   string
		micros int64
	}{{"p50", r.Latency.P50}, {"p90", r.Latency.P90}, {"p99", r.Latency.P99}, {"p99.9", r.Latency.P999}, {"max", r.Latency.Max}} {
		fmt.Fprintf(t, "latency %s\t%s\n", row.name, time.Duration(row.micros)*time.Microsecond)
	}
	return t.Flush()
}
