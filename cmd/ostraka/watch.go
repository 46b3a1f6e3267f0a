package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
)

// changes is a running watch: a *client.Watch, or a test's stand-in.
type changes interface {
	Changes(context.Context) iter.Seq2[client.Change, error]
	Token() client.Token
	Close() error
}

// clusterClient is a client whose watches a test can stand in for.
type clusterClient struct{ *client.Client }

func (c clusterClient) Watch(ctx context.Context, keys client.KeyRange, opts ...client.WatchOption) (changes, error) {
	w, err := c.Client.Watch(ctx, keys, opts...)
	if err != nil {
		return nil, err
	}
	return w, nil
}

func (a *app) watchCommand() *cobra.Command {
	var k keyFlags
	var asJSON, exact, previous bool
	var from string
	var limit int
	cmd := &cobra.Command{
		Use:   "watch [PREFIX]",
		Short: "Print changes to keys as they happen",
		Long: `Prints every change to the keys that begin with PREFIX, or to all keys, exactly once and in order for
each key. A line is "set<TAB>key<TAB>value", "delete<TAB>key" or "expire<TAB>key", or JSON with --json. Keys and
values with unprintable characters are quoted. The watch survives node failures. Ctrl-C or SIGTERM ends it with exit
code 0.

A resume token is printed on stderr at the start and end, and in every JSON line: --from TOKEN continues after it.
Nodes keep only recent changes. If the token is too old, the exit code is 1 and stderr has the oldest token that
still works.`,
		Example: `  ostraka watch user:
  ostraka watch --key config --previous --json
  ostraka watch user: --from AWVx…`,
		Args: argumentCount(0, 1),
	}
	k.add(cmd)
	addJSON(cmd, &asJSON)
	flags := cmd.Flags()
	flags.BoolVar(&exact, "key", false, "watch one key instead of a prefix")
	flags.BoolVar(&previous, "previous", false, "also print the previous value")
	flags.StringVar(&from, "from", "", "resume after this `token` of an earlier watch")
	flags.IntVar(&limit, "limit", 0, "stop after `n` changes")
	return a.longCommand(cmd, func(args []string) (call, error) {
		keys, err := watchedKeys(&k, args, exact)
		switch {
		case err != nil:
			return nil, err
		case limit < 0:
			return nil, usagef("--limit must not be negative")
		}
		if hint := globHint(keys.Start, "watch"); hint != "" && !exact && isTerminal(a.err) {
			a.say("note: %s", hint)
		}
		var options []client.WatchOption
		if previous {
			options = append(options, client.WithPrevious())
		}
		if cmd.Flags().Changed("from") {
			options = append(options, client.From(client.Token(from)))
		}
		return func(ctx context.Context, kv keyValue) error {
			w, err := kv.Watch(ctx, keys, options...)
			if err != nil {
				return err
			}
			defer w.Close()
			return a.watch(ctx, w, changePrinter{out: a.out, asJSON: asJSON, previous: previous}, limit)
		}, nil
	})
}

func watchedKeys(k *keyFlags, args []string, exact bool) (client.KeyRange, error) {
	if len(args) == 0 {
		if exact {
			return client.KeyRange{}, usagef("--key needs a key")
		}
		return client.All(), nil
	}
	key, err := k.key(args[0])
	switch {
	case err != nil:
		return client.KeyRange{}, err
	case !exact:
		return client.Prefix(key), nil
	case len(key) == 0:
		return client.KeyRange{}, usagef("a key must not be empty")
	}
	return client.Key(key), nil
}

// watch prints changes until the limit or a signal. It then prints the token to resume from, unless the cluster
// has refused that position.
func (a *app) watch(ctx context.Context, w changes, p changePrinter, limit int) error {
	a.say("watching from %s", w.Token())
	behind, err := p.follow(ctx, w, limit)
	if invalid, ok := errors.AsType[*client.InvalidError](err); ok && invalid.Field == "token" {
		// Not a usage error: the shard is behind a position that was valid.
		return hintedError{errors.New(invalid.Message),
			"read the current values with `ostraka scan`, and watch again without --from"}
	}
	if errors.Is(err, client.ErrWrongCluster) {
		return err
	}
	a.say("go on with --from %s", behind)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

type changePrinter struct {
	out              io.Writer
	asJSON, previous bool
}

// follow returns the place behind the last change that it printed, or where a watch that was too late can begin again.
func (p changePrinter) follow(ctx context.Context, w changes, limit int) (behind client.Token, err error) {
	behind = w.Token()
	for c, err := range w.Changes(ctx) {
		if compacted, ok := errors.AsType[*client.CompactedError](err); ok {
			return compacted.Restart, err
		}
		next := w.Token()
		if err != nil {
			return next, err
		}
		if err := p.print(c, next); err != nil {
			return behind, err
		}
		behind = next
		if limit--; limit == 0 {
			break
		}
	}
	return behind, nil
}

// changeLine is a change as JSON. Bytes that are not UTF-8 are in the members with _base64.
type changeLine struct {
	Change         string       `json:"change"`
	Key            *string      `json:"key,omitempty"`
	KeyBase64      *string      `json:"key_base64,omitempty"`
	Value          *string      `json:"value,omitempty"`
	ValueBase64    *string      `json:"value_base64,omitempty"`
	Type           string       `json:"type,omitempty"`
	Version        uint64       `json:"version"`
	TimeMillis     int64        `json:"time_ms"`
	TTLMillis      int64        `json:"ttl_ms,omitempty"`
	Previous       *string      `json:"previous,omitempty"`
	PreviousBase64 *string      `json:"previous_base64,omitempty"`
	PreviousAt     uint64       `json:"previous_version,omitempty"`
	Token          client.Token `json:"token"`
}

func (p changePrinter) print(c client.Change, token client.Token) error {
	if !p.asJSON {
		return p.printText(c)
	}
	line := changeLine{Change: c.Kind.String(), Version: c.Version, TimeMillis: c.Time.UnixMilli(),
		TTLMillis: c.TTL.Milliseconds(), Token: token}
	line.Key, line.KeyBase64 = records.PlainOrCoded(c.Key)
	if line.Type = c.Type; c.Kind == client.ChangeSet && c.Type == "" {
		line.Value, line.ValueBase64 = records.PlainOrCoded(c.Value)
	}
	if c.Previous != nil {
		line.PreviousAt = c.Previous.Version
		if p.previous {
			line.Previous, line.PreviousBase64 = records.PlainOrCoded(c.Previous.Value)
		}
	}
	return encodeJSON(p.out, line)
}

// printText prints a line of "kind<TAB>key", the value of a set, and with previous the value before, or "-" for none.
func (p changePrinter) printText(c client.Change) error {
	line := c.Kind.String() + "\t" + printable(c.Key)
	if c.Type != "" {
		line += "\t(" + c.Type + ")"
	} else if c.Kind == client.ChangeSet {
		line += "\t" + printable(c.Value)
	}
	if p.previous {
		before := "-"
		if c.Previous != nil {
			before = printable(c.Previous.Value)
		}
		line += "\t" + before
	}
	_, err := fmt.Fprintln(p.out, line)
	return err
}
