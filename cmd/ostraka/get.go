package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/ostraka-db/ostraka/client"
)

// reader is what a command that reads the keys in its arguments does with them.
type reader func(ctx context.Context, kv keyValue, keys [][]byte, options []client.ReadOption, asJSON bool) error

// readCommand completes a command whose arguments are keys to read.
func (a *app) readCommand(cmd *cobra.Command, read reader) *cobra.Command {
	var k keyFlags
	var r readFlags
	var asJSON bool
	k.add(cmd)
	r.add(cmd)
	addJSON(cmd, &asJSON)
	return a.keyCommand(cmd, func(args []string) (call, error) {
		keys, err := k.keys(args)
		options, levelErr := r.options()
		return func(ctx context.Context, kv keyValue) error {
			return read(ctx, kv, keys, options, asJSON)
		}, errors.Join(err, levelErr)
	})
}

func (a *app) getCommand(cmd *cobra.Command) *cobra.Command {
	cmd.Args = argumentCount(1, 1)
	return a.readCommand(cmd, a.get)
}

func (a *app) get(ctx context.Context, kv keyValue, keys [][]byte, options []client.ReadOption, asJSON bool) error {
	v, err := kv.Get(ctx, keys[0], options...)
	if errors.Is(err, client.ErrWrongType) {
		if info, _ := kv.TTL(ctx, keys[0], options...); info.Type != "" {
			command := howToRead(info.Type, keys[0])
			err = hintedError{err, fmt.Sprintf("read the %s with `ostraka do %s`", info.Type, command)}
		}
	}
	switch {
	case err != nil:
		return about(keys[0], err)
	case asJSON:
		return printItem(a.out, true, keys[0], v)
	}
	return a.printValue(v.Value)
}

// printValue prints exactly the value, except that a terminal's prompt gets a line of its own.
func (a *app) printValue(value []byte) error {
	_, err := a.out.Write(value)
	if err == nil && isTerminal(a.out) && !bytes.HasSuffix(value, []byte("\n")) {
		return a.print("")
	}
	return err
}

func (a *app) mgetCommand() *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "mget KEY…",
		Short: "Print several keys and their values",
		Long: `Prints a line "key<TAB>value" for each key that exists, in the order given, or a JSON line with
--json. Keys and values with unprintable characters are quoted. Missing keys are named on stderr, and the exit code
is then 3. The keys are read separately, not from one snapshot.`,
		Example: "  ostraka mget a b c\n  ostraka mget a b c --json",
		Args:    argumentCount(1, unlimited),
	}, a.mget)
}

func (a *app) mget(ctx context.Context, kv keyValue, keys [][]byte, options []client.ReadOption, asJSON bool) error {
	out := bufio.NewWriter(a.out)
	var missing, failed error
	for i, result := range kv.MultiGet(ctx, keys, options...) {
		switch err := about(keys[i], result.Err); {
		case errors.Is(err, client.ErrNotFound):
			missing = errors.Join(missing, err)
		case err != nil:
			failed = errors.Join(failed, err)
		default:
			if err := printItem(out, asJSON, keys[i], result.Value); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(failed, out.Flush()); err != nil { // a failure outranks a missing key
		return err
	}
	return missing
}

func (a *app) ttlCommand() *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:   "ttl KEY",
		Short: "Print a key's remaining time to live",
		Long: `Prints the time until the key expires, or "none". --json adds its version and size, or a collection's
type and length. Exits with 3 if the key does not exist.`,
		Example: "  ostraka ttl session\n  ostraka ttl session --json",
		Args:    argumentCount(1, 1),
	}, a.ttl)
}

func (a *app) ttl(ctx context.Context, kv keyValue, keys [][]byte, options []client.ReadOption, asJSON bool) error {
	info, err := kv.TTL(ctx, keys[0], options...)
	switch {
	case err != nil:
		return about(keys[0], err)
	case !asJSON:
		return a.print(readableTTL(info.TTL))
	}
	return a.printJSON(struct {
		TTLMillis  int64            `json:"ttl_ms,omitempty"`
		Version    uint64           `json:"version"`
		ValueBytes int64            `json:"value_bytes"`
		Type       string           `json:"type,omitempty"`
		Length     int64            `json:"length,omitempty"`
		Token      client.ReadToken `json:"token,omitempty"`
	}{info.TTL.Milliseconds(), info.Version, info.Size, info.Type, info.Length, info.Token()})
}

func (a *app) existsCommand() *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "exists KEY…",
		Short:   "Check whether keys exist",
		Long:    "Prints how many of the keys exist, without fetching values. Exits with 3 unless all of them do.",
		Example: "  ostraka exists greeting\n  if ostraka exists a b >/dev/null; then echo both; fi",
		Args:    argumentCount(1, unlimited),
	}, a.exists)
}

func (a *app) exists(ctx context.Context, kv keyValue, keys [][]byte, options []client.ReadOption, asJSON bool) error {
	found := make([]bool, len(keys))
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(64)
	for i, key := range keys {
		calls.Go(func() error {
			_, err := kv.TTL(ctx, key, options...)
			if found[i] = err == nil; errors.Is(err, client.ErrNotFound) {
				return nil
			}
			return about(key, err)
		})
	}
	if err := calls.Wait(); err != nil {
		return err
	}
	count := len(slices.DeleteFunc(found, func(exists bool) bool { return !exists }))
	text := strconv.Itoa(count)
	if asJSON {
		text = fmt.Sprintf(`{"exists":%d}`, count)
	}
	if err := a.print(text); err != nil || count == len(keys) {
		return err
	}
	return toldError(exitNotFound)
}

func (a *app) pingCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "ping",
		Short: "Check that the cluster is serving",
		Long: `Prints PONG once every shard has answered a linearizable read. It waits up to --timeout for a cluster
that is starting, and then exits with 5.`,
		Example: "  ostraka ping\n  ostraka ping --timeout 60 --json",
		Args:    cobra.NoArgs,
	}
	addJSON(cmd, &asJSON)
	return a.keyCommand(cmd, func([]string) (call, error) {
		return func(ctx context.Context, kv keyValue) error {
			start := time.Now()
			// A scan must hear from every shard. No key is in this range, so every user may read it.
			for _, err := range kv.Scan(ctx, client.KeyRange{End: []byte{0}}, client.KeysOnly(), client.Limit(1)) {
				if err != nil {
					return err
				}
			}
			if !asJSON {
				return a.print("PONG")
			}
			return a.printJSON(struct {
				ClusterID     string `json:"cluster_id"`
				LatencyMicros int64  `json:"latency_us"`
			}{kv.ClusterID(), time.Since(start).Microseconds()})
		}, nil
	})
}
