package ostrakapb

import (
	"math/bits"
	"sync"

	"google.golang.org/grpc/mem"
)

// Buffers is where gRPC's memory for frames and whole messages comes from, in one size for each power of two. What a buffer
// holds is left over from its last use: all who take one fill it. gRPC's own pools clear all of a buffer first, which costs as
// much as filling it, and have no size between 32 KiB and 1 MiB.
var Buffers mem.BufferPool = new(bufferPool)

// Buffers of 1<<bufferBitsMin to 1<<bufferBitsMax bytes are kept. gRPC gives none of a kilobyte or less back.
const (
	bufferBitsMin = 11
	bufferBitsMax = 23
)

// bufferPool has, at n, buffers with room for 1<<n bytes or more.
type bufferPool [bufferBitsMax + 1]sync.Pool

// Get implements mem.BufferPool.
func (p *bufferPool) Get(length int) *[]byte {
	room := length
	if n := bits.Len(uint(max(length, 1<<bufferBitsMin) - 1)); n <= bufferBitsMax {
		if b, ok := p[n].Get().(*[]byte); ok {
			*b = (*b)[:length]
			return b
		}
		room = 1 << n
	}
	b := make([]byte, length, room)
	return &b
}

// Put implements mem.BufferPool.
func (p *bufferPool) Put(b *[]byte) {
	if n := bits.Len(uint(cap(*b))) - 1; n >= bufferBitsMin && n <= bufferBitsMax {
		p[n].Put(b)
	}
}
