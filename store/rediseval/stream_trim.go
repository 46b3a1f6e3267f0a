package rediseval

import (
	"bytes"

	"github.com/ostraka-db/ostraka/proto/resp"
)

// With "~", Redis removes only whole nodes, and a node ends at a number of entries, the program's trim step, or at
// streamNodeBytes. There are no such nodes here, and the result must not depend on our pages. So trimming works out
// where Redis's nodes would end by size, starting at the oldest entry. If entries are too small for that, it stops
// where the number of entries ever removed is a multiple of the step.
const (
	// streamTrimStepsMax times the step is the default of LIMIT.
	streamTrimStepsMax = 100
	// streamNodeBytes is Redis's default for stream-node-max-bytes.
	streamNodeBytes = 4096
	// streamMeasuredMax is how many entries at the end of a longer range are divided into nodes.
	streamMeasuredMax = 512
)

// streamTrim holds the options that XADD and XTRIM share.
type streamTrim struct {
	byLength, byID bool // at most one
	maxLength      int64
	minID          streamID
	approximate    bool
	step           int64
	limit          int64 // 0: none
	hasLimit       bool
}

// parse consumes the option at the front of args. It returns args unchanged if there is none.
func (t *streamTrim) parse(args [][]byte) (rest [][]byte, err error) {
	switch {
	case len(args) < 2:
		return args, nil
	case is(args[0], "limit"):
		t.hasLimit = true
		if t.limit, err = parseInt(args[1]); err == nil && t.limit < 0 {
			err = resp.Error("ERR The LIMIT argument must be >= 0.")
		}
		return args[2:], err
	case !is(args[0], "maxlen") && !is(args[0], "minid"):
		return args, nil
	case t.byLength || t.byID:
		return nil, resp.Error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
	}
	t.byLength, t.byID = is(args[0], "maxlen"), is(args[0], "minid")
	if args = args[1:]; len(args) > 1 && (string(args[0]) == "~" || string(args[0]) == "=") {
		t.approximate, args = string(args[0]) == "~", args[1:]
	}
	if t.byID {
		t.minID, err = parseStreamID(args[0], 0)
	} else if t.maxLength, err = parseInt(args[0]); err == nil && t.maxLength < 0 {
		err = resp.Error("ERR The MAXLEN argument must be >= 0.")
	}
	return args[1:], err
}

func (t *streamTrim) validate(required bool, step int64) error {
	none := !t.byLength && !t.byID
	t.step = step
	switch {
	case none && t.limit != 0:
		return resp.Error("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
	case none && required:
		return resp.Error("ERR syntax error, XTRIM must be called with a trimming strategy")
	case t.hasLimit && !t.approximate:
		return resp.Error("ERR syntax error, LIMIT cannot be used without the special ~ option")
	case t.approximate && !t.hasLimit:
		t.limit = streamTrimStepsMax * step
	}
	return nil
}

// trim removes the oldest entries and returns their number.
func (s *stream) trim(t streamTrim) int {
	p := s.entries()
	switch {
	case t.byLength:
		p.to -= int(min(t.maxLength, int64(s.length)))
	case t.byID:
		p.to, _ = s.k.tree.Rank(streamEntryKey(t.minID))
	default:
		return 0
	}
	if p = p.first(t.limit); t.approximate && p.len() < s.length {
		p.to = p.from + s.wholeNodes(p.len(), int(t.step))
	}
	s.remove(p)
	s.length -= p.len()
	return p.len()
}

// wholeNodes returns how many of the oldest n entries trimming with "~" removes.
func (s *stream) wholeNodes(n, step int) int {
	removed := s.entriesAdded - int64(s.length-n)
	byCount := n - min(n, int(max(removed, 0)%int64(step)))
	if s.c.level < bulkLevel || n == 0 {
		return byCount
	}
	all, bySize := s.entries(), 0
	at := max(n-streamMeasuredMax, 0)
	var node streamNode
	for _, fields := range s.all(streamSpan{all.from + at, all.to}) {
		if node.entries == step || at > n && byCount <= bySize {
			break
		}
		s.c.spend(passWork + min(len(fields), streamNodeBytes))
		if !node.add(fields) {
			if at > n {
				return bySize
			}
			bySize, node = at, streamNode{}
			node.add(fields)
		}
		at++
	}
	if node.entries < step && node.bytes*step > streamNodeBytes*node.entries { // it is going to end by size
		return bySize
	}
	return max(bySize, byCount)
}

// streamNode estimates the size of one of Redis's nodes, which stores the names of its first entry's fields only once.
type streamNode struct {
	first          streamRecord
	entries, bytes int
}

// add adds an entry, unless the node is too full for it.
func (n *streamNode) add(fields streamRecord) bool {
	const headerBytes, entryBytes = 15, 8
	if n.entries > 0 && n.bytes+len(fields) > streamNodeBytes {
		return false
	}
	names, values, first, sameNames := 0, 0, n.first, true
	for rest := fields; len(rest) > 0 && names+values < streamNodeBytes; first.bytes() {
		name := rest.bytes()
		sameNames = bytes.Equal(name, first.bytes()) && sameNames
		names, values = names+listpackBytes(name), values+listpackBytes(rest.bytes())
	}
	if n.entries == 0 {
		n.first, n.bytes = fields, headerBytes+names
	} else if !sameNames || len(first) > 0 {
		n.bytes += names
	}
	n.entries, n.bytes = n.entries+1, n.bytes+entryBytes+values
	return true
}

// listpackBytes is about what a string takes in such a node.
func listpackBytes(text []byte) int { return len(text) + 2 + min(len(text)/64, 2) }
