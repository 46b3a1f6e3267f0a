package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"
)

// Lock is a lock that this client holds, or held. Make it with [Client.Lock]. Its methods may be called from many goroutines.
//
// # What it promises, and what no lock can
//
// The cluster gives the lock to one client at a time, over failures and changes of leaders. It takes it back when it has not heard of the
// holder for the lock's TTL, or everybody would wait for a dead one for ever. But a holder that is not heard of need not be dead: its
// process may have been paused, by its garbage collector, its scheduler, its hypervisor, or a laptop's lid; its network may be slow; its
// clock may be. It can't notice that while it is paused. So there may be a moment in which two believe to hold the lock, and one of them is
// wrong:
//
//	A  holds, token 7 ───┤ paused ································├─ writes to the file ✗
//	B                    waits ──────┤ TTL ├── holds, token 12 ── writes to the file ─────
//
// [Lock.Done] tells the holder as soon as can be, and makes that rare, not impossible. If the work may at worst be done twice, that is good
// enough. If not, what the lock protects has to help: it takes the token with each write, remembers the highest it has seen, and refuses a
// lower one. [Lock.Token] is higher than that of all who have held the lock before.
//
// What lies in this cluster beside the lock, in keys with the same {tag}, needs no checks of its own. The lock is the key of its name, and
// its version is the token. So a batch that compares it is done only if the lock is held at that very moment:
//
//	l, err := c.Lock(ctx, []byte("{report}lock"), 10*time.Second)
//	…
//	_, err = c.Atomic(ctx, client.Batch{
//		If:   []client.Comparison{l.Held()},
//		Then: []client.Op{client.Set([]byte("{report}last"), result)},
//	}) // ErrConditionNotMet: the lock was lost, and nothing was written
type Lock struct {
	c     *Client
	name  []byte
	lease *Lease
	token atomic.Uint64 // 0: it is waited for
	// place is the key by which it stands in the queue, queued the version of that; 0: it does not.
	place  []byte
	queued uint64
}

// Lock waits until it has the lock of a name, or ctx ends, and keeps it until [Lock.Unlock]. ttl is how long others wait if this process
// dies: at least [LeaseTTLMin], and better some seconds, since the cluster may need one or two to replace a node that fails. Read at [Lock]
// what it doesn't promise.
//
// The lock is the key of that name, which nobody else must write. Its value tells the host and process that have it. Deleting it takes the
// lock from its holder, who hears of it within a third of ttl.
//
// Who waits gets the lock in the order of arrival. Each follows the one before it, so that nobody asks again and again, and a lock that is given back wakes one
// who waits, not all. One that dies is passed over once its ttl is over. Who has a place in the queue keeps it while the shard is overloaded.
//
// Errors: ErrUnavailable, also where ctx ends; ErrOutcomeUnknown, after which the lock may be held by nobody for ttl; ErrLimit, ErrInvalid,
// ErrUnsupported.
func (c *Client) Lock(ctx context.Context, name []byte, ttl time.Duration) (*Lock, error) {
	for {
		l := &Lock{c: c, name: bytes.Clone(name)}
		own := randomName()
		key, err := beside(name, append([]byte("/lease/"), own...))
		if err != nil {
			return nil, err
		}
		queue, _ := queueOf(name)
		l.place = append(queue, own...)
		if l.lease, err = c.grant(ctx, key, ttl, l.check); err == nil {
			if err = l.acquire(ctx); err == nil {
				return l, nil
			}
			l.abandon()
		}
		if !errors.Is(err, ErrLeaseLost) { // the cluster was away for longer than ttl: begin anew
			return nil, fmt.Errorf("lock: %w", err)
		}
	}
}

// lockQueue is what the keys of those who wait for a lock have behind its name. Each is attached to its waiter's lease, and written once: so their
// versions are the order of arrival, and one goes when its waiter has the lock, has given up, or is dead.
//
//	{report}lock                the holder's            ◄── followed by the first
//	{report}lock/lock-queue/7f  version 41, the first   ◄── followed by the second
//	{report}lock/lock-queue/03  version 57, the second
//
// The queue only says who asks for the lock when. Who has it is decided by the lock's key alone. Nobody else must write there, so the name is one that
// users hardly give: a key that stays would be waited for, for ever.
const lockQueue = "/lock-queue/"

// queueOf is what the places in a lock's queue begin with. That of a name without a {tag} has no slash before it, or the locks a and {a} would share one.
func queueOf(name []byte) ([]byte, error) {
	suffix := []byte(lockQueue)
	if bytes.IndexByte(name, '}') < 0 {
		suffix = suffix[1:]
	}
	return beside(name, suffix)
}

// acquire attaches the lock's key to the lease, once its turn has come. An overload costs it no place that it has in the queue.
func (l *Lock) acquire(ctx context.Context) error {
	for {
		err := l.advance(ctx)
		overload, refused := errors.AsType[*OverloadedError](err)
		switch {
		case !refused || l.queued == 0:
			return err
		case l.lease.Err() != nil:
			return l.lease.Err()
		case !sleep(ctx, jitter(max(overload.RetryAfter, lockLook))):
			return fmt.Errorf("%w: %w", err, endOf(ctx))
		}
	}
}

// advance is acquire up to the first call that fails.
func (l *Lock) advance(ctx context.Context) error {
	for {
		before, err := l.before(ctx)
		if err != nil {
			return err
		}
		if before == nil {
			if err = l.take(ctx); !errors.Is(err, ErrConditionNotMet) {
				return err
			}
			before = l.name
		}
		if l.queued == 0 { // others may have come before it is there
			r, err := l.c.Set(ctx, l.place, nil, WithLease(l.lease.Key()))
			if err != nil {
				return err
			}
			l.queued = r.Version
			continue
		}
		if err := l.waitFor(ctx, before); err != nil {
			return err
		}
	}
}

