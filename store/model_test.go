package store_test

import (
	"cmp"
	"maps"
	"math/big"
	"slices"

	"github.com/ostraka-db/ostraka/store"
)

// model is the reference: what a store must do, written as plainly as possible and in a different way. Nothing in it
// is fast, shared or incremental.
type model struct {
	limits  store.Limits
	time    store.Time
	version store.Version
	slots   map[uint16]map[string]modelItem // of the owned slots
	hidden  map[uint16]map[string]modelItem
	leases  map[string]bool // every key that ever was one: others need not be looked for
}

type modelItem struct {
	value     string
	version   store.Version
	expiresAt store.Time
	lease     string // the key that it is attached to
}

func newModel(limits store.Limits) *model {
	return &model{limits: limits, slots: map[uint16]map[string]modelItem{}, hidden: map[uint16]map[string]modelItem{},
		leases: map[string]bool{}}
}

func (m *model) clone() *model {
	c := *m
	c.slots, c.hidden = maps.Clone(m.slots), maps.Clone(m.hidden)
	for _, slots := range []map[uint16]map[string]modelItem{c.slots, c.hidden} {
		for slot, items := range slots {
			slots[slot] = maps.Clone(items)
		}
	}
	return &c
}

// held returns the items of an owned or hidden slot, or nil.
func (m *model) held(slot uint16) map[string]modelItem {
	if items := m.slots[slot]; items != nil {
		return items
	}
	return m.hidden[slot]
}

func modelItemOf(i store.Item) modelItem {
	return modelItem{value: string(i.Value), version: i.Version, expiresAt: i.ExpiresAt, lease: string(i.Lease)}
}

// live returns a key's item if the key exists for a reader.
func (m *model) live(slot uint16, key string) (modelItem, bool) {
	item, ok := m.slots[slot][key]
	if end := m.end(slot, item); !ok || end > 0 && end <= m.time {
		return modelItem{}, false
	}
	return item, true
}

// end is when an item expires.
func (m *model) end(slot uint16, item modelItem) store.Time {
	if item.lease != "" {
		return m.slots[slot][item.lease].expiresAt
	}
	return item.expiresAt
}

// attached are the keys attached to a lease.
func (m *model) attached(slot uint16, lease string) (keys []string) {
	if !m.leases[lease] {
		return nil
	}
	for key, item := range m.slots[slot] {
		if item.lease == lease {
			keys = append(keys, key)
		}
	}
	return keys
}

func (m *model) apply(slot uint16, op *store.Op) store.Result {
	if op.Kind != store.OpBatch {
		return m.applyOne(slot, op, op.Validate() == nil)
	}
	b := op.Batch
	if op.Validate() != nil {
		return store.Result{Status: store.StatusInvalid}
	}
	if m.slots[slot] == nil {
		return store.Result{Status: store.StatusNotOwned}
	}
	did := &store.BatchResult{Unmet: -1, Failed: -1}
	for i, c := range b.If {
		item, exists := m.live(slot, string(c.Key))
		if holds := map[store.Condition]bool{store.CondAbsent: !exists, store.CondExists: exists, store.CondVersion: item.version == c.Version,
			store.CondValue: exists && item.value == string(c.Value)}; !holds[c.Condition] {
			did.Unmet = i
			break
		}
	}
	ops := b.Then
	if did.Unmet >= 0 {
		ops = b.Else
		if len(ops) == 0 {
			return store.Result{Status: store.StatusConditionNotMet, Batch: did}
		}
	}
	trial := m.clone() // as if each op came by itself, all at one version
	stepped, resultBytes := m.version, 0
	for i := range ops {
		trial.version = m.version
		r := trial.applyOne(slot, &ops[i], true)
		resultBytes += len(r.Previous)
		if resultBytes > b.ResultBytesMax {
			r = store.Result{Status: store.StatusAnswerFull}
		}
		did.Results = append(did.Results, r)
		missed := r.Status == store.StatusNotFound && (ops[i].Kind == store.OpGet || ops[i].Kind == store.OpDelete)
		if r.Status != store.StatusOK && !missed {
			did.Failed, did.Results = i, []store.Result{r}
			return store.Result{Status: r.Status, Batch: did}
		}
		stepped = max(stepped, trial.version)
	}
	trial.version = stepped
	for range 2 { // what had expired and came and went in the batch is still there to be reaped: leases first
		for key, item := range m.slots[slot] {
			_, there := trial.slots[slot][key]
			end := m.end(slot, item)
			if kept := item.lease == "" || trial.slots[slot][item.lease] == m.slots[slot][item.lease]; !there && end > 0 && end <= m.time && kept {
				trial.slots[slot][key] = item
			}
		}
	}
	r := store.Result{Status: store.StatusOK, Batch: did}
	if stepped > m.version {
		r.Version = stepped
	}
	*m = *trial
	return r
}

