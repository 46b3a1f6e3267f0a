package proc

import (
	"errors"
	"io/fs"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// tick is the unit of CPU time in /proc (USER_HZ, 100 on every Linux that Go runs on).
const tick = 10 * time.Millisecond

// CPUTime is the user and system time of a process. It reads its CPU clock, which is finer than /proc's ticks.
func CPUTime(pid int) (time.Duration, error) {
	if pid <= 0 { // 0 would be this process
		return 0, syscall.ESRCH
	}
	var used unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|2), &used) // the ID that clock_getcpuclockid returns on Linux
	return time.Duration(used.Nano()), err
}

// OwnCPUTime is CPUTime of this process, to the microsecond.
func OwnCPUTime() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		panic(err) // only invalid arguments fail
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// GroupCPUTimes returns the CPU time of every process group, that of children that were waited for included.
func GroupCPUTimes() (map[int]time.Duration, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, err
	}
	groups := make(map[int]time.Duration)
	for _, p := range all {
		stat, err := p.Stat()
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
			continue // it has exited meanwhile
		}
		if err != nil {
			return nil, err
		}
		groups[stat.PGRP] += (time.Duration(stat.UTime+stat.STime) + time.Duration(stat.CUTime+stat.CSTime)) * tick
	}
	return groups, nil
}

// MachineCPUTime is the busy time of all cores, without what a hypervisor stole.
func MachineCPUTime() (time.Duration, error) {
	machine, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	stat, err := machine.Stat()
	cpu := stat.CPUTotal
	return time.Duration((cpu.User + cpu.Nice + cpu.System + cpu.IRQ + cpu.SoftIRQ) * float64(time.Second)), err
}

// ResidentBytes is the resident memory of a process.
func ResidentBytes(pid int) (float64, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return 0, err
	}
	status, err := p.NewStatus()
	return float64(status.VmRSS), err
}