// before is the place in the queue right before this lock's; nil: it is the first.
func (l *Lock) before(ctx context.Context) (key []byte, err error) {
	prefix, err := queueOf(l.name)
	if err != nil {
		return nil, err
	}
	var version uint64
	for item, err := range l.c.Scan(ctx, Prefix(prefix), KeysOnly()) {
		if err != nil {
			return nil, err
		}
		if len(item.Key) != len(l.place) { // one in the queue of a lock with a longer name, or the user's
			continue
		}
		if item.Version > version && (l.queued == 0 || item.Version < l.queued) {
			key, version = item.Key, item.Version
		}
	}
	return key, nil
}

// take takes the lock if it is free, and leaves the queue in the same step. Errors: ErrConditionNotMet where it isn't.
func (l *Lock) take(ctx context.Context) error {
	version, err := l.write(ctx)
	if err != nil {
		return err
	}
	l.token.Store(version)
	return l.lease.Err() // which this may have outlasted
}

func (l *Lock) write(ctx context.Context) (version uint64, err error) {
	held := WithLease(l.lease.Key())
	if l.queued == 0 {
		r, err := l.c.Set(ctx, l.name, holder(), IfAbsent(), held)
		return r.Version, err
	}
	done, err := l.c.Atomic(ctx, Batch{If: []Comparison{Absent(l.name)}, Then: []Op{Set(l.name, holder(), held), Delete(l.place)}})
	return done.Version, err
}

// lockLook is how often a key is looked at that can't be watched, or whose shard is overloaded.
const lockLook = 250 * time.Millisecond

// waitFor returns once a key is gone.
func (l *Lock) waitFor(ctx context.Context, key []byte) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(l.lease.ctx, func() { cancel(l.lease.Err()) })()
	for {
		err := l.follow(ctx, key)
		switch {
		case err == nil || errors.Is(err, ErrNotFound):
			return nil
		case l.lease.Err() != nil:
			return l.lease.Err()
		case ctx.Err() != nil:
			return fmt.Errorf("%w: somebody else has it: %w", ErrUnavailable, endOf(ctx))
		case errors.Is(err, ErrUnsupported) || errors.Is(err, ErrLimit): // nodes keep no history, or have too many watches
			sleep(ctx, lockLook)
			if _, err := l.c.TTL(ctx, key); errors.Is(err, ErrNotFound) {
				return nil
			}
		case errors.Is(err, ErrOverloaded), !errors.Is(err, ErrCompacted) && !errors.Is(err, context.DeadlineExceeded):
			return err
		}
	}
}

// follow waits for a key's end for a TTL at most: one that has expired is told of when it is reaped, which may take long on a busy node. Errors:
// ErrNotFound where it was gone before, context.DeadlineExceeded.
func (l *Lock) follow(ctx context.Context, key []byte) error {
	changes, err := l.c.Watch(ctx, Key(key))
	if err != nil {
		return err
	}
	defer changes.Close()
	if _, err := l.c.TTL(ctx, key); err != nil { // it may have gone before there was a watch
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, l.lease.ttl)
	defer cancel()
	for {
		if change, err := changes.Next(ctx); err != nil || change.Kind != ChangeSet {
			return err
		}
	}
}

// abandon lets go of what an attempt may have left, without letting its caller wait for that. Close does, for a while: others would wait for the place
// in the queue until it expires.
func (l *Lock) abandon() {
	lease := l.lease
	l.c.leases.leave(func() {
		ctx, cancel := context.WithTimeout(l.c.ctx, lease.ttl)
		defer cancel()
		_ = lease.Revoke(ctx) // or it expires
	})
}

// check is the lease's question whether the lock is still what it is for.
func (l *Lock) check(ctx context.Context) error {
	token := l.token.Load()
	if token == 0 {
		return nil // it is waited for
	}
	info, err := l.c.TTL(ctx, l.name)
	if errors.Is(err, ErrNotFound) || err == nil && info.Version != token {
		return errors.New("somebody else has deleted or written the lock's key")
	}
	return nil
}

// Token returns the lock's fencing token, which is its key's version: higher than that of everybody who has had the lock before.
func (l *Lock) Token() uint64 { return l.token.Load() }

// Held holds in a [Batch] as long as the lock is held: the batch then is done by no one but its holder.
func (l *Lock) Held() Comparison { return VersionIs(l.name, l.Token()) }

// Done is closed when the lock is lost or given back. See [Lease.Done] for when, and [Lock] for what it can't tell.
func (l *Lock) Done() <-chan struct{} { return l.lease.Done() }

// Err returns nil while the lock is held, then ErrLeaseLost, or ErrClosed after Unlock or Close.
func (l *Lock) Err() error { return l.lease.Err() }

// Unlock gives the lock back, if it is still held: it never takes it from another holder. Errors: as those of [Lease.Revoke].
func (l *Lock) Unlock(ctx context.Context) error { return l.lease.Revoke(ctx) }

// holder says who holds a lock, for people.
func holder() []byte {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown host"
	}
	return fmt.Appendf(nil, "%s, process %d", host, os.Getpid())
}

// beside returns a key of the same slot as another, which ends with a suffix.
func beside(key, suffix []byte) ([]byte, error) {
	if open := bytes.IndexByte(key, '{'); open >= 0 && bytes.IndexByte(key[open+1:], '}') > 0 {
		return append(bytes.Clone(key), suffix...), nil
	}
	if bytes.IndexByte(key, '}') >= 0 {
		return nil, &InvalidError{Field: "name", Message: "has a } that ends no {tag}"}
	}
	return append(append(append([]byte{'{'}, key...), '}'), suffix...), nil
}
