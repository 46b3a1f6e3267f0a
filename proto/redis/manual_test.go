package redis

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite docs/redis-commands.md")

const manualPath = "../../docs/redis-commands.md"

const manualIntroduction = `# Redis commands

<!-- Generated from the command table: go test ./proto/redis -run Manual -update -->

These are all the commands of the Redis ports. Any other gets "unknown command" or "unknown subcommand". Replies and
error texts are those of Redis 7.2, apart from the differences in the tables and these, which hold for all commands:

- Outside of transactions and scripts, commands marked *split* run on each shard that they concern, and are atomic on
  each. On the cluster port, and below format level 5, [more is split or refused](redis.md#where-crossslot-remains).
- A key, and a string that is written whole, are bounded by the cluster's limits. A string that grows by parts reaches
  512 MiB.
- A command, transaction or script that exceeds the limit on its work or on its reply fails, and writes nothing.
- Where Redis leaves an order or a random choice undefined, Ostraka's is another.
- What a user may run, and what a reply conceals from one who may only write, is under [Roles](users.md#roles).
- Commands marked *write* go through the replicated log. Those marked *grows* are refused when memory is full.
- The cost is an upper bound, for each argument. N counts the elements of the keys, the bytes of the strings, or the
  keys of the database; M those that a range or count selects. Collections are trees, so Redis's O(1) is log N here.
`

var groupTitles = map[string]string{
	"connection": "Connection", "server": "Server", "cluster": "Cluster", "transactions": "Transactions",
	"pubsub": "Publish and subscribe", "generic": "Keys", "string": "Strings", "bitmap": "Bitmaps", "hash": "Hashes",
	"list": "Lists", "set": "Sets", "sorted-set": "Sorted sets", "stream": "Streams", "hyperloglog": "HyperLogLog",
	"geo": "Geo", "scripting": "Scripting",
}

func manual() string {
	page, group := []byte(manualIntroduction), ""
	for _, c := range Commands() {
		if c.Is(Internal) || len(c.Subcommands) > 0 && c.Arity < -1 && c.Differences == "" {
			continue
		}
		if c.Group != group {
			group = c.Group
			page = fmt.Appendf(page, "\n## %s\n\n", groupTitles[group])
			page = append(page, "| Command | Purpose | Kind | Cost | Differences |\n|---|---|---|---|---|\n"...)
		}
		name := strings.ToUpper(strings.ReplaceAll(c.Name, "|", " "))
		cost := ""
		if c.UsesData() {
			cost = c.Complexity.String()
		}
		page = fmt.Appendf(page, "| `%s` | %s | %s | %s | %s |\n", name, c.Summary, marks(c), cost, c.Differences)
	}
	return string(page)
}

func marks(c *Command) string {
	var words []string
	for _, mark := range []struct {
		flags Flags
		word  string
	}{{Write, "write"}, {Grows, "grows"}, {Blocking, "blocking"}, {Keyspace, "split"}} {
		if c.Is(mark.flags) {
			words = append(words, mark.word)
		}
	}
	return strings.Join(words, ", ")
}

func TestManualIsCurrent(t *testing.T) {
	if *update {
		if err := os.WriteFile(manualPath, []byte(manual()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if page, err := os.ReadFile(manualPath); string(page) != manual() {
		t.Errorf("%s is out of date (%v): run go test ./proto/redis -run Manual -update", manualPath, err)
	}
}
