package rediseval

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/store"
)

func init() { register(handlers{"pfadd": pfadd, "pfcount": pfcount, "pfmerge": pfmerge}) }

// A HyperLogLog is a string in Redis's format, so that GET, SET and imports carry it between the two:
//
//	"HYLL"  encoding  3 unused bytes  cached count (8 bytes, little-endian; top bit set: stale)  registers
//
// The dense encoding packs each register into 6 bits, lowest bits first. The sparse one is a sequence of runs:
//
//	00xxxxxx            x+1 registers are 0
//	01xxxxxx xxxxxxxx   x+1 registers are 0
//	1vvvvvxx            x+1 registers are v+1
const (
	hllMagic                  = "HYLL"
	hllDense, hllSparse       = 0, 1
	hllEncodingAt, hllCacheAt = 4, 8
	hllHeaderBytes            = 16
	hllStale                  = 0x80 // in the header's last byte

	hllIndexBits      = 14
	hllRegisters      = 1 << hllIndexBits
	hllRankMax        = 64 - hllIndexBits + 1
	hllDenseBytes     = hllHeaderBytes + hllRegisters*6/8
	hllSparseBytesMax = 3000 // Redis's default for hll-sparse-max-bytes
	hllSparseRankMax  = 32

	errNotHLL     = resp.Error("WRONGTYPE Key is not a valid HyperLogLog string value.")
	errCorruptHLL = resp.Error("INVALIDOBJ Corrupted HLL object detected")
)

// A hyperLogLog is the decoded form. Commands decode, change and encode it whole: a value is rewritten whole anyway.
type hyperLogLog struct {
	registers [hllRegisters]uint8
	dense     bool // once set, never cleared
}

// hllKey opens a key that is missing or has a valid header.
func (c *call) hllKey(name []byte) (*key, error) {
	k, err := c.typed(name, store.TypeString)
	if err != nil || !k.exists {
		return k, err
	}
	value := k.parsedString()
	if !hasHLLHeader(value) {
		return nil, errNotHLL
	}
	c.spend(hllRegisters)
	c.surcharge(2 * len(value))
	return k, nil
}

func hasHLLHeader(v []byte) bool {
	return len(v) >= hllHeaderBytes && string(v[:len(hllMagic)]) == hllMagic &&
		(v[hllEncodingAt] == hllSparse || v[hllEncodingAt] == hllDense && len(v) == hllDenseBytes)
}

// mergeKeys merges the values of keys into h, and returns the first key.
func (h *hyperLogLog) mergeKeys(c *call, names [][]byte) (first *key, err error) {
	for _, name := range names {
		k, err := c.hllKey(name)
		if err != nil {
			return nil, err
		}
		if k.exists && !h.merge(k.parsedString()) {
			return nil, errCorruptHLL
		}
		if first == nil {
			first = k
		}
	}
	return first, nil
}

func pfadd(c *call) error {
	var h hyperLogLog
	k, err := h.mergeKeys(c, c.args[1:2])
	if err != nil {
		return err
	}
	changed := !k.exists
	for _, element := range c.args[2:] {
		changed = h.add(element) || changed
	}
	if !changed {
		c.out.Int(0)
		return nil
	}
	h.save(c, k)
	c.out.Int(1)
	return nil
}

func pfmerge(c *call) error {
	var h hyperLogLog
	k, err := h.mergeKeys(c, c.args[1:])
	if err != nil {
		return err
	}
	h.save(c, k)
	c.out.OK()
	return nil
}

// pfcount uses a count that Redis has cached. It stores none, because it would then have to go through the log.
func pfcount(c *call) error {
	k, err := c.hllKey(c.args[1])
	if err != nil {
		return err
	}
	if value := k.parsedString(); len(c.args) == 2 && k.exists && value[hllHeaderBytes-1]&hllStale == 0 {
		c.out.Int(int64(binary.LittleEndian.Uint64(value[hllCacheAt:])))
		return nil
	}
	var h hyperLogLog
	if _, err := h.mergeKeys(c, c.args[1:]); err != nil {
		return err
	}
	c.spend(hllRegisters)
	c.out.Int(h.count())
	return nil
}

func (h *hyperLogLog) save(c *call, k *key) {
	c.spend(hllRegisters)
	k.setString(h.encode(), keepDeadline)
	c.notify('$', "pfadd", k)
}

// add reports whether a register has changed.
func (h *hyperLogLog) add(element []byte) bool {
	hash := murmurHash64A(element, 0xadc83b19)
	register := &h.registers[hash%hllRegisters]
	rank := uint8(min(bits.TrailingZeros64(hash>>hllIndexBits)+1, hllRankMax))
	if rank <= *register {
		return false
	}
	*register = rank
	return true
}

