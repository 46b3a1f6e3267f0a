//go:build !linux

package proc

import "syscall"

func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// CPUModel names the machine's processor.
func CPUModel() string { return "unknown" }
