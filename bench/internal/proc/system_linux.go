package proc

import (
	"syscall"

	"github.com/prometheus/procfs"
)

func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// CPUModel names the machine's processor.
func CPUModel() string {
	if machine, err := procfs.NewDefaultFS(); err == nil {
		if cpus, err := machine.CPUInfo(); err == nil && len(cpus) > 0 && cpus[0].ModelName != "" {
			return cpus[0].ModelName
		}
	}
	return "unknown"
}
