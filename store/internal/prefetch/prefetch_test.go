package prefetch

import (
	"os"
	"syscall"
	"testing"
)

// Memory that must not be read may be asked for.
func TestNoFault(t *testing.T) {
	forbidden, err := syscall.Mmap(-1, 0, os.Getpagesize(), syscall.PROT_NONE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Munmap(forbidden)
	for from := range forbidden {
		Bytes(forbidden[from:])
	}
	Bytes(nil)
	Value[[100]byte](nil)
}
