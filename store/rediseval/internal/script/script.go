// Package script runs Redis's Lua scripts so that every replica computes the same result at a bounded cost. It knows
// nothing of the store: a script reaches data only through a Host.
//
// gopher-lua parses, compiles and executes. What it would do without a bound, or differently from Lua 5.1 or from one
// machine to the next, is taken away from it:
//
//   - The syntax tree is rewritten (rewrite.go) so that concatenation, constructors, assignments to fields and the like
//     call counted operators (operators.go).
//   - Tables are this package's (table.go). They iterate in a fixed order, know their size and can be read-only.
//   - None of its libraries is opened. Ours (globals.go) are immutable, so all runs share them and none can leave
//     anything behind. A run owns only its stacks and its budget (machine.go).
//
// Costs are counted, never timed. They decide whether a logged command succeeds, so they are part of the log's format:
// changing a cost or a limit needs a format level.
//
// Compile and Run may be called from any goroutine. Start reading at Run.
package script

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/ostraka-db/ostraka/proto/resp"
)

// The limits of a script's source.
const (
	SourceBytesMax = 1 << 20
	tokensMax      = 1 << 16
	constantsMax   = 1 << 12 // distinct names, strings and numbers; the compiler's time is quadratic in them
	functionsMax   = 1000
	nameBytesMax   = 255
	syntaxDepthMax = 1000
)

// StepsMax is the largest Budget. A step is a VM instruction, or as much work in a library or a command.
const StepsMax = 50_000_000

// ErrSteps is the Limit of a script that has used up its Budget.
var ErrSteps = exceeded(StepsMax, "steps")

// A Budget is what a run may still do. A Host may take steps from it during its calls.
type Budget struct {
	// Steps counts down, and is negative after ErrSteps.
	Steps int
	// Surcharges adds the costs that format level 5 has brought, with which no step takes much longer than another.
	Surcharges bool
	// BytesMax lowers what the run may allocate; 0: it does not.
	BytesMax int
	// OnLarge, if set, is called once, before the run has allocated more than largeBytes. It may block, and may panic
	// like a Host.
	OnLarge func()
}

const largeBytes = 4 << 20

// The other limits of one run.
const (
	memoryBytesMax  = 256 << 20 // allocated in all; garbage counts, because nobody knows when it is collected
	framesMax       = 2000      // nested Lua calls
	stackValuesMax  = 1 << 15
	callbacksMax    = 200 // nested calls from Go into Lua: metamethods, comparators, gsub
	protectedMax    = 32  // nested pcalls
	openUpvaluesMax = 512 // captured locals that are in scope; the VM walks them at every return
	nestingMax      = 1000
)

// A Limit reports that a script exceeded a limit. Its text is an error reply. The script cannot catch it, and the
// caller must undo what the script has done.
type Limit string

func (l Limit) Error() string { return string(l) }

func exceeded(n int, unit string) Limit {
	return Limit(fmt.Sprintf("ERR script exceeded the limit of %d %s and was rolled back", n, unit))
}

// A Host is the database as a script sees it. A panic in one of its methods passes through Run unchanged.
type Host interface {
	// Call runs a command and returns its encoded reply, which Run copies before the next call. The host may keep args.
	Call(protocol resp.Protocol, args [][]byte) []byte
	// Allowed reports whether the caller has the rights for a command, and whether there is such a command.
	Allowed(args [][]byte) (allowed, known bool)
	// Seed returns a seed for math.random, the same on every replica.
	Seed() uint32
}

// A Script is a compiled script. It is immutable.
type Script struct {
	SHA      string // of the source, in lower-case hexadecimal
	Shebang  bool   // the source begins with "#!lua"
	NoWrites bool   // its shebang has the flag no-writes
	AllowOOM bool   // its shebang has the flag allow-oom

	chunk *chunk
}

// Bytes estimates the memory that the script takes in the cache.
func (s *Script) Bytes() int { return s.chunk.bytes }

// SHA returns the name of a script.
func SHA(source []byte) string {
	sum := sha1.Sum(source)
	return hex.EncodeToString(sum[:])
}

// Compile compiles a script, or takes it from a cache that all shards share. sha must be SHA(source). An error is a
// resp.Error.
func Compile(sha string, source []byte) (*Script, error) {
	if s, ok := cache.get(sha, source); ok {
		return s, nil
	}
	text := string(source)
	s := &Script{SHA: sha}
	body, err := s.cutShebang(text)
	if err != nil {
		return nil, err
	}
	if s.chunk, err = compile(body, "user_script", 0); err != nil {
		return nil, resp.Error("ERR Error compiling script (new function): " + err.Error())
	}
	cache.add(s, text)
	return s, nil
}

// Run runs the script and appends its reply, which may be an error, to out. It returns nil or a Limit. After a Limit,
// out holds part of a reply.
func (s *Script) Run(host Host, budget *Budget, keys, args [][]byte, out *resp.Writer) (err error) {
	m := newMachine(host, budget, s.chunk, keys, args)
	defer func() {
		if r := recover(); r != nil {
			limit, ok := r.(Limit)
			if !ok {
				panic(r)
			}
			err = limit
		}
	}()
	results, failure := m.protect(m.closureOf(s.chunk), nil)
	switch {
	case failure != nil:
		out.Error(m.errorReply(failure, s.SHA))
	case len(results) == 0:
		out.Null()
	default:
		m.writeReply(out, results[0], 0)
	}
	return nil
}

var shebangFlags = []string{"no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"}

// cutShebang reads a first line such as "#!lua flags=no-writes". It leaves the line's end, so line numbers hold.
func (s *Script) cutShebang(source string) (body string, err error) {
	if s.Shebang = strings.HasPrefix(source, "#!"); !s.Shebang {
		return source, nil
	}
	end := strings.IndexByte(source, '\n')
	if end < 0 {
		return "", resp.Error("ERR Invalid script shebang")
	}
	for i, word := range strings.Fields(source[:min(end, 1024)]) {
		flags, isFlags := strings.CutPrefix(word, "flags=")
		switch {
		case i == 0 && word != "#!lua":
			return "", resp.Error("ERR Unexpected engine in script shebang: " + word)
		case i == 0 || word == "flags=":
			continue
		case !isFlags:
			return "", resp.Error("ERR Unknown lua shebang option: " + word)
		}
		for flag := range strings.SplitSeq(flags, ",") {
			if !slices.Contains(shebangFlags, flag) {
				return "", resp.Error("ERR Unexpected flag in script shebang: " + flag)
			}
			s.NoWrites = s.NoWrites || flag == "no-writes"
			s.AllowOOM = s.AllowOOM || flag == "allow-oom"
		}
	}
	return source[end:], nil
}
