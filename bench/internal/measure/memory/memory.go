// Package memory holds the memory engine beside Redis, with the same keys and values. It has two parts:
//
//	store    alone, in processes of this program's own: what a key takes, what operations, garbage collections and snapshots cost, and
//	         what is left of the memory after overwrites, deletes and expiries
//	servers  a real node, and Redis: resident memory, how long a restart takes, and what a snapshot costs the node's callers
//
// As in:
//
//	make bench-memory                      4 million keys of 16 bytes, values of 128; about ten minutes, 3 GB of memory and 4 of disk
//	make bench-memory MEMORY='-keys 100000 -only store -json'
//
// Redis is started on a loopback port, with persistence off but for one SAVE, and ended again.
package memory

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
)

type options struct {
	keys       int
	valueBytes int
	writeRate  int
	rounds     int
	only       string
	binary     string
	redis      string
	json       bool
	child      string
	dir        string
}

// Main runs the measurement.
func Main() {
	log.SetFlags(0)
	log.SetPrefix("memory: ")
	var o options
	redis, _ := exec.LookPath("redis-server")
	flag.IntVar(&o.keys, "keys", 4_000_000, "`number` of keys")
	flag.IntVar(&o.valueBytes, "value-size", 128, "`bytes` of a value")
	flag.IntVar(&o.writeRate, "write-rate", 100_000, "overwrites a `second` during a snapshot of the store alone; 0: as many as go")
	flag.IntVar(&o.rounds, "rounds", 5, "`number` of restarts and of snapshots, of which the median is shown")
	flag.StringVar(&o.only, "only", "", "one `part`: store or servers")
	flag.StringVar(&o.binary, "binary", "./ostraka", "the ostraka `executable`")
	flag.StringVar(&o.redis, "redis-server", redis, "Redis's `executable`; empty: go without")
	flag.BoolVar(&o.json, "json", false, "print JSON")
	flag.StringVar(&o.child, "child", "", "for this program's own use")
	flag.StringVar(&o.dir, "dir", "", "`folder` in which a temporary one is made for snapshots and logs")
	flag.Parse()
	switch {
	case o.keys < 1 || o.rounds < 1 || o.valueBytes < 1:
		log.Fatal("-keys, -rounds and -value-size must be at least 1")
	case o.only != "" && o.only != "store" && o.only != "servers":
		log.Fatalf("-only %s: there are store and servers", o.only)
	}
	if err := run(o); err != nil {
		log.Fatal(err)
	}
}

func run(o options) error {
	switch o.child {
	case "":
		return compare(o)
	case "fill":
		return printJSON(fillAndMeasure(o))
	case "load":
		return printJSON(loadAndMeasure(o))
	case "churn", "drift":
		return printJSON(churnAndMeasure(o, o.child == "drift"))
	}
	return fmt.Errorf("no child %q", o.child)
}

func printJSON[T any](figure T, err error) error {
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(figure)
}

func compare(o options) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if o.dir, err = os.MkdirTemp(o.dir, "ostraka-memory-"); err != nil {
		return err
	}
	defer os.RemoveAll(o.dir)
	r := report{Keys: o.keys, KeyBytes: keyBytes, ValueBytes: o.valueBytes}
	if o.only != "servers" {
		if err := r.measureStore(o); err != nil {
			return err
		}
	}
	if o.only != "store" {
		if err := r.measureServers(ctx, o); err != nil {
			return err
		}
	}
	if o.json {
		return printJSON(r, nil)
	}
	r.print()
	return nil
}

func (r *report) measureStore(o options) error {
	for _, child := range []struct {
		name   string
		figure any
	}{{"fill", &r.Store}, {"load", &r.Load}, {"churn", &r.Churn}, {"drift", &r.Drift}} {
		log.Printf("the store: %s", child.name)
		if err := o.runChild(child.name, child.figure); err != nil {
			return fmt.Errorf("%s: %w", child.name, err)
		}
	}
	return os.Remove(o.snapshotPath())
}

// runChild runs this program in a process of its own, whose memory is that of one store.
func (o options) runChild(name string, figure any) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self, "-child", name, "-dir", o.dir, "-keys", fmt.Sprint(o.keys), "-value-size", fmt.Sprint(o.valueBytes),
		"-write-rate", fmt.Sprint(o.writeRate), "-rounds", fmt.Sprint(o.rounds))
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	return json.Unmarshal(out, figure)
}

func (o options) snapshotPath() string { return filepath.Join(o.dir, "store.snapshot") }
