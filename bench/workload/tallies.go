package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"

	"github.com/ostraka-db/ostraka/client"
)

// counter is a key that is incremented by 1.
type counter struct {
	mu                    sync.Mutex
	acknowledged, unknown int64
	// seen are the values that increments returned.
	seen map[int64]bool
}

func counterKey(i int) []byte { return fmt.Appendf(nil, "sum-%d", i) }

func (l *Load) count(c *client.Client, _, _ int, random *rand.Rand) {
	i := random.IntN(countersMax)
	var got client.IncrementResult
	how := l.call(func(ctx context.Context) (err error) {
		got, err = c.Increment(ctx, counterKey(i), 1)
		return err
	})
	l.counters[i].note(how, got.Value, l.reporter(fmt.Sprint("counter ", i)))
}

func (c *counter) note(how outcome, value int64, report func(string, ...any)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch how {
	case unknown:
		c.unknown++
	case acknowledged:
		if c.seen == nil {
			c.seen = make(map[int64]bool)
		}
		c.acknowledged++
		if c.seen[value] {
			report("two increments returned %d", value)
		}
		c.seen[value] = true
	}
}

// check holds the counter's value at the end against what was seen.
func (c *counter) check(value int64, report func(string, ...any)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if value < c.acknowledged || value > c.acknowledged+c.unknown {
		report("the value is %d after %d acknowledged increments and %d of unknown outcome", value, c.acknowledged, c.unknown)
	}
	for seen := range c.seen {
		if seen > value {
			report("an increment returned %d, but the final value is %d", seen, value)
			return
		}
	}
}

// set is a value that one worker appends elements to.
type set struct {
	key string
	mu  sync.Mutex
	// elements in order, and whether each was acknowledged; those that were certainly not done are left out.
	elements []element
}

type element struct {
	name         string
	acknowledged bool
}

// setElementsMax keeps values small; then the key gets a successor.
const setElementsMax = 2000

func (l *Load) grow(c *client.Client, s *set, n int) {
	name := strconv.Itoa(n)
	how := l.call(func(ctx context.Context) error {
		_, err := c.Append(ctx, s.keyOf(n), []byte(name+","))
		return err
	})
	if how == notDone {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.elements = append(s.elements, element{name, how == acknowledged})
}

func (s *set) keyOf(n int) []byte { return fmt.Appendf(nil, "%s-%d", s.key, n/setElementsMax) }

// keys are all keys that may have elements.
func (s *set) keys() [][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.elements) == 0 {
		return nil
	}
	last, err := strconv.Atoi(s.elements[len(s.elements)-1].name)
	if err != nil {
		panic(err)
	}
	var keys [][]byte
	for n := 0; n <= last; n += setElementsMax {
		keys = append(keys, s.keyOf(n))
	}
	return keys
}

// check holds the joined values of keys against what was seen. One worker appends, one at a time, but an append of unknown
// outcome may be carried out later than those after it.
func (s *set) check(value string, report func(string, ...any)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	times := make(map[string]int)
	place := make(map[string]int)
	for i, name := range strings.Split(strings.TrimSuffix(value, ","), ",") {
		times[name]++
		place[name] = i
	}
	last, missing := -1, 0
	for _, e := range s.elements {
		switch n := times[e.name]; {
		case n > 1:
			report("element %s is present %d times", e.name, n)
		case n == 0 && e.acknowledged:
			if missing++; missing <= 5 {
				report("the acknowledged element %s is missing", e.name)
			}
		case n == 1 && e.acknowledged:
			if place[e.name] < last {
				report("element %s precedes one that was acknowledged before it was sent", e.name)
			}
			last = place[e.name]
		}
		delete(times, e.name)
	}
	delete(times, "") // of an empty value
	for name := range times {
		report("element %s is present, but was never appended", name)
	}
}
