package tlsconn

import (
	"container/list"
	"sync"
)

// turns is a semaphore that serves the newest waiter first. In the order of arrival, a burst of handshakes would make
// every later one wait until its dialer had given up, and then compute it all the same.
type turns struct {
	mu      sync.Mutex
	free    int
	waiters list.List // of chan struct{}, the newest last
}

// acquire waits for a turn, and reports whether it got one before cancel was closed.
func (t *turns) acquire(cancel <-chan struct{}) bool {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return true
	}
	granted := make(chan struct{})
	waiter := t.waiters.PushBack(granted)
	t.mu.Unlock()
	select {
	case <-granted:
		return true
	case <-cancel:
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	select {
	case <-granted:
		return true
	default:
		t.waiters.Remove(waiter)
		return false
	}
}

func (t *turns) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if newest := t.waiters.Back(); newest != nil {
		close(t.waiters.Remove(newest).(chan struct{}))
	} else {
		t.free++
	}
}
