package store

import (
	"errors"
	"slices"
)

// Batch is several ops that are applied atomically, at one version. They are evaluated in order in a Tx, and each
// changed key is then written once. Neither readers nor the history see a state in between.
type Batch struct {
	// If decides between Then and Else. All must hold as the keys are before the batch.
	If         []Comparison
	Then, Else []Op
	// ResultBytesMax bounds the values that results bring back, in bytes together.
	ResultBytesMax int
	// Slots has, for an OpTxn, the slot of each key in the order of Keys; see PlaceKeys. It is nil for an OpBatch, whose
	// keys are all in the slot that Apply is given.
	Slots []uint16
}

// PlaceKeys fills in b.Slots. This package does not hash keys to slots.
func PlaceKeys[Slot ~uint16](b *Batch, slotOf func(key []byte) Slot) {
	b.Slots = make([]uint16, 0, b.Len())
	for key := range b.Keys {
		b.Slots = append(b.Slots, uint16(slotOf(key)))
	}
}

// slotAt returns the slot of the i-th of Keys. common is that of an OpBatch.
func (b *Batch) slotAt(i int, common uint16) uint16 {
	if b.Slots == nil {
		return common
	}
	return b.Slots[i]
}

// Comparison holds a key against what is expected of it.
type Comparison struct {
	Key       []byte
	Condition Condition // any but CondNone
	Version   Version   // CondVersion
	Value     []byte    // CondValue
}

// BatchOpsMax bounds the ops and comparisons of a batch, together.
const BatchOpsMax = 1024

// BatchResult is what a batch came to, beside the Result that has it.
//
//	Status of that         Unmet  Failed  Results
//	StatusOK               -1     -1      of all ops of Then
//	StatusOK               >= 0   -1      of all ops of Else
//	StatusConditionNotMet  >= 0   -1      none: there was no Else
//	any other, or that     any    >= 0    of one op, which could not be done
type BatchResult struct {
	Unmet   int // the place in If of the first comparison that did not hold; -1: all did
	Failed  int // the place in Then or Else of the op for which nothing was written; -1: none
	Results []Result
}

// Answered returns the ops that did.Results belong to, and the place of the first among Keys.
func (b *Batch) Answered(did *BatchResult) (ops []Op, first int) {
	ops, first = b.Then, len(b.If)
	if did.Unmet >= 0 {
		ops, first = b.Else, first+len(b.Then)
	}
	if did.Failed >= 0 {
		return ops[did.Failed : did.Failed+1], first + did.Failed
	}
	return ops, first
}

// Len is the number of ops and comparisons.
func (b *Batch) Len() int { return len(b.If) + len(b.Then) + len(b.Else) }

// Keys calls fn for the keys of all comparisons and ops, until it returns false.
func (b *Batch) Keys(fn func(key []byte) bool) {
	for i := range b.If {
		if !fn(b.If[i].Key) {
			return
		}
	}
	b.Ops(func(op *Op) bool { return fn(op.Key) })
}

// Ops calls fn for the ops of Then and then of Else, until it returns false.
func (b *Batch) Ops(fn func(op *Op) bool) {
	for _, ops := range [...][]Op{b.Then, b.Else} {
		for i := range ops {
			if !fn(&ops[i]) {
				return
			}
		}
	}
}

// FirstKey is the first key that a batch names, which stands for its slot; nil: it names none.
func (b *Batch) FirstKey() (first []byte) {
	b.Keys(func(key []byte) bool { first = key; return false })
	return first
}

// Bytes are those of all keys and values.
func (b *Batch) Bytes() (sum int) {
	for i := range b.If {
		sum += len(b.If[i].Key) + len(b.If[i].Value)
	}
	for op := range b.Ops {
		sum += len(op.Key) + len(op.Value) + len(op.Old) + len(op.Lease)
	}
	return sum
}

// validate is Op.Validate for a Compound kind. ErrOpUnknown takes precedence over other errors: it stops a replica.
func (b *Batch) validate() error {
	if b == nil {
		return ErrOpUnknown
	}
	var invalid error
	for i := range b.If {
		if c := b.If[i].Condition; c > CondValue {
			return ErrOpUnknown
		} else if c == CondNone {
			invalid = ErrOpInvalid
		}
	}
	for op := range b.Ops {
		if err := op.validate(InBatch); errors.Is(err, ErrOpUnknown) {
			return err
		} else if err != nil {
			invalid = err
		}
	}
	if n := b.Len(); n == 0 || n > BatchOpsMax || b.ResultBytesMax < 0 || b.Slots != nil && len(b.Slots) != n {
		return ErrOpInvalid
	}
	return invalid
}

