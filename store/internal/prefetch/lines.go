//go:build amd64 || arm64

package prefetch

import "unsafe"

// lines fetches the cache lines, of 64 bytes, in which [from, from+bytes) lies.
//
//go:noescape
func lines(from unsafe.Pointer, bytes uintptr)
