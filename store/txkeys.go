package store

const (
	// txKeysFew is how many keys are searched linearly.
	txKeysFew = 8
	// txKeysKept is how many keys a transaction may have and leave their memory to the next. A pipeline of commands on
	// a large collection writes several pages for each.
	txKeysKept = 256
)

// txKeys are the keys that a transaction has written.
type txKeys struct {
	// keys are in the order of their first writes. Beyond its length, the slice has zeroed ones to use again.
	keys []*txKey
	// byHash is empty while there are few keys. Keys of one hash are chained by txKey.sameHash.
	byHash map[uint64]*txKey
	// added is nil until Walk needs it.
	added *addedKeys
}

// written returns a key that the transaction has written, or nil.
func (t *txKeys) written(hash uint64, key []byte) *txKey {
	if len(t.keys) > txKeysFew {
		k := t.byHash[hash]
		for k != nil && string(k.now.key) != string(key) {
			k = k.sameHash
		}
		return k
	}
	for _, k := range t.keys {
		if k.hash == hash && string(k.now.key) == string(key) {
			return k
		}
	}
	return nil
}

// addKey returns a new key, which is zero but for its hash.
func (t *txKeys) addKey(hash uint64) (k *txKey) {
	if n := len(t.keys); n < cap(t.keys) {
		k = t.keys[:n+1][n]
	}
	if k == nil {
		k = new(txKey)
	}
	if k.hash, t.keys = hash, append(t.keys, k); len(t.keys) <= txKeysFew {
		return k
	}
	if t.byHash == nil {
		t.byHash = make(map[uint64]*txKey)
	}
	unindexed := t.keys[len(t.keys)-1:]
	if len(t.byHash) == 0 {
		unindexed = t.keys
	}
	for _, k := range unindexed {
		k.sameHash, t.byHash[k.hash] = t.byHash[k.hash], k
	}
	return k
}

// changedKeys moves the keys that a commit must write to the front, in their order, and returns them.
func (t *txKeys) changedKeys() []*txKey {
	n := 0
	for i, k := range t.keys {
		if !k.unchanged() {
			t.keys[i], t.keys[n] = t.keys[n], k
			n++
		}
	}
	return t.keys[:n]
}

func (t *txKeys) resetKeys() {
	if len(t.keys) > txKeysKept {
		*t = txKeys{}
		return
	}
	for _, k := range t.keys {
		*k = txKey{}
	}
	t.keys, t.added = t.keys[:0], nil
	clear(t.byHash)
}
