package script

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	lua "github.com/yuin/gopher-lua"

	"github.com/ostraka-db/ostraka/proto/resp"
)

// Costs. A step takes 10 to 50 nanoseconds.
const (
	builtinSteps  = 3   // a call of a Go function
	objectSteps   = 4   // making a string, a table or half an entry, and collecting it
	printSteps    = 8   // a call of package fmt
	throwSteps    = 200 // a panic
	bytesPerStep  = 32  // copied, hashed or compared
	walkedPerStep = 128 // registers or upvalues; see slowDown
	valueBytes    = 32  // a value and its box
)

// A machine is one run of a script.
type machine struct {
	context.Context // the VM calls Done before every instruction, and no other method

	host       Host
	inHost     bool // a panic is the host's
	keys, args *table
	chunks     []*chunk

	stack     *lua.LState   // the one that is running
	stacks    []*lua.LState // by depth of pcall
	protected int           // the depth of pcall
	callbacks int
	thrown    any // the panic that is crossing gopher-lua's PCall
	upvalues  []*lua.Upvalue

	budget    *Budget
	allocated int
	// instructionSurcharge is added to the step of each instruction; see slowDown.
	instructionSurcharge int

	protocol resp.Protocol      // of the replies to redis.call
	ids      map[lua.LValue]int // what tostring shows in place of addresses
	random   *rand48
	json     jsonSettings
}

// A failure is a Lua error on its way to a pcall.
type failure struct {
	value lua.LValue
	at    position
}

// A position is a site in a chunk. Its chunk is nil outside of Lua code.
type position struct {
	chunk *chunk
	index int
}

func newMachine(host Host, budget *Budget, main *chunk, keys, args [][]byte) *machine {
	m := &machine{Context: context.Background(), host: host, chunks: []*chunk{main}, budget: budget,
		protocol: resp.RESP2, json: defaultJSONSettings}
	m.keys, m.args = listOf(keys), listOf(args)
	return m
}

func listOf(strings [][]byte) *table {
	t := &table{array: make([]lua.LValue, len(strings))}
	for i, s := range strings {
		t.array[i] = lua.LString(s)
	}
	return t
}

// Done counts an instruction.
func (m *machine) Done() <-chan struct{} {
	m.step(1 + m.instructionSurcharge)
	return nil
}

// slowDown raises the cost of all further instructions, once some of them go through many registers or upvalues: a call
// clears its frame, and a return walks the open upvalues. The VM does not tell which instruction it runs.
func (m *machine) slowDown(walked int) {
	if m.budget.Surcharges {
		m.instructionSurcharge = max(m.instructionSurcharge, walked/walkedPerStep)
	}
}

func (m *machine) step(n int) {
	if m.budget.Steps -= n; m.budget.Steps < 0 {
		panic(ErrSteps)
	}
}

// surcharge is step for a cost that format level 4 did not count.
func (m *machine) surcharge(n int) {
	if m.budget.Surcharges {
		m.step(n)
	}
}

// scan charges for reading n bytes.
func (m *machine) scan(n int) { m.step(n / bytesPerStep) }

// allocate charges for n bytes. It is called before they are allocated, unless n has a small bound.
func (m *machine) allocate(n int) {
	m.allocated += n
	if most := cmp.Or(m.budget.BytesMax, memoryBytesMax); m.allocated > most {
		panic(exceeded(most, "allocated bytes"))
	}
	if m.allocated > largeBytes && m.allocated-n <= largeBytes && m.budget.OnLarge != nil {
		m.inHost = true
		m.budget.OnLarge()
		m.inHost = false
	}
	m.scan(n)
}

// append appends to a buffer that will become a string. The buffer's growth and the copy are charged too.
func (m *machine) append(buffer []byte, s string) []byte {
	m.allocate(2 * len(s))
	return append(buffer, s...)
}

func (m *machine) closureOf(c *chunk) *lua.LFunction {
	m.slowDown(c.registers)
	return &lua.LFunction{Env: environment, Proto: c.proto}
}

// call calls a Lua value and returns its first result.
func (m *machine) call(function lua.LValue, args ...lua.LValue) lua.LValue {
	m.push(function)
	m.push(args...)
	m.callPushed(len(args), 1)
	result := m.stack.Get(-1)
	m.stack.Pop(1)
	return result
}

func (m *machine) callPushed(args, results int) {
	if m.callbacks++; m.callbacks > callbacksMax {
		panic(exceeded(callbacksMax, "nested metamethods and callbacks"))
	}
	m.step(builtinSteps)
	m.stack.Call(args, results)
	m.callbacks--
}

// protect calls a function and catches Lua errors; any other panic passes. The function runs on a stack of its own,
// because at an error gopher-lua closes every upvalue of the stack, also those of functions that go on running.
func (m *machine) protect(function lua.LValue, args []lua.LValue) ([]lua.LValue, *failure) {
	if m.protected > protectedMax {
		panic(exceeded(protectedMax, "nested pcalls"))
	}
	if m.protected == len(m.stacks) {
		m.stacks = append(m.stacks, m.newStack())
	}
	outer, callbacks, inner := m.stack, m.callbacks, m.stacks[m.protected]
	m.stack = inner
	m.protected++
	m.surcharge(2 * builtinSteps)
	m.push(trampoline, function)
	m.push(args...)
	err := inner.PCall(1+len(args), lua.MultRet, nil)
	results := m.argsFrom(1)
	inner.SetTop(0)
	m.protected--
	m.stack, m.callbacks = outer, callbacks
	if err == nil {
		return results, nil
	}
	f, ok := m.thrown.(*failure)
	if !ok {
		panic(m.thrown)
	}
	m.step(throwSteps)
	return nil, f
}

