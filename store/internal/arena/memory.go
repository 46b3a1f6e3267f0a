package arena

import (
	"sync"
	"unsafe"
)

// Chunks double from one small page on, up to chunkBytes, and further as long as one is at most 1/chunkShare of all of them. Systems allow a
// process some 65,000 mappings, of which each chunk takes a few: with chunks of 4 MiB for ever, replicas of 128 GiB would have died at the same entry.
const (
	chunkBytes = 4 << 20
	chunkShare = 8
)

// hugeBytes is the size of the large pages that some systems map at a time.
const hugeBytes = 2 << 20

// Map returns memory that is not the Go heap's, zero, until Unmap is called with what it returned.
func Map(bytes int) []byte { return mapChunk(bytes) }

// Unmap gives memory from Map back. Nobody may use it any more.
func Unmap(mapped []byte) { unmapChunk(mapped) }

// Numbers is Map for n of them, which are needed for a moment: on the heap they would stay until the collector comes.
func Numbers[N ~uint32 | ~uint64](n int) (numbers []N, unmap func()) {
	mapped := Map(max(n, 1) * int(unsafe.Sizeof(N(0))))
	return unsafe.Slice((*N)(unsafe.Pointer(&mapped[0])), n), func() { Unmap(mapped) }
}

// memory cuts pages from chunks. It is an object of its own so that it outlives its Arena, whose end releases it.
//
// Random reads of hundreds of megabytes miss the processor's table of page addresses each time, and in a virtual machine that costs
// as much as the read itself. So from hugeFrom on the system is asked for huge pages. It then gives 2 MiB at the first touch, which must
// be little beside what there is.
type memory struct {
	mapped [][]byte // what unmapping wants
	chunks [][]byte // in them, in order
	left   []byte   // of the last chunk
	next   int      // bytes of the last chunk
	total  int      // bytes of all chunks

	hugeFrom int

	// filling: see Arena.Filling. touching are the goroutines that touch a chunk each, and end with that.
	filling  bool
	touching sync.WaitGroup
}

// take returns bytes of memory, a whole number of the system's pages, zero.
func (m *memory) take(bytes int) []byte {
	if len(m.left) < bytes {
		// What is left of a chunk is at most three small pages, and was never touched.
		if 2*m.next <= max(chunkBytes, m.total/chunkShare) {
			m.next *= 2
		}
		m.next = max(m.next, bytes)
		m.total += m.next
		var mapped []byte
		if m.next >= chunkBytes && m.total > m.hugeFrom {
			mapped, m.left = mapHuge(m.next)
			if chunk := m.left; m.filling {
				m.touching.Go(func() { touch(chunk) })
			}
		} else {
			mapped = mapChunk(m.next)
			m.left = mapped
		}
		m.mapped, m.chunks = append(m.mapped, mapped), append(m.chunks, m.left)
	}
	taken := m.left[:bytes:bytes]
	m.left = m.left[bytes:]
	return taken
}

func (m *memory) release() {
	m.touching.Wait()
	for _, chunk := range m.mapped {
		unmapChunk(chunk)
	}
	m.mapped, m.chunks, m.left = nil, nil, nil
}
