package console

import (
	"context"
	"sync/atomic"
	"time"
)

// staleMax is for how long after its pause a result is still served while a newer one is being fetched.
const staleMax = 5 * time.Second

// shared lets all pages use one result. It fetches on demand, one fetch at a time, and pauses between fetches. Failures
// are shared too.
type shared[T any] struct {
	pause time.Duration
	fetch func(context.Context) (T, error)
	// fetching is held during a fetch. It is a channel so that waiting for it ends with the request.
	fetching chan struct{}
	last     atomic.Pointer[result[T]]
}

type result[T any] struct {
	value   T
	err     error
	fetched time.Time
}

func newShared[T any](pause time.Duration, fetch func(context.Context) (T, error)) *shared[T] {
	return &shared[T]{pause: pause, fetch: fetch, fetching: make(chan struct{}, 1)}
}

// get returns the result, and sets the request's age.
func (s *shared[T]) get(q *request) (value T, err error) {
	r := s.last.Load()
	if usable := r.youngerThan(s.pause) || len(s.fetching) > 0 && r.youngerThan(s.pause+staleMax); !usable {
		select {
		case s.fetching <- struct{}{}:
			r = s.refresh()
		case <-q.Context().Done():
			return value, q.Context().Err()
		}
	}
	q.age = time.Since(r.fetched)
	return r.value, r.err
}

func (s *shared[T]) refresh() *result[T] {
	defer func() { <-s.fetching }()
	if r := s.last.Load(); r.youngerThan(s.pause) {
		return r
	}
	// The node fetches as itself: the result depends on neither the rights nor the patience of the page that asks.
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	value, err := s.fetch(ctx)
	r := &result[T]{value, err, time.Now()}
	s.last.Store(r)
	return r
}

func (r *result[T]) youngerThan(age time.Duration) bool {
	return r != nil && time.Since(r.fetched) < age
}
