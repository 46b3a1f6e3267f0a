package memory

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"math/bits"
	"math/rand/v2"

	"golang.org/x/sys/unix"
)

// bareArrays are less than any store with an index can be: a key's hash picks a number from one array, and that a value
// from another. No key is kept or compared, none collides, nothing is locked. What a get takes here is what the
// machine's memory makes it take.
type bareArrays struct {
	numbers, values []byte
	valueBytes      int
	seed            maphash.Seed
	before          byte // see getAlone
}

const numberBytes = 4

// newBareArrays returns them, in huge pages where the system has those, and what gives their memory back.
func newBareArrays(keys, valueBytes int) (a *bareArrays, unmap func() error, err error) {
	memory, err := unix.Mmap(-1, 0, keys*(valueBytes+numberBytes), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, nil, fmt.Errorf("mapping memory for %d values: %w", keys, err)
	}
	_ = unix.Madvise(memory, adviceHuge)
	a = &bareArrays{values: memory[:keys*valueBytes], numbers: memory[keys*valueBytes:], valueBytes: valueBytes, seed: maphash.MakeSeed()}
	fillValue(a.values, 1)
	for i := range keys {
		binary.LittleEndian.PutUint32(a.numbers[i*numberBytes:], uint32(rand.IntN(keys)))
	}
	return a, func() error { return unix.Munmap(memory) }, nil
}

// get is so short that the processor begins the next one while it waits for this one's memory.
func (a *bareArrays) get(key, dst []byte) []byte { return a.at(maphash.Bytes(a.seed, key), dst) }

// getAlone is get where it can't, as for a caller that has more to do between two: the value before has a part in the
// hash.
func (a *bareArrays) getAlone(key, dst []byte) {
	a.before = a.at(maphash.Bytes(a.seed, key)^uint64(a.before), dst)[0]
}

func (a *bareArrays) at(hash uint64, dst []byte) []byte {
	at, _ := bits.Mul64(hash, uint64(len(a.numbers)/numberBytes))
	number := int(binary.LittleEndian.Uint32(a.numbers[at*numberBytes:]))
	return append(dst, a.values[number*a.valueBytes:][:a.valueBytes]...)
}