// txKey is what a batch or a Tx has made of a key so far.
type txKey struct {
	hash     uint64
	sameHash *txKey // see txKeys.byHash

	held record // what the table has, no ref if there is nothing
	over bool   // held has expired
	// now is the key as the next op meets it, if it exists. Its value is followed by tail.
	now     record
	tail    []byte
	exists  bool
	changed bool
	// grown: the value has been copied to memory of the batch's own, with room behind it. Appending to a large value again and again
	// would copy it each time otherwise.
	grown bool

	// Of a write that is ready to be done.
	item                   []byte
	checksum, heldChecksum uint64
}

// load makes a new txKey that of a key as the store has it.
func (k *txKey) load(s *Store, slot uint16, key []byte) {
	if s.findLocked(s.tables.of(slot), k.hash, key, &k.held) {
		k.over = s.expiredLocked(slot, s.endOfLocked(&k.held))
		if k.exists = !k.over; k.exists {
			k.now = k.held
		}
	}
	k.now.ref, k.now.key, k.now.slot = 0, key, slot
}

// unchanged holds for a key that came to be and went again, too. An item that has expired stays until it is reaped.
func (k *txKey) unchanged() bool { return !k.changed || !k.exists && !k.live() }

// current is the key for evaluate; nil: it does not exist.
func (k *txKey) current() *record {
	if !k.exists {
		return nil
	}
	if len(k.tail) > 0 {
		if !k.grown {
			k.now.value, k.grown = slices.Clip(k.now.value), true // it is copied, with some room, by the append
		}
		k.now.value, k.tail = append(k.now.value, k.tail...), nil
	}
	return &k.now
}

// live reports whether the key existed before the batch.
func (k *txKey) live() bool { return k.held.ref != 0 && !k.over }

// size is what the key would count in Stats if the batch ended here.
func (k *txKey) size() (keys, bytes int64) {
	switch {
	case k.exists:
		return 1, int64(k.now.bytes() + len(k.tail))
	case k.over:
		return 1, int64(k.held.bytes())
	}
	return 0, 0
}

// batchWork is the transaction of a Batch, which may attach keys to leases.
type batchWork struct {
	*Tx
	// table and slot are those of the current op or comparison. A lease is in the slot of its keys.
	table       *table
	slot        uint16
	writes      bool // the version steps, even if the batch undoes its own writes
	resultBytes int
	ended       int // keys that go with leases that the batch ends, or finds ended
	leases      []*batchLease
}

// applyBatch is Apply for a Compound op. The store must serve the slots of both branches, whichever runs.
func (s *Store) applyBatch(slot uint16, b *Batch) Result {
	if b.validate() != nil {
		return Result{Status: StatusInvalid}
	}
	for i := range b.Len() {
		if s.served(b.slotAt(i, slot)) == nil {
			return Result{Status: StatusNotOwned}
		}
	}
	w := batchWork{Tx: s.Begin()}
	defer w.Rollback()
	version := w.Version() // tombstones may take later ones
	result := w.evaluate(b, slot)
	if b.Slots != nil {
		b.hideVersions(result.Batch, version)
	}
	if result.Status == StatusOK && w.writes {
		result.Version = version
		w.write(false)
	}
	return result
}

func (w *batchWork) evaluate(b *Batch, slot uint16) Result {
	did := &BatchResult{Unmet: -1, Failed: -1}
	for i := 0; i < len(b.If) && did.Unmet < 0; i++ {
		if w.enter(b.slotAt(i, slot)); !w.holds(&b.If[i]) {
			did.Unmet = i
		}
	}
	ops, first := b.Answered(did)
	if did.Unmet >= 0 && len(ops) == 0 {
		return Result{Status: StatusConditionNotMet, Batch: did}
	}
	did.Results = make([]Result, len(ops))
	for i := range ops {
		w.enter(b.slotAt(first+i, slot))
		r := &did.Results[i]
		if *r = w.do(&ops[i], b.ResultBytesMax); ops[i].abortsBatch(r.Status) {
			did.Failed, did.Results = i, did.Results[i:i+1]
			return Result{Status: r.Status, Batch: did}
		}
	}
	return Result{Status: StatusOK, Batch: did}
}