// merge raises each register to that of value, whose header is valid. It returns false if the rest is not.
func (h *hyperLogLog) merge(value []byte) bool {
	body := value[hllHeaderBytes:]
	if value[hllEncodingAt] == hllSparse {
		return h.mergeSparse(body)
	}
	h.dense = true
	for r := h.registers[:]; len(r) > 0; r, body = r[4:], body[3:] {
		r[0] = max(r[0], body[0]&63)
		r[1] = max(r[1], (body[0]>>6|body[1]<<2)&63)
		r[2] = max(r[2], (body[1]>>4|body[2]<<4)&63)
		r[3] = max(r[3], body[2]>>2)
	}
	return true
}

func (h *hyperLogLog) mergeSparse(body []byte) bool {
	next := 0
	for ; len(body) > 0; body = body[1:] {
		op := body[0]
		run, rank := int(op&0x3f)+1, uint8(0)
		if op&0x80 != 0 {
			run, rank = int(op&3)+1, op>>2&0x1f+1
		} else if op&0x40 != 0 {
			if body = body[1:]; len(body) == 0 {
				return false
			}
			run = int(op&0x3f)<<8 + int(body[0]) + 1
		}
		if next+run > hllRegisters {
			return false
		}
		for i := next; rank > 0 && i < next+run; i++ {
			h.registers[i] = max(h.registers[i], rank)
		}
		next += run
	}
	return next == hllRegisters
}

// encode returns the value, with a stale count. It is sparse for as long as that is possible and small.
func (h *hyperLogLog) encode() []byte {
	if !h.dense {
		if value, ok := h.appendSparse(newHLLHeader(hllSparse, 256)); ok {
			return value
		}
	}
	value := newHLLHeader(hllDense, hllDenseBytes)
	for r := h.registers[:]; len(r) > 0; r = r[4:] {
		value = append(value, r[0]|r[1]<<6, r[1]>>2|r[2]<<4, r[2]>>4|r[3]<<2)
	}
	return value
}

func newHLLHeader(encoding byte, capacity int) []byte {
	header := make([]byte, hllHeaderBytes, capacity)
	copy(header, hllMagic)
	header[hllEncodingAt], header[hllHeaderBytes-1] = encoding, hllStale
	return header
}

func (h *hyperLogLog) appendSparse(value []byte) (_ []byte, ok bool) {
	for r := h.registers[:]; len(r) > 0; {
		rank, run := r[0], 1
		for run < len(r) && r[run] == rank && (rank == 0 || run < 4) {
			run++
		}
		switch {
		case rank > 0:
			value = append(value, 0x80|(rank-1)<<2|byte(run-1))
		case run > 64:
			value = append(value, 0x40|byte((run-1)>>8), byte(run-1))
		default:
			value = append(value, byte(run-1))
		}
		if rank > hllSparseRankMax || len(value) > hllSparseBytesMax {
			return nil, false
		}
		r = r[run:]
	}
	return value, true
}

// count is the improved raw estimator of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
// It uses only operations that IEEE 754 rounds alike everywhere. The conversions of products keep the compiler from
// fusing them with a sum, which some processors round differently.
func (h *hyperLogLog) count() int64 {
	var histogram [64]int
	for _, rank := range &h.registers {
		histogram[rank]++
	}
	const m = float64(hllRegisters)
	z := float64(m * hllTau(1-float64(histogram[hllRankMax])/m))
	for rank := hllRankMax - 1; rank >= 1; rank-- {
		z = float64((z + float64(histogram[rank])) * 0.5)
	}
	z += float64(m * hllSigma(float64(histogram[0])/m))
	estimate := math.Round(0.5 / math.Ln2 * m * m / z)
	if estimate >= math.MaxInt64 { // only for registers that were written by hand
		return math.MaxInt64
	}
	return int64(estimate)
}

// hllSigma corrects for the fraction x of registers that are 0.
func hllSigma(x float64) float64 {
	if x == 1 {
		return math.Inf(1)
	}
	sum := x
	for previous, weight := -1.0, 1.0; sum != previous; weight *= 2 {
		x *= x
		previous, sum = sum, sum+float64(x*weight)
	}
	return sum
}

// hllTau corrects for the fraction 1-x of registers that are saturated.
func hllTau(x float64) float64 {
	if x == 0 || x == 1 {
		return 0
	}
	sum := 1 - x
	for previous, weight := -1.0, 0.5; sum != previous; weight /= 2 {
		x = math.Sqrt(x)
		previous, sum = sum, sum-float64((1-x)*(1-x)*weight)
	}
	return sum / 3
}

// murmurHash64A is Austin Appleby's 64-bit MurmurHash2, which the format prescribes.
func murmurHash64A(data []byte, seed uint64) uint64 {
	const multiplier, shift = 0xc6a4a7935bd1e995, 47
	h := seed ^ uint64(len(data))*multiplier
	for ; len(data) >= 8; data = data[8:] {
		k := binary.LittleEndian.Uint64(data) * multiplier
		h = (h ^ (k^k>>shift)*multiplier) * multiplier
	}
	if len(data) > 0 {
		var tail [8]byte
		copy(tail[:], data)
		h = (h ^ binary.LittleEndian.Uint64(tail[:])) * multiplier
	}
	h = (h ^ h>>shift) * multiplier
	return h ^ h>>shift
}
