//go:build !race

package arena

import (
	"syscall"
	"unsafe"
)

// mapHuge returns a mapping and a chunk of bytes in it, where huge pages may lie. All advice here is a wish: on an error nothing is lost.
func mapHuge(bytes int) (mapped, chunk []byte) {
	mapped = mapChunk(bytes + hugeBytes) // addresses alone: what is not touched takes no memory
	chunk = mapped[untilHuge(mapped):][:bytes:bytes]
	_ = syscall.Madvise(chunk, syscall.MADV_HUGEPAGE)
	return mapped, chunk
}

// untilHuge returns how many bytes lie before the first place in b where a huge page may begin.
func untilHuge(b []byte) int {
	return int(-uintptr(unsafe.Pointer(unsafe.SliceData(b))) % hugeBytes)
}

// adviceTouch is MADV_POPULATE_WRITE of Linux 5.14: memory is made ready as if it were written, and keeps its content.
const adviceTouch = 23

// touch has the system put memory under a chunk of huge pages. It begins at the end, and so meets whoever fills the chunk wherever the two have done
// equal work; from the beginning they would both clear the same pages.
func touch(chunk []byte) {
	for end := len(chunk); end > hugeBytes; end -= hugeBytes {
		if syscall.Madvise(chunk[end-hugeBytes:end], adviceTouch) != nil {
			return
		}
	}
}

// untouch undoes touch for the rest of a chunk, which nobody has used.
func untouch(rest []byte) {
	if from := untilHuge(rest); from < len(rest) {
		_ = syscall.Madvise(rest[from:], syscall.MADV_DONTNEED)
	}
}

// hugeParts is in how many parts, at most, a chunk gives up its huge pages. A part that has and one that has not are mappings of their own.
const hugeParts = 4

// giveBack returns a page's memory to the system; its content is zero afterwards. chunk is what the page was cut from. The part of the chunk
// around it gets no more huge pages for good, and keeps those there are: the system would otherwise put one around the page again, with all of its
// memory, in a quiet hour.
func giveBack(page, chunk []byte) {
	if len(chunk) >= chunkBytes {
		at := int(uintptr(unsafe.Pointer(unsafe.SliceData(page))) - uintptr(unsafe.Pointer(unsafe.SliceData(chunk))))
		part := max(hugeBytes, len(chunk)/hugeParts)
		_ = syscall.Madvise(chunk[at/part*part:][:part], syscall.MADV_NOHUGEPAGE)
	}
	_ = syscall.Madvise(page, syscall.MADV_DONTNEED)
}