func (w *batchWork) enter(slot uint16) { w.slot, w.table = slot, w.store.served(slot) }

// hideVersions removes from the results of an OpTxn what a transaction across shards cannot know: the version of its
// own writes, which each shard assigns later. So they are the same however the keys are spread.
//
// A version is left only where the op reads one: in a get, a previous value, or a failure. The Version of any other
// result is own if the key was written, as a bound for later reads, and otherwise 0.
func (b *Batch) hideVersions(did *BatchResult, own Version) {
	ops, _ := b.Answered(did)
	for i := range did.Results {
		r, reads := &did.Results[i], did.Failed >= 0 || !ops[i].Kind.Has(Writes)
		if reads == (r.Version == own) {
			r.Version = 0
		}
		if !ops[i].ReturnPrevious || r.PreviousVersion == own {
			r.PreviousVersion = 0
		}
	}
}

// abortsBatch reports whether an op that ended with status makes its whole batch fail.
func (op *Op) abortsBatch(status Status) bool {
	return status != StatusOK && (status != StatusNotFound || !op.Kind.Has(missingOK))
}

// at returns what the batch knows of a key.
func (w *batchWork) at(key []byte) *txKey { return w.Tx.at(w.slot, key) }

func (w *batchWork) holds(c *Comparison) bool {
	return c.Condition.holds(w.whole(w.at(c.Key).current(), len(c.Value)), c.Version, c.Value)
}

// do works one op out.
func (w *batchWork) do(op *Op, resultBytesMax int) Result {
	s := w.store
	valueBytesMax := s.valueBytesMax(op)
	if status := s.fits(op, valueBytesMax); status != StatusOK {
		return Result{Status: status}
	}
	k := w.at(op.Key)
	current := k.current()
	if op.readsValue() {
		current = w.whole(current, valueBytesMax)
	}
	if current != nil && op.ReturnsValue() {
		if w.resultBytes += len(current.value); w.resultBytes > resultBytesMax {
			return Result{Status: StatusAnswerFull}
		}
	}
	o := evaluate(op, current, s.time, valueBytesMax, nil)
	result := Result{Status: o.status, Number: o.number}
	result.describe(op, current)
	if o.effect == effectNone {
		if !op.Kind.Has(Writes) && current != nil {
			s.recency.noteRead(k.hash)
			if op.Kind.Has(returnsTTL) && current.lease != nil {
				result.Number = w.leaseLeft(current.lease)
			}
		}
		return result
	}
	if status := w.admitsLease(k, &o); status != StatusOK {
		result.Status, result.Number = status, 0
		return result
	}
	k.grown = k.grown && op.Kind.Has(keepsValue)
	w.become(k, &o)
	if !s.limits.admit(s.stats, w.moreKeys, w.moreBytes) {
		return Result{Status: StatusFull}
	}
	result.Version = k.now.version
	return result
}

// become is Tx.become, and keeps the counts of leases.
func (w *batchWork) become(k *txKey, o *outcome) {
	w.countAt(k, -1)
	w.Tx.become(k, o)
	w.countAt(k, 1)
	w.writes = true
}

// writeKeys removes the items in the store's due list and writes keys, all at the next version.
func (tx *Tx) writeKeys(changed []*txKey, byTx bool) {
	s := tx.store
	for _, k := range changed {
		if k.exists {
			room := tx.Alloc(k.now.itemBytesAtMost(len(k.tail)))
			k.item = appendItem(room[:0], &k.held, &k.now, k.tail)
			k.now.key = keyOf(k.item) // the one before may lie in an item that is going to be written over
			k.checksum, k.heldChecksum = k.now.checksum(), k.held.checksumOrZero()
		}
	}
	if s.history != nil {
		tx.noteKeys(changed, byTx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	tx.writeCopiesLocked(changed)
	s.version++
	s.removeDueLocked()
	for _, k := range changed {
		if t := s.tables.of(k.now.slot); k.exists {
			s.noteWriteLocked(t, k.now.slot, k.hash, k.now.key)
			s.replaceLocked(t, k.hash, &k.held, &k.now, k.item, k.heldChecksum, k.checksum)
		} else {
			s.noteWriteLocked(t, k.now.slot, k.hash, k.held.key)
			s.removeLocked(t, k.hash, &k.held)
		}
	}
	for range changed { // only now: it moves items
		s.compactLocked()
	}
}
