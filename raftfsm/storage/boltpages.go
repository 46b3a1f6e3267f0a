package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"math"
	"os"

	"github.com/ostraka-db/ostraka/raftfsm/disk"
)

// boltPages is a bolt file, read before bolt does: what that finds in a page it follows without a look, round for ever if a page leads back to itself, and
// writes over a page in use that counts as free. All integers are in the machine's order.
//
//	page       id   flags   count   overflow │ elements, then their keys and values
//	           8    2       2       4        │                            overflow: how many pages more it takes
//	branch     position   key size   page                                 of each element
//	           4          4          8
//	leaf       flags   position   key size   value size                   flag 1: a bucket's; the value begins with its first page, or 0, 8 bytes and that page itself
//	           4       4          4          4
//	freelist   page                                                       or, if count is the highest there is, the true one first
//	           8
//	first two  magic   version   page size   flags   root   sequence   freelist   pages   transaction   FNV-1a of all these
//	           4       4         4           4       8      8          8          8       8             8
type boltPages struct {
	b        []byte
	pageSize int
	// taken are the pages that something leads to.
	taken []bool
}

const (
	boltMagic                             = 0xED0CDAED
	boltHeadBytes, boltFirstBytes         = 16, 64
	boltElementBytes, boltBucketBytes     = 16, 16
	boltBranch, boltLeaf, boltBucketValue = 1, 2, 1
	boltManyFree                          = math.MaxUint16
)

// checkPages checks how the pages of a file hang together; a missing or an empty one is well. One of the first two may be damaged unless both must be whole:
// bolt then uses the other without a word, which is the file as it was before the last transaction. No crash leaves one like that, for each is written within
// a sector. Errors: ErrLogDamaged. It panics at what leads out of the file: see guardDamage.
func checkPages(path string, both bool) error {
	b, err := disk.ReadFile(disk.OS{}, path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(b) == 0 {
		return nil
	}
	if err != nil {
		return err
	}
	p := &boltPages{b: b, pageSize: os.Getpagesize()}
	var newest []byte
	for page := range 2 {
		first := b[page*p.pageSize+boltHeadBytes:][:boltFirstBytes]
		sum := fnv.New64a()
		sum.Write(first[:boltFirstBytes-8])
		switch {
		case u32(first) != boltMagic || u64(first[56:]) != sum.Sum64():
			if both || page == 1 && newest == nil {
				return fmt.Errorf("%w: %s: offset %d: page checksum mismatch", ErrLogDamaged, path, page*p.pageSize)
			}
			continue
		case newest == nil || u64(first[48:]) > u64(newest[48:]):
			newest = first
		}
		p.pageSize = int(u32(first[8:]))
	}
	p.taken = make([]bool, u64(newest[40:]))
	for page := range min(2, len(p.taken)) {
		p.taken[page] = true
	}
	if err = p.follow(u64(newest[16:])); err == nil {
		err = p.free(u64(newest[32:]))
	}
	if err != nil {
		return fmt.Errorf("%w: %s: %w", ErrLogDamaged, path, err)
	}
	return nil
}

func u16(b []byte) uint16 { return binary.NativeEndian.Uint16(b) }
func u32(b []byte) uint32 { return binary.NativeEndian.Uint32(b) }
func u64(b []byte) uint64 { return binary.NativeEndian.Uint64(b) }

func (p *boltPages) take(id uint64) error {
	if id >= uint64(len(p.taken)) || p.taken[id] {
		return fmt.Errorf("page %d is used twice or does not exist", id)
	}
	p.taken[id] = true
	return nil
}

// page takes a page, and all that it says it takes.
func (p *boltPages) page(id uint64) (page []byte, err error) {
	if err := p.take(id); err != nil {
		return nil, err
	}
	page = p.b[id*uint64(p.pageSize):]
	if got := u64(page); got != id {
		return nil, fmt.Errorf("page %d has ID %d", id, got)
	}
	overflow := uint64(u32(page[12:]))
	for more := range overflow {
		if err := p.take(id + 1 + more); err != nil {
			return nil, err
		}
	}
	return page[:(1+overflow)*uint64(p.pageSize)], nil
}

// follow follows a page to all others below it.
func (p *boltPages) follow(id uint64) error {
	page, err := p.page(id)
	if err != nil {
		return err
	}
	return p.elements(id, page)
}

// elements follows those of a page, or of a bucket within page id. Their keys and values lie one behind the other and within it: elsewhere may lie others, of
// an older page, or Go's heap, into which bolt copies some buckets, and where a pointer to nothing ends the process.
func (p *boltPages) elements(id uint64, page []byte) error {
	flags, count := u16(page[8:]), int(u16(page[10:]))
	data := boltHeadBytes + count*boltElementBytes
	for i := range count {
		at := boltHeadBytes + i*boltElementBytes
		element := page[at:]
		var position, keySize, valueSize int
		switch flags {
		case boltBranch:
			position, keySize = int(u32(element)), int(u32(element[4:]))
		case boltLeaf:
			position, keySize, valueSize = int(u32(element[4:])), int(u32(element[8:])), int(u32(element[12:]))
		default:
			return fmt.Errorf("page %d has an unknown type", id)
		}
		value := data + keySize
		if at+position != data || value+valueSize > len(page) {
			return fmt.Errorf("page %d has a misplaced element %d", id, i)
		}
		data = value + valueSize
		var err error
		switch {
		case flags == boltBranch:
			err = p.follow(u64(element[8:]))
		case u32(element)&boltBucketValue == 0:
		case u64(page[value:data]) == 0:
			err = p.elements(id, page[value+boltBucketBytes:data])
		default:
			err = p.follow(u64(page[value:data]))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// free takes the list of free pages, and these.
func (p *boltPages) free(id uint64) error {
	if id == math.MaxUint64 { // there is none
		return nil
	}
	page, err := p.page(id)
	if err != nil {
		return err
	}
	count, ids := int(u16(page[10:])), page[boltHeadBytes:]
	if count == boltManyFree {
		count, ids = int(u64(ids)), ids[8:]
	}
	for i := range count {
		if err := p.take(u64(ids[8*i:])); err != nil {
			return err
		}
	}
	return nil
}
