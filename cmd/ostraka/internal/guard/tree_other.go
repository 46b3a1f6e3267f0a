//go:build !linux

package guard

import (
	"os"
	"syscall"
)

const adoptsOrphans = false

func adoptOrphans() (restore func(), err error) { return func() {}, nil }

func executable() (string, error) { return os.Executable() }

func setProcessName() {}

func dieWithParent(*syscall.SysProcAttr) {}

func descendants([]process) []process { return nil }