func (m *model) applyOne(slot uint16, op *store.Op, valid bool) store.Result {
	valueMax := m.limits.ValueBytesMax
	if op.ValueBytesMax > 0 && op.ValueBytesMax < valueMax {
		valueMax = op.ValueBytesMax
	}
	if len(op.Key) == 0 || !valid {
		return store.Result{Status: store.StatusInvalid}
	}
	if len(op.Key) > m.limits.KeyBytesMax || len(op.Value) > valueMax || len(op.Lease) > store.LeaseNameBytesMax {
		return store.Result{Status: store.StatusTooLarge}
	}
	if m.slots[slot] == nil {
		return store.Result{Status: store.StatusNotOwned}
	}
	key := string(op.Key)
	old, exists := m.live(slot, key)
	r := store.Result{Version: old.version, Existed: exists, PreviousVersion: old.version}
	if exists && (op.ReturnPrevious || op.Kind == store.OpGet) {
		r.HasPrevious, r.Previous = true, []byte(old.value)
	}
	next := old
	remove, write := false, true
	r.Status = store.StatusOK

	lost := (op.Condition == store.CondAbsent && exists) ||
		(op.Condition == store.CondExists && !exists) ||
		(op.Condition == store.CondVersion && op.IfVersion != old.version) ||
		(op.Kind == store.OpCompareAndSet && (!exists || old.value != string(op.Old)))
	needsKey := op.Kind != store.OpSet && op.Kind != store.OpAttach && op.Kind != store.OpIncrement && op.Kind != store.OpAppend
	switch {
	case lost:
		r.Status = store.StatusConditionNotMet
	case needsKey && !exists:
		r.Status = store.StatusNotFound
	case op.Kind == store.OpSet:
		next.value = string(op.Value)
		if !op.KeepTTL {
			next.expiresAt, next.lease = 0, ""
		}
		if op.TTL > 0 {
			next.expiresAt = m.expiry(op.TTL)
		}
	case op.Kind == store.OpAttach:
		next.value, next.expiresAt, next.lease = string(op.Value), 0, string(op.Lease)
	case op.Kind == store.OpDelete:
		remove = true
	case op.Kind == store.OpCompareAndSet:
		next.value = string(op.Value)
	case op.Kind == store.OpIncrement:
		var text string
		text, r.Status = addDecimal(old.value, exists, op.Delta)
		if r.Status == store.StatusOK {
			next.value = text
			n, _ := new(big.Int).SetString(text, 10)
			r.Number = n.Int64()
		}
	case op.Kind == store.OpAppend:
		next.value += string(op.Value)
		if len(next.value) > valueMax {
			r.Status = store.StatusTooLarge
		} else {
			r.Number = int64(len(next.value))
		}
	case op.Kind == store.OpGet:
		write = false
		if end := m.end(slot, old); end > 0 {
			r.Number = int64(end - m.time)
		}
	case op.Kind == store.OpExpire:
		next.expiresAt, next.lease = m.expiry(op.TTL), ""
	case op.Kind == store.OpPersist:
		if old.expiresAt == 0 && old.lease == "" {
			write = false
		} else {
			next.expiresAt, next.lease, r.Number = 0, "", 1
		}
	}
	if r.Status != store.StatusOK || !write {
		return r
	}
	if !remove && !m.admits(slot, key, len(next.value)+len(next.lease)) {
		r.Status, r.Number = store.StatusFull, 0
		return r
	}
	if why := m.attaches(slot, key, old, next); !remove && why != store.StatusOK {
		r.Status, r.Number = why, 0
		return r
	}
	m.version++
	next.version, r.Version = m.version, m.version
	if remove || !exists {
		for _, key := range m.attached(slot, key) {
			delete(m.slots[slot], key)
		}
	}
	m.slots[slot][key] = next
	if next.lease != "" {
		m.leases[next.lease] = true
	}
	if remove {
		delete(m.slots[slot], key)
	}
	return r
}

