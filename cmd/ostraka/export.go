package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/cmd/ostraka/internal/records"
)

func (a *app) exportCommand() *cobra.Command {
	var k keyFlags
	var r readFlags
	var format, after string
	var asJSON, live bool
	cmd := &cobra.Command{
		Use:   "export [PREFIX]",
		Short: "Write keys to stdout as JSON lines, CSV or TSV",
		Long: `Writes the keys that begin with PREFIX, or all keys, to stdout in byte order, with their version,
ttl_ms and lease. import reads the output back exactly.

Bytes that are not UTF-8 go into key_base64, value_base64 and lease_base64. In CSV and TSV so does text that a
spreadsheet could run as a formula: text that begins with =, +, -, @, a tab or a carriage return. Negative numbers stay
as they are.

Each shard is read from a snapshot taken at the start. For that a node keeps overwritten values for up to an hour and up
to a quarter of the shard's size; beyond that, export fails with exit code 5. --live needs no snapshot, and still writes
every key that exists throughout exactly once. Continue an interrupted export with --after and the last key written.`,
		Example: `  ostraka export >all.jsonl
  ostraka export user: --format csv >users.csv
  ostraka export --live --after user:1041 >>all.jsonl`,
		Args: cobra.MaximumNArgs(1),
	}
	k.add(cmd)
	r.add(cmd)
	cmd.Flags().StringVar(&format, "format", string(records.JSONLines), "jsonl, csv or tsv")
	cmd.Flags().StringVar(&after, "after", "", "start after this `key`")
	cmd.Flags().BoolVar(&live, "live", false, "read current values page by page, without a snapshot")
	cmd.Flags().BoolVar(&asJSON, "json", false, "the same as --format jsonl")
	cmd.MarkFlagsMutuallyExclusive("format", "json")
	return a.longCommand(cmd, func(args []string) (call, error) {
		f := records.Format(strings.ToLower(format))
		if f != records.JSONLines && f != records.CSV && f != records.TSV {
			return nil, usagef("--format must be jsonl, csv or tsv, not %q", format)
		}
		keys, options, err := scanOf(&k, &r, args, after)
		if !live {
			options = append(options, client.Consistent())
		}
		return func(ctx context.Context, kv keyValue) error {
			err := a.export(ctx, kv, f, keys, options)
			if errors.Is(err, client.ErrUnsupported) && !live {
				err = fmt.Errorf("the nodes' version does not support snapshot scans; use --live: %w", err)
			}
			return err
		}, err
	})
}

func (a *app) export(
	ctx context.Context, kv keyValue, f records.Format, keys client.KeyRange, options []client.ScanOption,
) error {
	writer := records.NewWriter(a.out, f)
	shown := a.newProgress("exporting", -1)
	defer shown.end()
	var bytes, count int64
	for item, err := range kv.Scan(ctx, keys, options...) {
		if err != nil {
			// Flush what was read, so that the output's last key is the one for --after.
			return errors.Join(err, cutOff(writer.Flush()))
		}
		r := records.Record{Key: item.Key, Value: item.Value, Version: item.Version, TTL: item.TTL, Lease: item.Lease}
		if err := writer.Write(r); err != nil {
			return cutOff(err)
		}
		bytes += int64(len(item.Key) + len(item.Value))
		if count++; count%1000 == 0 {
			shown.at(bytes, count)
		}
	}
	if hint := globHint(keys.Start, "export"); count == 0 && hint != "" {
		a.say("no key begins with %s; %s", printable(keys.Start), hint)
	}
	return cutOff(writer.Flush())
}

// cutOff adds advice to a write error: appending to a partial line would turn it into a different record.
func cutOff(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; the last line may be cut off: remove it before you continue with --after", err)
}
