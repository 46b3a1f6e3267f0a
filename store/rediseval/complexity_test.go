package rediseval

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
	"github.com/ostraka-db/ostraka/store/testseed"
)

// A dataset is a shard with n elements, and the commands that are measured on it. Commands are separated by ";" or a
// new line. In them, N stands for n, H for n/2, T for n/10, and DUMPED for the payload of the key k.
type dataset struct {
	name string
	db   int
	fill func(s *testShard, n int)
	// few concern a few elements, and may cost O(log N) whatever their row says. Redis does as little for them.
	few string
	// many concern most elements, and may cost what their row says.
	many string
}

const (
	fewElements, manyElements = 1000, 1_000_000
	// workSlack is the work of a few pages. The small dataset may happen to need none.
	workSlack = 16 << 10
	// edgeSlack is that of the leaves under an interior page at each end of a removed range, which are freed at once.
	edgeSlack = 128 << 10
)

// growthMax is the factor by which the work may grow from fewElements to n. It leaves room for elements that have more
// digits, and for pages that split or merge.
func growthMax(x redis.Complexity, n int) float64 {
	const room = 2.5
	size, height := float64(n)/fewElements, math.Log(float64(n))/math.Log(fewElements)
	return room * [...]float64{redis.Logarithmic: height, redis.Ranged: size, redis.Linear: size,
		redis.Linearithmic: size * height, redis.Quadratic: size * size}[x]
}

func TestWorkFollowsComplexity(t *testing.T) {
	n := testseed.Effort(30_000, manyElements) // a million take minutes
	for _, d := range datasets {
		t.Run(d.name, func(t *testing.T) {
			check := d.checker(t, store.LevelMax, n)
			for _, command := range splitCommands(d.few) {
				if err := check(command, redis.Logarithmic, workSlack); err != nil {
					t.Error(err)
				}
			}
			for _, command := range splitCommands(d.many) {
				if err := check(command, rowOf(t, command).Complexity, edgeSlack); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// The rules of format level 4 are a known-bad build: they copy a string for each change.
func TestComplexityCheckCatchesCopies(t *testing.T) {
	check := dataset{fill: fillString}.checker(t, 4, 30_000)
	err := check("append k v", redis.Logarithmic, workSlack)
	if err == nil || !strings.Contains(err.Error(), "more than") {
		t.Errorf("got %v, want a complaint about the work", err)
	}
}

func TestEveryCommandIsMeasured(t *testing.T) {
	few, many := map[*redis.Command]bool{}, map[*redis.Command]bool{}
	for _, d := range datasets {
		for _, command := range splitCommands(d.few) {
			few[rowOf(t, command)] = true
		}
		for _, command := range splitCommands(d.many) {
			many[rowOf(t, command)] = true
		}
	}
	for _, c := range redis.Commands() {
		if c.UsesData() && c.Complexity <= redis.Ranged && !few[c] {
			t.Errorf("%s has no case with few elements", c.Name)
		}
		if c.UsesData() && c.Complexity > redis.Ranged && !many[c] {
			t.Errorf("%s has no case with many elements", c.Name)
		}
	}
}

// checker fills two shards, and returns a function that compares a command's work on them.
func (d dataset) checker(t *testing.T, level uint32, n int) func(string, redis.Complexity, float64) error {
	small, large := newTestShardAt(t, level), newTestShardAt(t, level)
	small.db, large.db = d.db, d.db
	d.fill(small, fewElements)
	d.fill(large, n)
	return func(command string, x redis.Complexity, slack float64) error {
		base, err := small.workOf(command, fewElements)
		if err != nil {
			return err
		}
		began := time.Now()
		work, err := large.workOf(command, n)
		t.Logf("%-60s work %8d, then %10d in %v", command, base, work, time.Since(began))
		if err == nil && float64(work) > float64(base)*growthMax(x, n)+slack {
			err = fmt.Errorf("%s: the work grows from %d to %d, more than O(%v)", command, base, work, x)
		}
		return err
	}
}

// workOf runs a command of a dataset, and rolls it back.
func (s *testShard) workOf(command string, n int) (work int64, err error) {
	numbers := strings.NewReplacer("N", strconv.Itoa(n), "H", strconv.Itoa(n/2), "T", strconv.Itoa(n/10))
	args := strings.Fields(numbers.Replace(command))
	if last := &args[len(args)-1]; *last == "DUMPED" {
		*last = string(s.do("dump", "k").Bytes)
	}
	r := newRun(s.store, &Request{Offset: s.offset})
	defer r.release()
	r.out.Protocol, r.transaction, r.trimStep = resp.RESP2, transaction{db: s.db}, redis.DefaultTrimStep
	const errMeasured = resp.Error("measured")
	err = r.transact(func() {
		if r.next(s.program(args).Commands); r.out.Buf[0] == byte(resp.KindError) {
			r.abort(resp.Error(r.out.Buf))
		}
		r.abort(errMeasured)
	})
	if err != errMeasured {
		return 0, fmt.Errorf("%s, with %d elements: %w", command, n, err)
	}
	return r.work, nil
}

func splitCommands(text string) (commands []string) {
	for command := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ';' || r == '\n' }) {
		commands = append(commands, strings.TrimSpace(command))
	}
	return commands
}

func rowOf(t *testing.T, command string) *redis.Command {
	words := strings.Fields(command)
	c := redis.Named(words[0])
	if c != nil && c.Subcommands != nil {
		c = redis.Named(words[0] + "|" + words[1])
	}
	if c == nil {
		t.Fatalf("unknown command: %s", command)
	}
	return c
}