// attaches says whether a key may have the lease that it is to have. The bounds have a test of their own.
func (m *model) attaches(slot uint16, key string, old, next modelItem) store.Status {
	if next.lease == "" || next.lease == old.lease {
		return store.StatusOK
	}
	lease, ok := m.live(slot, next.lease)
	switch {
	case !ok:
		return store.StatusNoLease
	case lease.lease != "", old.version > 0 && len(m.attached(slot, key)) > 0:
		return store.StatusLeaseNested
	}
	return store.StatusOK
}

// admits reports whether limits on keys and bytes allow a key to hold a value of so many bytes.
func (m *model) admits(slot uint16, key string, valueBytes int) bool {
	if m.limits.KeysMax == 0 && m.limits.BytesMax == 0 {
		return true
	}
	var sum store.Stats
	for slot := range m.slots {
		s := m.slotStats(slot)
		sum.Keys, sum.Bytes = sum.Keys+s.Keys, sum.Bytes+s.Bytes
	}
	held, ok := m.slots[slot][key]
	grows := int64(valueBytes - len(held.value) - len(held.lease))
	if !ok {
		if sum.Keys == m.limits.KeysMax {
			return false
		}
		grows += int64(len(key))
	}
	return grows <= 0 || sum.Bytes+grows <= m.limits.BytesMax
}

func (m *model) expiry(ttl int64) store.Time {
	at := new(big.Int).Add(big.NewInt(int64(m.time)), big.NewInt(ttl))
	if !at.IsInt64() {
		return 1<<63 - 1
	}
	return store.Time(at.Int64())
}

func addDecimal(value string, exists bool, delta int64) (string, store.Status) {
	if !exists {
		value = "0"
	}
	n, ok := new(big.Int).SetString(value, 10)
	if !ok || n.String() != value || !n.IsInt64() {
		return "", store.StatusNotInteger
	}
	if n.Add(n, big.NewInt(delta)); !n.IsInt64() {
		return "", store.StatusOverflow
	}
	return n.String(), store.StatusOK
}

func (m *model) reap(slot uint16, cutoff store.Time, limit int) int {
	type due struct {
		at  store.Time
		key string
	}
	var all []due
	for key, item := range m.slots[slot] {
		if item.expiresAt > 0 && item.expiresAt <= min(cutoff, m.time) {
			all = append(all, due{item.expiresAt, key})
		}
	}
	slices.SortFunc(all, func(a, b due) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.key, b.key)) })
	gone := 0
	for _, d := range all {
		if gone >= limit {
			break
		}
		for _, key := range append(m.attached(slot, d.key), d.key) {
			delete(m.slots[slot], key)
			gone++
		}
	}
	if gone > 0 {
		m.version++
	}
	return gone
}

// slotStats leaves the checksum out.
func (m *model) slotStats(slot uint16) (s store.Stats) {
	for key, item := range m.held(slot) {
		s.Keys++
		s.Bytes += int64(len(key) + len(item.value) + len(item.lease))
		if item.expiresAt > 0 || item.lease != "" {
			s.Expiring++
		}
	}
	return s
}

// due returns what Store.Due must, and the earliest expiry time, 0 if there is none.
func (m *model) due(t store.Time) (slot uint16, keys int, ok bool, earliest store.Time) {
	for candidate, items := range m.slots {
		for _, item := range items {
			at := item.expiresAt
			if at > 0 && (earliest == 0 || at < earliest || (at == earliest && candidate < slot)) {
				earliest, slot = at, candidate
			}
		}
	}
	if earliest == 0 || earliest > t {
		return 0, 0, false, earliest
	}
	for _, item := range m.slots[slot] {
		if item.expiresAt > 0 && item.expiresAt <= t {
			keys++
		}
	}
	return slot, keys, true, earliest
}

// scan returns the live keys in [from, to), in order.
func (m *model) scan(from, to string, endless bool) (keys []string) {
	for slot, items := range m.slots {
		for key := range items {
			if _, ok := m.live(slot, key); ok && key >= from && (endless || key < to) {
				keys = append(keys, key)
			}
		}
	}
	slices.Sort(keys)
	return keys
}
