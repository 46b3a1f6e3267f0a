package ostrakapb

import "testing"

// A buffer has the length asked for, and not far more room, whatever was given back before.
func TestBuffers(t *testing.T) {
	var pool bufferPool
	for bits := range bufferBitsMax + 2 {
		for length := 1<<bits - 1; length <= 1<<bits+1; length++ {
			foreign := make([]byte, max(length-1, 0))
			pool.Put(&foreign)
			b := pool.Get(length)
			if len(*b) != length || cap(*b) > 4*max(length, 1<<bufferBitsMin) {
				t.Errorf("for %d bytes: %d, room for %d", length, len(*b), cap(*b))
			}
			pool.Put(b)
		}
	}
}
