package main

import (
	"encoding/base64"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ostraka-db/ostraka/client"
)

// keyFlags are those of commands that name keys.
type keyFlags struct{ base64 bool }

func (k *keyFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&k.base64, "key-base64", false, "keys on the command line are in base64")
}

func (k *keyFlags) key(arg string) ([]byte, error) {
	if !k.base64 {
		return []byte(arg), nil
	}
	key, err := base64.StdEncoding.DecodeString(arg)
	if err != nil {
		return nil, usagef("key %q: %w", arg, err)
	}
	return key, nil
}

func (k *keyFlags) keys(args []string) ([][]byte, error) {
	keys := make([][]byte, len(args))
	for i, arg := range args {
		var err error
		if keys[i], err = k.key(arg); err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// about names the key that an error is about.
func about(key []byte, err error) error {
	if err == nil {
		return nil
	}
	const shown = 200
	if len(key) > shown {
		return fmt.Errorf("%s… (%d bytes): %w", printable(key[:shown]), len(key), err)
	}
	return fmt.Errorf("%s: %w", printable(key), err)
}

// valueBytesMost is the highest limit on values that a cluster can have.
const valueBytesMost = 64 << 20

// value is an argument's bytes, or stdin for "-". It stops reading once no cluster would accept the value.
func (a *app) value(arg string) ([]byte, error) {
	if arg != "-" {
		return []byte(arg), nil
	}
	value, err := io.ReadAll(io.LimitReader(a.stdin(), valueBytesMost+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("reading the value from stdin: %w", err)
	case len(value) > valueBytesMost:
		return nil, fmt.Errorf("the value on stdin: %w", &client.LimitError{Limit: "value_bytes_max",
			Max: valueBytesMost})
	}
	return value, nil
}

func addJSON(cmd *cobra.Command, asJSON *bool) {
	cmd.Flags().BoolVar(asJSON, "json", false, "print JSON")
}

// readFlags are those of commands that read.
type readFlags struct {
	stale   bool
	level   readLevel
	atLeast string
	orFail  bool
}

func (r *readFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	r.level.add(flags)
	flags.BoolVar(&r.stale, "stale", false, "short for --read-level stale")
	flags.StringVar(&r.atLeast, "at-least", "", "see at least the state of this `token`, from an earlier --json output")
	flags.BoolVar(&r.orFail, "or-fail", false,
		"exit with 5 instead of asking the leader if no replica is recent enough")
	cmd.MarkFlagsMutuallyExclusive("stale", "read-level")
}

func (r *readFlags) options() ([]client.ReadOption, error) {
	if r.stale {
		r.level.name = levelStale
	}
	o, err := r.level.options()
	if r.atLeast != "" {
		o = append(o, client.AtLeast(client.ReadToken(r.atLeast)))
	}
	if r.orFail {
		o = append(o, client.OrFail())
	}
	return o, err
}

// readLevel is what --read-level and --max-age ask for.
type readLevel struct {
	name   string
	maxAge time.Duration
}

const (
	levelLinearizable = "linearizable"
	levelLease        = "lease"
	levelStale        = "stale"
)

func (l *readLevel) add(flags *pflag.FlagSet) {
	flags.StringVar(&l.name, "read-level", levelLinearizable, "`level` of consistency: linearizable sees every "+
		"acknowledged write; lease does too if clock rates agree, and needs --lease-reads on the nodes; "+
		"stale reads any replica")
	flags.DurationVar(&l.maxAge, "max-age", 0, "for stale reads: how old the data may be (default no bound)")
}

func (l *readLevel) options() ([]client.ReadOption, error) {
	switch {
	case l.maxAge != 0 && l.name != levelStale:
		return nil, usagef("--max-age needs --read-level stale")
	case l.maxAge < 0:
		return nil, usagef("--max-age must not be negative")
	case l.name == levelLinearizable:
		return nil, nil
	case l.name == levelLease:
		return []client.ReadOption{client.ByLease()}, nil
	case l.name == levelStale && l.maxAge > 0:
		return []client.ReadOption{client.StaleWithin(l.maxAge)}, nil
	case l.name == levelStale:
		return []client.ReadOption{client.Stale()}, nil
	}
	return nil, usagef("--read-level is linearizable, lease or stale, not %q", l.name)
}
