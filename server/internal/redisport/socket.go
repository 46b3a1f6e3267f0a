package redisport

import (
	"cmp"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// outputBytesMax is how much output a connection may leave unread before its commands are paused.
	outputBytesMax = 64 << 20
	// stallMax is how long a paused connection may read nothing before it is closed.
	stallMax = 10 * time.Second
	// chunkBytes is the unit in which queued output is written, and so in which progress is seen.
	chunkBytes = 64 << 10
)

var errStalled = errors.New("the client does not read its replies")

// A socket is a connection whose Write never blocks. What the kernel does not take at once is queued, and a goroutine
// writes it for as long as there is any. It lies below TLS, which cannot continue after a partial write.
type socket struct {
	net.Conn
	raw syscall.RawConn // nil: every Write is queued
	// total is Server.buffered.
	total *budget
	// replies belongs to the goroutine that calls awaitRoom.
	replies replyRoom
	// queued is the bytes in queue, and in the chunk that is being written.
	queued atomic.Int64
	// progress gets a token after each chunk.
	progress chan struct{}
	writing  sync.WaitGroup

	mu    sync.Mutex
	queue [][]byte
	err   error
	// unsent is the argument and the result of attempt, which is writeOnce bound in advance to save an allocation.
	unsent  []byte
	attempt func(fd uintptr) bool
}

func newSocket(inner net.Conn, total *budget) *socket {
	s := &socket{Conn: inner, total: total, replies: replyRoom{budget: total}, progress: make(chan struct{}, 1)}
	if direct, ok := inner.(syscall.Conn); ok {
		s.raw, _ = direct.SyscallConn() // nil if it fails
	}
	s.attempt = s.writeOnce
	return s
}

// Write fails only if an earlier one has. The caller bounds the queue, with awaitRoom or by closing the socket.
func (s *socket) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, s.err
	}
	idle := s.queued.Load() == 0
	s.unsent = b
	if idle && s.raw != nil {
		_ = s.raw.Write(s.attempt) // writeQueue meets the same error
	}
	if len(s.unsent) > 0 {
		s.enqueueLocked(s.unsent)
		if idle {
			s.writing.Go(s.writeQueue)
		}
	}
	s.unsent = nil
	return len(b), nil
}

func (s *socket) writeOnce(fd uintptr) (done bool) {
	n, _ := syscall.Write(int(fd), s.unsent)
	s.unsent = s.unsent[max(n, 0):]
	return true
}

func (s *socket) enqueueLocked(b []byte) {
	s.account(len(b))
	for chunk := range slices.Chunk(b, chunkBytes) {
		if last := len(s.queue) - 1; last >= 0 && len(s.queue[last])+len(chunk) <= chunkBytes {
			s.queue[last] = append(s.queue[last], chunk...)
		} else {
			s.queue = append(s.queue, slices.Clone(chunk))
		}
	}
}

func (s *socket) account(bytes int) {
	s.queued.Add(int64(bytes))
	s.total.Add(int64(bytes))
}

// writeQueue is the goroutine that empties the queue. After an error it discards the rest.
func (s *socket) writeQueue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.queue) > 0 {
		chunk, err := s.queue[0], s.err
		s.queue[0], s.queue = nil, s.queue[1:]
		s.mu.Unlock()
		if err == nil {
			_, err = s.Conn.Write(chunk)
		}
		s.mu.Lock()
		s.err = cmp.Or(s.err, err) // Close may have come meanwhile, and no goroutine may start while it waits
		s.account(-len(chunk))
		select {
		case s.progress <- struct{}{}:
		default:
		}
	}
	s.queue = nil
}

// exceeds reports whether the queue and extra bytes are more than limit, or more than the server can spare.
func (s *socket) exceeds(limit, extra int) bool {
	held := s.queued.Load() + int64(extra)
	return held > int64(limit) || held > bufferedBytesSmall && s.total.full()
}

// awaitRoom waits while the queue exceeds limit. It gives up once the peer has read nothing for patience, or has kept
// others waiting for contendedMax.
func (s *socket) awaitRoom(limit int, patience time.Duration) error {
	if !s.exceeds(limit, 0) {
		return nil
	}
	for read, alone := time.Now(), time.Now(); s.exceeds(limit, 0); {
		if time.Since(read) > patience || time.Since(alone) > contendedMax {
			return errStalled
		}
		select {
		case <-s.progress:
			read = time.Now()
		case <-time.After(budgetPoll):
		}
		if !s.replies.contended() {
			alone = time.Now()
		}
	}
	return nil
}

// interruptRead makes the current and all later reads fail, until the read deadline is cleared.
func (s *socket) interruptRead() {
	_ = s.SetReadDeadline(time.Unix(1, 0)) // it fails only on a closed socket
}

// Close discards what is queued.
func (s *socket) Close() error {
	err := s.Conn.Close()
	s.mu.Lock()
	s.err = net.ErrClosed
	s.mu.Unlock()
	s.writing.Wait()
	return err
}
