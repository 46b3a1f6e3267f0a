package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
)

func (a *app) setCommand(cmd *cobra.Command) *cobra.Command {
	var k keyFlags
	var in input
	var asJSON bool
	cmd.Use += " VALUE"
	cmd.Args = setArguments
	flags := cmd.Flags()
	ttl := flags.Duration("ttl", 0, "time to live; without it, the key loses any TTL that it had")
	flags.BoolVar(&in.keepTTL, "keep-ttl", false, "keep the key's current TTL")
	lease := flags.String("lease", "", "expire and delete it together with this `key`; both need the same {tag}")
	flags.BoolVar(&in.ifAbsent, "if-absent", false, "only if the key does not exist")
	flags.BoolVar(&in.ifExists, "if-exists", false, "only if the key exists")
	version := flags.Uint64("if-version", 0, "only if the key has this `version`")
	flags.BoolVar(&in.returnPrevious, "return-previous", false, "print the previous value instead of OK")
	cmd.MarkFlagsMutuallyExclusive("ttl", "keep-ttl", "lease")
	cmd.MarkFlagsMutuallyExclusive("if-absent", "if-exists", "if-version")
	k.add(cmd)
	addJSON(cmd, &asJSON)
	return a.keyCommand(cmd, func(args []string) (_ call, err error) {
		if flags.Changed("ttl") {
			in.ttl = ttl
		}
		if flags.Changed("if-version") {
			in.ifVersion = version
		}
		if flags.Changed("lease") {
			if in.lease, err = k.key(*lease); err != nil {
				return nil, err
			}
		}
		if in.key, err = k.key(args[0]); err != nil {
			return nil, err
		}
		in.value, err = a.value(args[1])
		return func(ctx context.Context, kv keyValue) error {
			result, err := kv.Set(ctx, in.key, in.value, in.setOptions()...)
			if err != nil {
				return about(in.key, err)
			}
			return a.printSet(asJSON, in.returnPrevious, result)
		}, err
	})
}

// redisSetOptions maps the options of Redis's SET to flags. An option with a unit is followed by a number.
var redisSetOptions = map[string]struct{ flag, unit string }{
	"EX": {"ttl", "s"}, "PX": {"ttl", "ms"}, "KEEPTTL": {flag: "keep-ttl"},
	"NX": {flag: "if-absent"}, "XX": {flag: "if-exists"}, "GET": {flag: "return-previous"},
}

// setArguments accepts a key and a value, and turns Redis's options after them into flags.
func setArguments(cmd *cobra.Command, args []string) error {
	for i := 2; i < len(args); i++ {
		option, known := redisSetOptions[strings.ToUpper(args[i])]
		value := "true"
		switch {
		case !known:
			return fmt.Errorf("unexpected argument %.40q (quote a value that has spaces)", args[i])
		case cmd.Flags().Changed(option.flag):
			return fmt.Errorf("%s repeats --%s", args[i], option.flag)
		case option.unit != "" && (i+1 == len(args) || !decimal.MatchString(args[i+1])):
			return fmt.Errorf("%s needs a number", args[i])
		case option.unit != "":
			i++
			value = args[i] + option.unit
		}
		if err := cmd.Flags().Set(option.flag, value); err != nil {
			return err
		}
	}
	return argumentCount(2, unlimited)(cmd, args)
}

// valueLine is a value in JSON.
type valueLine struct {
	Value       *string `json:"value,omitempty"`
	ValueBase64 *string `json:"value_base64,omitempty"`
	Version     uint64  `json:"version"`
}

func (a *app) printSet(asJSON, returnPrevious bool, r client.SetResult) error {
	switch {
	case asJSON:
		var previous *valueLine
		if r.Previous != nil {
			previous = &valueLine{Version: r.Previous.Version}
			previous.Value, previous.ValueBase64 = records.PlainOrCoded(r.Previous.Value)
		}
		return a.printJSON(struct {
			written
			Previous *valueLine `json:"previous,omitempty"`
		}{written{r.Version, r.Token()}, previous})
	case !returnPrevious:
		return a.print("OK")
	case r.Previous == nil:
		return nil
	}
	return a.printValue(r.Previous.Value)
}

func (a *app) msetCommand() *cobra.Command {
	var k keyFlags
	var ttl time.Duration
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "mset KEY VALUE [KEY VALUE]…",
		Short: "Set several keys",
		Long: `Sets several keys and prints OK. Unlike Redis's MSET it is not atomic: if some keys fail, the error
names them and the others are written. Use batch for an atomic write. If a key is repeated, its last value wins.`,
		Example: "  ostraka mset a 1 b 2\n  ostraka mset a 1 b 2 --ttl 10m",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || len(args)%2 != 0 {
				return fmt.Errorf("expected pairs of a key and a value, got %s", counted(len(args), "argument"))
			}
			return nil
		},
	}
	acceptNegativeNumbers(cmd)
	cmd.Flags().DurationVar(&ttl, "ttl", 0, "time to live of every key")
	k.add(cmd)
	addJSON(cmd, &asJSON)
	return a.keyCommand(cmd, func(args []string) (call, error) {
		if cmd.Flags().Changed("ttl") && ttl <= 0 {
			return nil, usagef("--ttl must be positive")
		}
		items, err := msetItems(&k, args, ttl)
		return func(ctx context.Context, kv keyValue) error {
			errs := kv.MultiSet(ctx, items)
			for i := range errs {
				errs[i] = about(items[i].Key, errs[i])
			}
			switch err := errors.Join(errs...); {
			case err != nil && slices.Contains(errs, nil):
				return fmt.Errorf("%w: %w", errPartlyDone, err)
			case err != nil:
				return err
			case asJSON:
				return a.print(fmt.Sprintf(`{"set":%d}`, len(items)))
			}
			return a.print("OK")
		}, err
	})
}

// msetItems keeps only the last value of a repeated key: MultiSet would write both in no defined order.
func msetItems(k *keyFlags, args []string, ttl time.Duration) (items []client.SetItem, _ error) {
	at := make(map[string]int)
	for pair := range slices.Chunk(args, 2) {
		key, err := k.key(pair[0])
		if err != nil {
			return nil, err
		}
		if len(key) == 0 {
			return nil, usagef("a key must not be empty")
		}
		if _, repeated := at[string(key)]; !repeated {
			at[string(key)] = len(items)
			items = append(items, client.SetItem{Key: key, TTL: ttl})
		}
		items[at[string(key)]].Value = []byte(pair[1])
	}
	return items, nil
}
