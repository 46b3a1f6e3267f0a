package rediseval

import (
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// pages implements pagetree.Pages with items of the key's slot.
type pages key

func (p *pages) keyOf(n uint32) []byte {
	p.run.scratch = store.AppendPageKey(p.run.scratch[:0], p.pages.ID, n)
	return p.run.scratch
}

func (p *pages) Page(n uint32) []byte {
	e, ok := p.run.tx.Get(uint16(p.slot), p.keyOf(n))
	if !ok {
		p.run.abort(errDamaged)
	}
	p.run.spend(keyWork)
	p.run.surcharge(pageSurcharge)
	return e.Value
}

func (p *pages) EditPage(n uint32) []byte {
	(*key)(p).mayWrite()
	return p.run.tx.Edit(uint16(p.slot), p.keyOf(n))
}

func (p *pages) PutPage(n uint32, data []byte) {
	p.pages.Bytes -= int64(len(p.Page(n)))
	if p.put(n, data); p.pages.Bytes < 0 {
		(*key)(p).correctBytes()
	}
}

func (p *pages) NewPage(data []byte) uint32 {
	if p.pages.ID == nil {
		p.pages.ID = p.run.tx.NewPagesID(uint16(p.slot), shard.SlotKey(p.slot))
	}
	// A queue uses up numbers, and after 2^32 of them comes to those that it may still have.
	for taken := true; taken; p.pages.Next++ {
		_, taken = p.run.tx.Get(uint16(p.slot), p.keyOf(p.pages.Next))
	}
	p.run.surcharge(2 * writeSurcharge)
	p.put(p.pages.Next-1, data)
	(*key)(p).correctBytes()
	return p.pages.Next - 1
}

func (p *pages) put(n uint32, data []byte) {
	(*key)(p).mayWrite()
	p.pages.Bytes += int64(len(data))
	p.run.must(p.run.tx.Put(p.keyOf(n), store.Entry{Slot: uint16(p.slot), Value: data}))
}

func (p *pages) DeletePage(n uint32) {
	(*key)(p).mayWrite()
	p.pages.Bytes -= int64(len(p.Page(n)))
	p.run.tx.Delete(uint16(p.slot), p.keyOf(n))
	(*key)(p).correctBytes()
}

func (p *pages) Alloc(size int) []byte {
	p.run.spend(size)
	return p.run.tx.Alloc(size)
}
