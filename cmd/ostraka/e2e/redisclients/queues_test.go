package redisclients

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"golang.org/x/sync/errgroup"
)

const (
	// workers is the concurrency of each queue; the BullMQ example has the same.
	workers = 50
	// workTime is how long the jobs take together at the least, so that they are still running during the faults.
	workTime = 10 * time.Second
)

// jobQueue runs jobs that take some time each. It calls started when it is connected, and returns an error unless each
// job has run and completed exactly once.
type jobQueue func(t *testing.T, address string, jobs int, each time.Duration, started func()) error

// asynqDatabase lies in one slot, which a reshard to two shards moves.
const asynqDatabase, asynqSlot = 1, 1000

func TestAsynqThroughFaults(t *testing.T) { throughFaults(t, asynqSlot, runAsynq) }

const bullMQExample = "../../../../docs/examples/bullmq/"

func TestBullMQThroughFaults(t *testing.T) {
	need(t, "node", bullMQExample+"node_modules")
	const slot = 4247 // of the hash tag {mail}
	throughFaults(t, slot, runBullMQ)
}

// throughFaults runs a queue, whose keys are in slot, through a proxy. Until it is done, the leader of its shard is
// killed and the cluster is resharded in turn.
func throughFaults(t *testing.T, slot int, queue jobQueue) {
	need(t, binary(t), "/proc/self/cmdline")
	jobs, err := strconv.Atoi(cmp.Or(os.Getenv("OSTRAKA_TEST_JOBS"), "300"))
	if err != nil || jobs < 1 {
		t.Fatal("OSTRAKA_TEST_JOBS must be a positive number")
	}
	c := startCluster(t, 1)
	defer c.kill()
	address, started, done := c.startProxy(), make(chan struct{}), make(chan error, 1)
	each := workTime * workers / time.Duration(max(jobs, workers))
	go func() { done <- queue(t, address, jobs, each, func() { close(started) }) }()
	select {
	case <-started:
	case err := <-done:
		t.Fatal(err)
	}
	kills, moves := 0, 0
	for shards := 2; len(done) == 0; shards = 3 - shards {
		before := c.shardOf(slot).ID
		if c.reshard(shards); c.shardOf(slot).ID != before {
			moves++
		}
		if len(done) == 0 {
			c.killLeader(slot)
			kills++
		}
	}
	if err := <-done; err != nil {
		t.Error(err)
	} else if kills == 0 || moves == 0 {
		t.Error("the jobs were done before the faults")
	}
	t.Logf("%d jobs, %d leaders killed, the queue moved %d times", jobs, kills, moves)
}

func runAsynq(t *testing.T, address string, jobs int, each time.Duration, started func()) error {
	// After a read timeout, go-redis would send a command again, and it might run twice.
	to := asynq.RedisClientOpt{Addr: address, DB: asynqDatabase, ReadTimeout: waitMax}
	runs := make([]atomic.Int32, jobs)
	server := asynq.NewServer(to, asynq.Config{Concurrency: workers, TaskCheckInterval: 50 * time.Millisecond,
		LogLevel: asynq.WarnLevel})
	err := server.Start(asynq.HandlerFunc(func(_ context.Context, task *asynq.Task) error {
		n, err := strconv.Atoi(string(task.Payload()))
		runs[n].Add(1)
		time.Sleep(each)
		return err
	}))
	if err != nil {
		return err
	}
	defer server.Shutdown()
	producer, inspector := asynq.NewClient(to), asynq.NewInspector(to)
	defer producer.Close()
	defer inspector.Close()
	started()
	var producing errgroup.Group
	producing.SetLimit(10)
	for n := range jobs {
		producing.Go(func() error {
			_, err := producer.Enqueue(asynq.NewTask("mail", []byte(strconv.Itoa(n))), asynq.Retention(time.Hour))
			return err
		})
	}
	if err := producing.Wait(); err != nil {
		return err
	}
	if err := awaitCompleted(t.Context(), inspector, jobs); err != nil {
		return err
	}
	for n := range runs {
		if count := runs[n].Load(); count != 1 {
			return fmt.Errorf("job %d ran %d times", n, count)
		}
	}
	return nil
}

func awaitCompleted(ctx context.Context, inspector *asynq.Inspector, jobs int) error {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	for ; ; time.Sleep(200 * time.Millisecond) {
		info, err := inspector.GetQueueInfo("default")
		if err != nil || info.Completed == jobs && info.Size == jobs && info.ProcessedTotal == jobs {
			return err
		}
		if info.Completed >= jobs || ctx.Err() != nil {
			return fmt.Errorf("the queue has %+v", info)
		}
	}
}

func runBullMQ(t *testing.T, address string, jobs int, each time.Duration, started func()) error {
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	defer cancel()
	example := exec.CommandContext(ctx, "node", bullMQExample+"example.js", "redis://"+address, strconv.Itoa(jobs),
		strconv.FormatInt(each.Milliseconds(), 10))
	stdout, err := example.StdoutPipe()
	if example.Stderr = example.Stdout; err == nil {
		err = example.Start()
	}
	if err != nil {
		return err
	}
	output := bufio.NewReader(stdout)
	first, _ := output.ReadString('\n')
	if first == fmt.Sprintf("running %d jobs\n", jobs) {
		started()
	}
	rest, _ := io.ReadAll(output)
	if err := example.Wait(); err != nil {
		return fmt.Errorf("%w\n%s%s", err, first, rest)
	}
	return nil
}
