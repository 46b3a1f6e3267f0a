// Package prefetch has the processor fetch memory into its cache while it goes on with other work.
//
// A read of memory that is in no cache takes as long as some thousand instructions, and the processor gets only some three hundred past it before
// it waits. It does not wait for a prefetch. Go has those for its runtime alone, hence the assembly; on other processors than amd64 and arm64
// nothing is done.
//
// A prefetch is a hint: it changes nothing, can't fault, and is no data race.
package prefetch

import "unsafe"

// bytesMax is how much of a slice is fetched. The processor itself helps whoever goes through more in a row.
const bytesMax = 256

// Bytes fetches the beginning of b, 256 bytes at most.
func Bytes(b []byte) { lines(unsafe.Pointer(unsafe.SliceData(b)), uintptr(min(len(b), bytesMax))) }

// Value fetches what p points to.
func Value[T any](p *T) { lines(unsafe.Pointer(p), unsafe.Sizeof(*p)) }
