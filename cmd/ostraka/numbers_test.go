package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func numberFlags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	flags.Int64("size", 0, "in `bytes`")
	flags.Uint64("unsigned", 0, "in `bytes`")
	flags.Int("count", 0, "")
	flags.Float64("share", 0, "")
	flags.Duration("wait", 0, "")
	checkNumbers(flags)
	return flags
}

func TestNumbers(t *testing.T) {
	const refused = ""
	for name, cases := range map[string]map[string]string{
		"size": {"0": "0", "9007199254740993": "9007199254740993", "512MiB": "536870912", "1.5 GiB": "1610612736",
			"2gb": "2000000000", "7 B": "7", "1Ki": "1024", "1.1KiB": "1126", "-1": "-1", "010": "10",
			"": refused, "MiB": refused, "4G": refused, "1e9": refused, "4 GiB more": refused, "1.2.3MiB": refused,
			"8388608TiB": refused, "9223372036854775808": refused, "1.5": refused, "0.0001KB": refused},
		"unsigned": {"1MB": "1000000", "-1": refused, "-1KiB": refused, "16777216TiB": refused},
		"count":    {"010": "10", "-08": "-8", "0": "0", " 5 ": "5", "1.5": refused, "9223372036854775808": refused},
		"share":    {"0.5": "0.5", "NaN": refused, "inf": refused, "1e999": refused},
		"wait": {"100": "1m40s", "0.5": "500ms", "0": "0s", "-1": "-1s", "2h": "2h0m0s",
			"": refused, "soon": refused, "9223372037": refused, "3000000h": refused, "0.1ns": refused},
	} {
		for text, want := range cases {
			flags := numberFlags()
			got := refused
			if flags.Set(name, text) == nil {
				got = flags.Lookup(name).Value.String()
			}
			if got != want {
				t.Errorf("--%s %q: got %q, want %q", name, text, got, want)
			}
		}
	}
}

// Whatever a flag accepts, it accepts again as it prints it, with the same value.
func FuzzNumbers(f *testing.F) {
	for _, seed := range []string{"1.5GiB", "-007", "1e3", ".5", "2h3m"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		numberFlags().VisitAll(func(flag *pflag.Flag) {
			if flag.Value.Set(text) != nil {
				return
			}
			first := flag.Value.String()
			if err := flag.Value.Set(first); err != nil || flag.Value.String() != first {
				t.Errorf("--%s %q: %s, then %s, %v", flag.Name, text, first, flag.Value, err)
			}
		})
	})
}

func TestEverySizeFlagTakesUnits(t *testing.T) {
	walkCommands((&app{}).newRoot(), func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if strings.Contains(f.Name, "bytes") || strings.Contains(f.Name, "size") || strings.Contains(f.Name, "memory") {
				if err := f.Value.Set("1KiB"); err != nil || f.Value.String() != "1024" {
					t.Errorf("%s --%s 1KiB: %s, %v", cmd.CommandPath(), f.Name, f.Value, err)
				}
			}
		})
	})
}

func TestNumbersOutOfRangeAreUsageErrors(t *testing.T) {
	for _, args := range []string{
		"get k --timeout 0", "get k --timeout -1", "hotkeys --top 129", "wal dump . --shard -2", "wal dump . --from 5 --to 4",
		"cluster bootstrap --nodes n1=127.0.0.1:1 --shards 4294967297", "cluster bootstrap --nodes n1=127.0.0.1:1 --replicas -4294967295",
		"dev --nodes 1844674407370955162", "dev --shards 4294967297", "dev --base-port 65536",
		"server --drain-timeout -1", "server --snapshot-log-bytes -1",
	} {
		flag := args[strings.LastIndex(args, "--"):strings.LastIndex(args, " ")]
		got := newFake().ostraka(t, "", nil, strings.Fields(args)...)
		if got.code != exitUsage || !strings.Contains(got.errOut, flag) {
			t.Errorf("%s: %+v", args, got)
		}
	}
}
