package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/client"
)

const (
	// keyLabel begins a run's prefix wherever the key size has room for it and for runIDMin more bytes.
	keyLabel = "bench:"
	// runIDMin and runIDMax bound the length of the random part of a prefix.
	runIDMin, runIDMax = 2, 8
	// runIDAlphabet has no hexadecimal digit, so that a key splits into prefix and number in only one way, and runs
	// with different prefixes share no key. It has no brace either, which would make a hash tag.
	runIDAlphabet = "ghijkmnpqrstuvwxyzGHJKLMNPQRSTUVWXYZ"
	// reserveTries bounds the prefixes that Reserve tries. Only very short ones are ever taken.
	reserveTries = 200
	// removeBatch is the number of keys in one delete call.
	removeBatch = 1000
	// removeBackoff is the pause before a failed pass of Remove is repeated.
	removeBackoff = 200 * time.Millisecond
)

// Keyspace is the keys of one run in a cluster that holds other data too: a prefix that no key had when it was
// reserved, followed by hexadecimal numbers.
//
//	bench:Xk7qZ0001f    16 bytes, for up to 2^20 keys
//
// The prefix is part of Config.KeySize. It does not change how evenly keys spread over slots: the slot function is a
// CRC, in which a prefix of a fixed length only permutes the results.
type Keyspace struct {
	client        *client.Client
	prefix        []byte
	keys, keySize int
}

// Reserve finds an unused prefix for cfg's keys and claims it by creating key number 0, which exists until Remove
// ends: of two runs that pick the same prefix, only one succeeds in that. Run the load with Config.KeyPrefix set to
// Prefix, and on Target. Errors: those of Config.ValidateShared, and the client's.
func Reserve(ctx context.Context, c *client.Client, cfg Config) (*Keyspace, error) {
	if err := cfg.ValidateShared(); err != nil {
		return nil, err
	}
	for range reserveTries {
		k := &Keyspace{client: c, prefix: randomPrefix(cfg.prefixRoom()), keys: cfg.Keys, keySize: cfg.KeySize}
		switch claimed, err := k.claim(ctx, cfg.ValueSize); {
		case err != nil:
			return nil, err
		case claimed:
			return k, nil
		}
	}
	return nil, &ConfigError{"key size", "every prefix that fits is in use by other keys; use longer keys"}
}

// randomPrefix returns a prefix of at most room bytes.
func randomPrefix(room int) []byte {
	var prefix []byte
	if room >= len(keyLabel)+runIDMin {
		prefix = []byte(keyLabel)
	}
	for range min(room-len(prefix), runIDMax) {
		prefix = append(prefix, runIDAlphabet[rand.IntN(len(runIDAlphabet))])
	}
	return prefix
}

// claim reports whether the prefix was unused and now belongs to k.
func (k *Keyspace) claim(ctx context.Context, valueSize int) (bool, error) {
	for _, err := range k.client.Scan(ctx, client.Prefix(k.prefix), client.KeysOnly(), client.Limit(1)) {
		return false, err
	}
	// Not cancelled: an interrupted write would leave it unknown whether there is a key to remove.
	_, err := k.client.Set(context.WithoutCancel(ctx), k.claimKey(), make([]byte, valueSize), client.IfAbsent())
	switch {
	case errors.Is(err, client.ErrConditionNotMet):
		return false, nil
	case errors.Is(err, client.ErrOutcomeUnknown):
		return false, fmt.Errorf("creating the key %s: %w", k.claimKey(), err)
	}
	return err == nil, err
}

func (k *Keyspace) claimKey() []byte {
	key := newKey(k.Prefix(), k.keySize)
	putKey(key[len(k.prefix):], 0)
	return key
}

// Prefix is the value for Config.KeyPrefix.
func (k *Keyspace) Prefix() string { return string(k.prefix) }

// Target is ForClient, except that an interrupted run waits for its writes in flight, each within the client's
// timeout. Abandoned, they could be applied after Remove has returned. c need not be the client of Reserve.
func (k *Keyspace) Target(c *client.Client, reads ...client.ReadOption) Target {
	return uninterruptedWrites{ForClient(c, reads...)}
}

type uninterruptedWrites struct{ Target }

func (t uninterruptedWrites) Write(_ context.Context, keys, values [][]byte) (int, error) {
	return t.Target.Write(context.Background(), keys, values)
}

// Remove deletes the run's keys, and no other key that has been written under the prefix meanwhile. It retries
// until it has made no progress for the given time. progress is called about once a second; nil: never.
func (k *Keyspace) Remove(ctx context.Context, patience time.Duration, progress func(Progress)) error {
	r := &removal{Keyspace: k, start: time.Now()}
	defer report(progress, r.progress)()
	for lastProgress := r.start; ; {
		before := r.deleted.Load()
		done, err := r.pass(ctx)
		if done {
			return nil
		}
		if err == nil || r.deleted.Load() > before {
			lastProgress = time.Now()
		} else if time.Since(lastProgress) > patience || !sleepUntil(ctx, time.Now().Add(removeBackoff)) {
			return err
		}
	}
}

// owns reports whether a key under the prefix is one that the run may have written.
func (k *Keyspace) owns(key []byte) bool {
	digits := key[len(k.prefix):]
	number, err := strconv.ParseUint(string(digits), 16, 64)
	return len(key) == k.keySize && err == nil && number < uint64(k.keys) && !bytes.ContainsAny(digits, "ABCDEF")
}

// removal is one call of Remove.
type removal struct {
	*Keyspace
	start   time.Time
	deleted atomic.Int64
}

// pass deletes the keys that one scan finds. Only a pass that finds none deletes the claim and is the last: a write
// that timed out may have been applied behind the scan.
func (r *removal) pass(ctx context.Context) (done bool, err error) {
	claim := r.claimKey()
	var batch [][]byte
	found := false
	for item, err := range r.client.Scan(ctx, client.Prefix(r.prefix), client.KeysOnly()) {
		if err != nil {
			return false, err
		}
		if !r.owns(item.Key) || bytes.Equal(item.Key, claim) {
			continue
		}
		found = true
		if batch = append(batch, bytes.Clone(item.Key)); len(batch) == removeBatch {
			if err := r.delete(ctx, batch); err != nil {
				return false, err
			}
			batch = nil
		}
	}
	if !found {
		batch = [][]byte{claim}
	}
	err = r.delete(ctx, batch)
	return !found && err == nil, err
}

func (r *removal) delete(ctx context.Context, keys [][]byte) (failed error) {
	_, errs := r.client.MultiDelete(ctx, keys)
	for _, err := range errs {
		if err == nil {
			r.deleted.Add(1)
		}
		failed = cmp.Or(failed, err)
	}
	return failed
}

func (r *removal) progress() Progress {
	return Progress{Phase: PhaseCleanUp, Elapsed: time.Since(r.start), Ops: r.deleted.Load()}
}
