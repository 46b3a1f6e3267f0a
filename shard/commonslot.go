package shard

import "bytes"

// CommonSlot returns the slot of the keys in [start, end) if the range proves that they share one: it is a single key,
// or all its keys begin with the same complete hash tag. An empty end has no bound.
func CommonSlot(start, end []byte) (Slot, bool) {
	n := 0
	for n < min(len(start), len(end)) && start[n] == end[n] {
		n++
	}
	if n > 0 && n == len(start) && len(end) == n+1 && end[n] == 0 {
		return SlotOf(start), true
	}
	prefix := start[:n]
	if n < len(start) && len(end) == n+1 && end[n] == start[n]+1 && end[n] != 0 {
		prefix = start[:n+1] // end is the first key after this prefix
	}
	open := bytes.IndexByte(prefix, '{')
	if open < 0 || bytes.IndexByte(prefix[open+1:], '}') <= 0 {
		return 0, false
	}
	return SlotOf(prefix), true
}