func (m *machine) newStack() *lua.LState {
	stack := lua.NewState(lua.Options{SkipOpenLibs: true, CallStackSize: framesMax, MinimizeStackMemory: true,
		RegistrySize: 192, RegistryGrowStep: 1024, RegistryMaxSize: stackValuesMax})
	stack.G, stack.Env = shared, environment
	stack.SetContext(m)
	return stack
}

// unwinding is the only panic that PCall gets to see. It would turn others into text, and build a stack trace whose
// length nothing bounds.
var unwinding = &lua.ApiError{Object: lua.LNil, StackTrace: "none"}

// trampoline calls its first argument inside PCall, and leaves a panic in m.thrown.
var trampoline = &lua.LFunction{IsG: true, GFunction: func(stack *lua.LState) int {
	m := stack.Context().(*machine)
	stack.Panic = raiseFromVM
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		m.thrown = m.classify(r)
		if _, goesOn := r.(*failure); goesOn {
			stack.Panic = func(*lua.LState) { panic(unwinding) }
			stack.Error(lua.LNil, 0) // closes the stack's upvalues
		}
		panic(unwinding)
	}()
	stack.Call(stack.GetTop()-1, lua.MultRet)
	return stack.GetTop()
}}

// classify turns the VM's own panics into limits: the entry is in the log, so a crash would recur at every start.
func (m *machine) classify(r any) any {
	switch r.(type) {
	case *failure, Limit:
		return r
	}
	if m.inHost {
		return r
	} else if r == "lua callstack overflow" {
		return exceeded(framesMax, "nested calls")
	}
	return errInternal
}

const errInternal = Limit("ERR script failed inside the Lua interpreter and was rolled back")

// raiseFromVM raises an error that the VM has found. The operators leave it only comparisons and a full stack.
func raiseFromVM(stack *lua.LState) {
	m, message := stack.Context().(*machine), stack.Get(-1).String()
	if strings.HasSuffix(message, "registry overflow") {
		panic(exceeded(stackValuesMax, "values on the stack"))
	}
	_, types, ok := strings.Cut(message, "attempt to compare ")
	if !ok {
		panic(errInternal)
	}
	left, right, _ := strings.Cut(types, " with ")
	m.failToCompare(left, right)
}

// trackUpvalues bounds the open upvalues, given those of a new closure.
func (m *machine) trackUpvalues(captured []*lua.Upvalue) {
	before := len(m.upvalues)
	if m.upvalues = append(m.upvalues, captured...); len(m.upvalues)/walkedPerStep > before/walkedPerStep {
		m.slowDown(min(countOpen(m.upvalues), openUpvaluesMax))
	}
	if len(m.upvalues) <= 2*openUpvaluesMax {
		return
	}
	open := map[*lua.Upvalue]bool{}
	for _, u := range m.upvalues {
		if !u.IsClosed() {
			open[u] = true
		}
	}
	if len(open) > openUpvaluesMax {
		panic(exceeded(openUpvaluesMax, "captured variables in scope"))
	}
	m.upvalues = slices.AppendSeq(m.upvalues[:0], maps.Keys(open)) // only their number matters
}

// countOpen counts an open upvalue once for each closure that has captured it.
func countOpen(upvalues []*lua.Upvalue) (n int) {
	for _, u := range upvalues {
		if !u.IsClosed() {
			n++
		}
	}
	return n
}

// position returns where the function at a level of the stack is. Level 0 is the one that is running.
func (m *machine) position(level int) position {
	frame, ok := m.stack.GetStack(level)
	if !ok {
		return position{}
	}
	if _, err := m.stack.GetInfo("Sl", frame, lua.LNil); err != nil || frame.Source == "" {
		return position{}
	}
	id, _ := parseNumber(frame.Source)
	return position{m.chunks[int(id)], frame.CurrentLine}
}

// here returns the position of the running Lua function, or of the one that has called the running Go function.
func (m *machine) here() position {
	if at := m.position(0); at.chunk != nil {
		return at
	}
	return m.position(1)
}

func (p position) site() site {
	if p.chunk == nil {
		return site{}
	}
	return p.chunk.sites[p.index]
}

// prefix returns what Lua puts before an error message.
func (p position) prefix() string {
	if p.chunk == nil {
		return ""
	}
	return fmt.Sprintf("%s:%d: ", p.chunk.name, p.site().line)
}

func (m *machine) throw(value lua.LValue) { panic(&failure{value, m.here()}) }

// fail raises a Lua error.
func (m *machine) fail(format string, args ...any) {
	message := m.here().prefix() + fmt.Sprintf(format, args...)
	m.allocate(len(message))
	m.throw(lua.LString(message))
}
