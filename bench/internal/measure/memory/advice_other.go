//go:build !linux

package memory

import "golang.org/x/sys/unix"

const adviceHuge = unix.MADV_NORMAL
