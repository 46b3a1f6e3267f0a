package main

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// clock is that of one process, which can be set and made faster or slower while the machine's is left alone. A process
// asks for the time in code that the kernel has mapped into it, the vDSO. Its first instruction is replaced by a jump
// to warpedClock, which lies in the unused end of that mapping. So all of the process has that time, timers included.
//
//	[vdso] ┌──────────────┬────────────────────────┬─────────────┬────────┐
//	       │ ELF header … │ clock_gettime: jmp ────┼─► warped… │  zeros │
//	       └──────────────┴────────────────────────┴─────────────┴────────┘
//
// Chaos Mesh does the same to containers.
type clock struct {
	pid         int
	entry, code uint64 // addresses of clock_gettime and of warpedClock
	patched     bool
	// offset is added to the wall clock. The monotonic clock adds gained, and rate times the time after since. In
	// nanoseconds; rate in 2^-20.
	offset, since, gained, rate int64
}

// warpedClockCode returns where warpedClock begins, of which nobody else here need know.
func warpedClockCode() *byte

// errNoClock means that this kernel's vDSO isn't as it is expected to be.
var errNoClock = errors.New("the process's clock can't be set")

// clockOf finds a process's clock.
func clockOf(pid int) (*clock, error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", pid))
	if err != nil {
		return nil, err
	}
	var from, to uint64
	for line := range strings.Lines(string(maps)) {
		if strings.HasSuffix(line, "[vdso]\n") {
			fmt.Sscanf(line, "%x-%x", &from, &to)
		}
	}
	image := make([]byte, to-from)
	if err := atMemory(pid, func(f *os.File) error { _, err := f.ReadAt(image, int64(from)); return err }); err != nil {
		return nil, err
	}
	vdso, err := elf.NewFile(bytes.NewReader(image))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoClock, err)
	}
	symbols, err := vdso.DynamicSymbols()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errNoClock, err)
	}
	c := &clock{pid: pid, code: (from + uint64(len(bytes.TrimRight(image, "\x00"))) + 63) &^ 63}
	for _, s := range symbols {
		if s.Name == "__vdso_clock_gettime" {
			c.entry = from + s.Value
		}
	}
	if c.entry == 0 || c.code+uint64(len(c.instructions())) > to {
		return nil, errNoClock
	}
	return c, nil
}

func atMemory(pid int, do func(*os.File) error) error {
	f, err := os.OpenFile(fmt.Sprintf("/proc/%d/mem", pid), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(do(f), f.Close())
}

// set offsets the wall clock, and makes the monotonic clock faster by that many thousandths from now on. The monotonic
// clock never jumps, and never goes back.
func (c *clock) set(offset time.Duration, faster int) error {
	return c.whileStopped(func(f *os.File) error {
		var now unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
			return err
		}
		c.gained += (now.Nano() - c.since) * c.rate >> 20
		c.offset, c.since, c.rate = int64(offset), now.Nano(), int64(faster)<<20/1000
		if _, err := f.WriteAt(c.instructions(), int64(c.code)); err != nil || c.patched {
			return err
		}
		jump := binary.LittleEndian.AppendUint32([]byte{0xe9}, uint32(c.code-c.entry-jumpBytes))
		_, err := f.WriteAt(jump, int64(c.entry))
		c.patched = err == nil
		return err
	})
}

const jumpBytes = 5

// instructions are warpedClock's with the constants in them.
func (c *clock) instructions() []byte {
	code := unsafe.Slice(warpedClockCode(), 512)
	code = bytes.Clone(code[:bytes.Index(code, bytes.Repeat([]byte{0x66}, 8))-2]) // the last instruction's first bytes
	for i, value := range []int64{c.offset, c.since, c.gained, c.rate} {
		at := bytes.Index(code, bytes.Repeat([]byte{0x11 * byte(i+1)}, 8))
		binary.LittleEndian.PutUint64(code[at:], uint64(value))
	}
	return code
}

// whileStopped stops the process at a moment in which no thread is in what will be written, and lets it go on, unless
// it was stopped before.
func (c *clock) whileStopped(write func(*os.File) error) error {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", c.pid))
	if err != nil {
		return err
	}
	if stopped := strings.Contains(string(stat), ") T "); !stopped {
		defer unix.Kill(c.pid, unix.SIGCONT)
	}
	for range 1000 {
		if err := unix.Kill(c.pid, unix.SIGSTOP); err != nil {
			return err
		}
		for range 10 {
			if c.clear() {
				return atMemory(c.pid, write)
			}
			time.Sleep(time.Millisecond) // until all threads have stopped, or one that is there has to go on
		}
		if err := unix.Kill(c.pid, unix.SIGCONT); err != nil {
			return err
		}
		time.Sleep(time.Millisecond) // of its work
	}
	return fmt.Errorf("%w: a thread is always inside clock_gettime", errNoClock)
}

// clear reports whether all threads have stopped elsewhere.
func (c *clock) clear() bool {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/syscall", c.pid))
	for _, thread := range threads {
		text, readErr := os.ReadFile(thread)
		fields := strings.Fields(string(text))
		if readErr != nil || len(fields) < 2 { // "running"
			return false
		}
		at, parseErr := strconv.ParseUint(fields[len(fields)-1], 0, 64)
		if parseErr != nil || at > c.entry && at < c.entry+jumpBytes || at >= c.code {
			return false
		}
	}
	return err == nil && len(threads) > 0
}
