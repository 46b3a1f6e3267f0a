// Package single measures one caller alone, against what its calls can't do without: bare gRPC echoes and a sync of the disk.
//
//	make build && go run ./bench/single -binary ./ostraka
//
// A linearizable read crosses the network twice, one hop behind the other, and so does a write, which has to be synced too; a stale read
// crosses it once. So beside the cluster run two processes that echo messages, the second behind the first, with nothing in between but gRPC's
// streams. Three more echo as a leader and its followers would, each after a sync: that is what it costs a write that all share one disk and
// a few processors. All are called in turn, a few dozen calls each, so that what disturbs the machine disturbs them alike; medians are printed.
package single

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/ostraka-db/ostraka/bench/cluster"
	"github.com/ostraka-db/ostraka/client"
)

type options struct {
	binary string
	rounds int
	calls  int
	value  int
}

// Main runs the measurement.
func Main() {
	log.SetFlags(0)
	var o options
	flag.StringVar(&o.binary, "binary", "./ostraka", "the ostraka executable")
	flag.IntVar(&o.rounds, "rounds", 150, "how often everything is called in turn")
	flag.IntVar(&o.calls, "calls", 40, "calls in a row")
	flag.IntVar(&o.value, "value-size", 128, "bytes of a value, and of what is echoed")
	listen := flag.String("echo", "", "be a process that echoes, on this `address`")
	next := flag.String("next", "", "with -echo: by way of others that do, at these `addresses`")
	file := flag.String("sync", "", "with -echo: once the message is synced to this `file`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	run := func() error { return measure(ctx, o) }
	if *listen != "" {
		run = func() error { return echo(ctx, *listen, *next, *file) }
	}
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

// subject is something that one caller does again and again.
type subject struct {
	name string
	call func(context.Context) error
	took []time.Duration
}

func (s *subject) median() time.Duration {
	slices.Sort(s.took)
	return s.took[len(s.took)/2]
}

func measure(ctx context.Context, o options) (failed error) {
	dir, err := os.MkdirTemp("", "ostraka-single-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary, err := filepath.Abs(o.binary)
	if err != nil {
		return err
	}
	c, err := cluster.Start(ctx, cluster.Options{Binary: binary, Dir: dir, Shards: 1, ServerArgs: []string{"--lease-reads"}})
	if err != nil {
		return err
	}
	defer func() { failed = errors.Join(failed, c.Close()) }()
	db, err := client.New(ctx, c.Endpoints())
	if err != nil {
		return err
	}
	defer db.Close()
	echoes, err := startEchoes(ctx, dir)
	if err != nil {
		return err
	}
	defer echoes.close()
	disk, err := openSyncer(filepath.Join(dir, "sync"))
	if err != nil {
		return err
	}
	defer disk.close()

	key, value := []byte("key"), make([]byte, o.value)
	read := func(opts ...client.ReadOption) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := db.Get(ctx, key, opts...)
			if errors.Is(err, client.ErrNotFound) { // a replica that is behind, at first
				return nil
			}
			return err
		}
	}
	write := func(ctx context.Context) error {
		_, err := db.Set(ctx, key, value)
		return err
	}
	if err := write(ctx); err != nil {
		return err
	}
	one := echoes.subject("one echo", plain, value)
	two := echoes.subject("two chained echoes", chained, value)
	sync := &subject{name: "one sync", call: func(context.Context) error { return disk.sync(value) }}
	three := echoes.subject("three echoers that sync", leader, value)
	stale := &subject{name: "stale read", call: read(client.Stale())}
	lease := &subject{name: "lease read", call: read(client.ByLease())}
	linearizable := &subject{name: "linearizable read", call: read()}
	set := &subject{name: "write", call: write}
	all := []*subject{one, two, sync, three, stale, lease, linearizable, set}
	for round := range o.rounds {
		rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] }) // each leaves threads and caches in a state of its own
		for _, s := range all {
			for range o.calls {
				began := time.Now()
				if err := s.call(ctx); err != nil {
					return fmt.Errorf("%s: %w", s.name, err)
				}
				if round > 0 { // the first one warms up
					s.took = append(s.took, time.Since(began))
				}
			}
		}
	}
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "median\tµs\tits floor\ttimes that\t")
	row := func(s *subject, floor time.Duration) {
		fmt.Fprintf(t, "%s\t%d\t", s.name, s.median().Microseconds())
		if floor > 0 {
			fmt.Fprintf(t, "%d\t%.2f\t", floor.Microseconds(), float64(s.median())/float64(floor))
		}
		fmt.Fprintln(t)
	}
	for _, s := range []*subject{one, two, sync} {
		row(s, 0)
	}
	row(three, sync.median()+two.median())
	row(stale, one.median())
	row(lease, one.median())
	row(linearizable, two.median())
	row(set, sync.median()+two.median())
	set.name = "the same, by the three echoers"
	row(set, three.median())
	return t.Flush()
}
