// Command redissuite runs Redis 7.2's own Tcl tests against a server, and counts the cases that pass.
//
//	go run ./bench/redissuite -source ~/redis-7.2.6 -address 127.0.0.1:7379
//
// The suite deletes all of the server's keys. It comes from a checkout of Redis, of which nothing is in this
// repository. hooks.tcl makes it go on after a case that fails or hangs.
//
// A case is not counted if it needs Redis's internals, whether it would pass or not: if the suite gives it one of
// deniedTags or marks it as unfit for an external server, or if it sends one of internalCommands.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"text/tabwriter"
)

const (
	allUnits = "type/string type/incr type/hash type/list type/list-2 type/list-3 type/set type/zset type/stream " +
		"type/stream-cgroups keyspace expire scan multi bitops bitfield pubsub pubsubshard tracking protocol sort " +
		"dump hyperloglog geo scripting"

	deniedTags = "-needs:debug -needs:pfdebug -needs:repl -repl -needs:save -needs:config-maxmemory -slow"
	// internalCommands is a Tcl regular expression for the beginning of a command, in lower case.
	internalCommands = `^(debug|pfdebug|pfselftest|function|fcall(_ro)?|p?sync|replicaof|slaveof|` +
		`object (encoding|refcount))\M`
)

func main() {
	var s suite
	flag.StringVar(&s.source, "source", "", "a checkout of Redis 7.2")
	flag.StringVar(&s.address, "address", "", "host:port of the server, ALL OF WHOSE KEYS ARE DELETED")
	flag.BoolVar(&s.cluster, "cluster", false, "the server speaks Redis Cluster, and serves all slots")
	units := flag.String("units", allUnits, "the files to run, under tests/unit")
	percentMin := flag.Float64("percent", 95, "fail if fewer than this share of the counted cases pass")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, s, strings.Fields(*units), *percentMin); err != nil {
		fmt.Fprintln(os.Stderr, "redissuite:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, s suite, units []string, percentMin float64) error {
	if s.source == "" || s.address == "" {
		return errors.New("-source and -address are required")
	}
	var results []result
	for _, unit := range units {
		fmt.Fprintln(os.Stderr, "running", unit)
		more, err := s.run(ctx, unit)
		if err != nil {
			return fmt.Errorf("%s: %w", unit, err)
		}
		results = append(results, more...)
	}
	if percent := report(os.Stdout, units, results); percent < percentMin {
		return fmt.Errorf("%.1f %% passed, expected at least %g %%", percent, percentMin)
	}
	return nil
}

// report prints the failures and a table, and returns the percentage of the counted cases that passed.
func report(out io.Writer, units []string, results []result) float64 {
	const total = "total"
	counts := make(map[[2]string]int) // by unit and outcome
	for _, r := range results {
		counts[[2]string{r.unit, r.outcome}]++
		counts[[2]string{total, r.outcome}]++
		if r.outcome == failed {
			fmt.Fprintf(out, "FAIL %s: %s\n     %s\n", r.unit, r.name, r.message)
		}
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "\nunit\tpassed\tfailed\tsend internal commands\tcases or blocks skipped by tag\t")
	for _, unit := range append(units, total) {
		fmt.Fprint(table, unit, "\t")
		for _, outcome := range []string{passed, failed, internals, skipped} {
			fmt.Fprint(table, counts[[2]string{unit, outcome}], "\t")
		}
		fmt.Fprintln(table)
	}
	table.Flush()
	good := counts[[2]string{total, passed}]
	counted := good + counts[[2]string{total, failed}]
	percent := 100 * float64(good) / float64(max(counted, 1))
	fmt.Fprintf(out, "\n%d of %d cases passed (%.1f %%)\n", good, counted, percent)
	return percent
}
