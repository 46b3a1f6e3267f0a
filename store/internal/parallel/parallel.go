// Package parallel spreads a loop over all processors. It is for a store that is being built: a node that starts has nothing else to do.
package parallel

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// For cuts [0, n) into ranges of step, calls fn for each of them, several at a time, and returns when all calls have. One range takes no goroutine.
func For(n, step int, fn func(from, to int)) {
	var taken atomic.Int64
	work := func() {
		for {
			from := int(taken.Add(1)-1) * step
			if from >= n {
				return
			}
			fn(from, min(from+step, n))
		}
	}
	var helpers sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0)-1, (n-1)/step) {
		helpers.Go(work)
	}
	work()
	helpers.Wait()
}
