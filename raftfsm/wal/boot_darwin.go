package wal

import "golang.org/x/sys/unix"

// kernelBootID does not use kern.boottime, which changes when the clock is set.
func kernelBootID() (string, error) { return unix.Sysctl("kern.bootsessionuuid") }
