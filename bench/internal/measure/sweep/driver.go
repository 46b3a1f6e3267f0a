package sweep

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ostraka-db/ostraka/bench"
	"github.com/ostraka-db/ostraka/bench/internal/proc"
	"github.com/ostraka-db/ostraka/client"
)

// keys are few, since a build's own client writes them all before it reads, in the time that is measured: some 20 ms.
const keys = 1000

// driver puts a cluster under load, and tells what processor time the client used for it.
type driver interface {
	run(context.Context, bench.Config, load) (bench.Result, time.Duration, error)
}

// linkedClient is the client in this program.
type linkedClient struct{ client *client.Client }

func (d linkedClient) run(ctx context.Context, cfg bench.Config, l load) (bench.Result, time.Duration, error) {
	before := proc.OwnCPUTime()
	result, err := bench.Run(ctx, cfg, bench.ForClient(d.client, levels[l.level]...))
	return result, proc.OwnCPUTime() - before, err
}

// ownClient is a build's `ostraka bench`.
type ownClient struct {
	binary    string
	endpoints []string
	args      []string
}

func (d ownClient) run(ctx context.Context, cfg bench.Config, l load) (bench.Result, time.Duration, error) {
	args := []string{d.binary, "bench", "--json", "--endpoints", strings.Join(d.endpoints, ","), "--clients", strconv.Itoa(cfg.Clients),
		"--duration", cfg.Duration.String(), "--warm-up", "0s", "--keys", strconv.Itoa(cfg.Keys), "--writes", fmt.Sprint(l.writes),
		"--batch", strconv.Itoa(cfg.Batch)}
	if l.level != "" {
		args = append(args, "--read-level", l.level)
	}
	return resultOf(ctx, append(args, d.args...))
}

// childLoad is a load of writes for a child of this program. Unlike `ostraka bench` it uses keys that are known in
// advance, so they can be watched; unlike linkedClient it shares no runtime with the watchers.
type childLoad struct {
	Endpoints     []string
	Clients, Keys int
	Duration      time.Duration
}

func (l childLoad) run(ctx context.Context) (bench.Result, time.Duration, error) {
	description, err := json.Marshal(l)
	if err != nil {
		return bench.Result{}, 0, err
	}
	return resultOf(ctx, proc.Self("sweep", "-child", string(description)))
}

// runChild is the other end of childLoad.run.
func runChild(ctx context.Context, description string) error {
	var l childLoad
	if err := json.Unmarshal([]byte(description), &l); err != nil {
		return err
	}
	c, err := client.New(ctx, l.Endpoints)
	if err != nil {
		return err
	}
	defer c.Close()
	cfg := bench.DefaultConfig()
	cfg.Clients, cfg.Keys, cfg.Duration, cfg.WarmUp = l.Clients, l.Keys, l.Duration, 0
	result, err := bench.Run(ctx, cfg, bench.ForClient(c))
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

// resultOf runs a command that prints a result as JSON, and returns that and the command's CPU time.
func resultOf(ctx context.Context, line []string) (result bench.Result, cpu time.Duration, err error) {
	out, cpu, err := proc.Output(ctx, line...)
	if err == nil {
		err = json.Unmarshal(out, &result)
	}
	return result, cpu, err
}
