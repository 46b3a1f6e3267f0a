//go:build !linux

package guard

import (
	"os"
	"syscall"
	"time"
)

const adoptsOrphans = false

func adoptOrphans() (restore func(), err error) { return func() {}, nil }

func executable() (string, error) { return os.Executable() }

func setProcessName() {}

func dieWithParent(*syscall.SysProcAttr) {}

func resistStop(time.Duration) {}

func descendants([]process) []process { return nil }

func withStopsBlocked(start func() error) error { return start() }
