package cluster

import (
	"runtime"
	"strconv"
)

// Procs is how many processors each of some nodes that share this machine should use at once, as GOMAXPROCS. Left to itself each would use all,
// and spend time on waking threads that find no processor free (docs/decisions/0036).
func Procs(nodes int) int {
	return (runtime.GOMAXPROCS(0) + nodes - 1) / nodes
}

// Limit returns the words before a command line that have a Go program use so many processors at once; none for 0, its own choice.
func Limit(procs int) []string {
	if procs == 0 {
		return nil
	}
	return []string{"env", "GOMAXPROCS=" + strconv.Itoa(procs)}
}
