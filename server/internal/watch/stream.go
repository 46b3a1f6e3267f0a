package watch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// BacklogMax bounds the ends of watches that a client has not read. Beyond it Create and Reject wait for Run, so at
// most this many of them may be called before Run.
const BacklogMax = 4096

const (
	// messageBytes is the target size of a message. A larger change is sent alone.
	messageBytes = 64 << 10
	// turnChanges is how many changes of one watch are sent before the next watch has its turn.
	turnChanges = 64
	// changeOverhead is the credit that a change costs besides its key and values. It must match proto's Change.Cost.
	changeOverhead = 64
	// endBytes is about the encoded size of an End.
	endBytes = 512
)

// Stream carries one client's watches of one shard. One goroutine calls Run and then Close. Another one may call the
// other methods, also after Close.
type Stream struct {
	hub    *hub
	hubs   *Hubs
	source Source
	client Client
	serial uint64 // unique on the node
	// wake holds a token when Run has work.
	wake chan struct{}

	// Owned by Run.
	size  int             // of the sink's current message
	taken []*queuedChange // scratch

	// mu may be taken while hub.mu is held, never the other way round.
	mu sync.Mutex
	// created counts the calls of Create and Reject that have finished.
	created uint64
	// watches holds those that have not ended, by number.
	watches map[uint64]*watch
	// ready holds the watches that have changes and credit, in the order in which they are served.
	ready []*watch
	// ends are not sent yet. endsTaken is signalled when Run takes them, and by Close.
	ends      []End
	endsTaken sync.Cond
	// progressDue asks for a Progress before the next heartbeat.
	progressDue bool
	// stopped makes Run return err. So does finishing, once no watch is ready.
	stopped, finishing bool
	err                error
	closed             bool
}

// Open returns a stream without watches. The caller must close it.
func (hs *Hubs) Open(id shard.ID, source Source, client Client) (*Stream, error) {
	h, err := hs.acquire(id, source)
	if err != nil {
		return nil, err
	}
	s := &Stream{hub: h, hubs: hs, source: source, client: client, serial: hs.serial.Add(1),
		wake: make(chan struct{}, 1), watches: make(map[uint64]*watch)}
	s.endsTaken.L = &s.mu
	h.attach(s)
	return s, nil
}

// Close ends all watches of the stream.
func (s *Stream) Close() {
	s.mu.Lock()
	s.closed = true
	watches := s.watches
	s.watches = nil
	s.endsTaken.Signal()
	s.mu.Unlock()
	s.hub.detach(s, watches)
	for _, w := range watches {
		s.hubs.unreserve(w)
	}
	s.hubs.release(s.hub)
}

// Stop makes Run return err, which is nil if the client has finished. The first call wins.
func (s *Stream) Stop(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stopped {
		s.stopped, s.err = true, err
	}
	signal(s.wake)
}

// finish is Stop, after all that can be sent and a last Progress. If the replica has moved to another node, the history
// there begins at a snapshot, which the position of an earlier heartbeat may not reach.
func (s *Stream) finish(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.stopped {
		s.finishing, s.err = true, err
	}
	signal(s.wake)
}

// Applied returns the position up to which the replica has applied changes.
func (s *Stream) Applied() store.Position {
	_, at := s.hub.changes.End()
	return at
}

// WallOffset returns what must be added to the time of a change to make it wall-clock time.
func (s *Stream) WallOffset() store.Time { return s.hub.changes.WallOffset() }

// Create starts a watch. If that fails, the client gets an End for it. An error means that the stream must end.
func (s *Stream) Create(spec Spec) error {
	s.waitForBacklog()
	n := len(spec.Start)
	w := &watch{number: spec.Number, serial: s.hubs.serial.Add(1), stream: s, start: spec.Start, end: spec.End,
		single: n > 0 && len(spec.End) == n+1 && spec.End[n] == 0 && bytes.Equal(spec.End[:n], spec.Start),
		parts:  spec.parts(), markers: spec.Markers, after: spec.After, credit: spec.Credit,
		stored: spec.Stored, reserved: spec.SeesReserved(), events: spec.seesEvents()}
	if err := s.hubs.reserve(w); err != nil {
		s.finishCreate(s.end(w.number, err))
		return nil
	}
	if added, err := s.register(w); !added {
		s.hubs.unreserve(w)
		return err
	}
	err := ErrSlotsMoved
	if !s.misplaced(w) {
		err = s.hub.add(w)
	}
	if err != nil {
		s.unregister(w.number)
		s.hubs.compacted.Add(1)
		s.finishCreate(s.compactedEnd(w, err))
		return nil
	}
	if closed := s.finishCreate(); closed { // Close may have missed it
		s.hub.remove(w)
	}
	return nil
}

// Reject answers a request for a watch with an End.
func (s *Stream) Reject(number uint64, err error) {
	s.waitForBacklog()
	s.finishCreate(s.end(number, err))
}

// waitForBacklog keeps a client that reads nothing from piling up ends. It waits rather than fails because installing
// a snapshot can end all watches at once, which is not the client's fault.
func (s *Stream) waitForBacklog() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.ends) > BacklogMax && !s.closed {
		s.endsTaken.Wait()
	}
}

// finishCreate counts a watch as created. Progress covers it from now on, so it must be in watches or ends.
func (s *Stream) finishCreate(ends ...End) (closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.created++
	if len(ends) > 0 {
		s.ends = append(s.ends, ends...)
		signal(s.wake)
	}
	return s.closed
}

func (s *Stream) end(number uint64, err error) End {
	return End{Watch: number, Err: reqerr.AtShard(s.hub.shard, err)}
}

func (s *Stream) compactedEnd(w *watch, err error) End {
	end := s.end(w.number, err)
	end.Restart, end.needsMap = new(s.Applied()), !w.markers
	return end
}

func (s *Stream) register(w *watch) (added bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watches[w.number] != nil {
		return false, reqerr.Field("watch", "the number is already in use on this stream")
	}
	if !s.closed {
		s.watches[w.number] = w
	}
	return !s.closed, nil
}

// unregister returns the watch that it removed, or nil.
func (s *Stream) unregister(number uint64) *watch {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.watches[number]
	if w == nil {
		return nil
	}
	delete(s.watches, number)
	s.hubs.unreserve(w)
	// Cancelled watches leave ready only at their turn, which never comes if the client reads nothing.
	if len(s.ready) > 2*len(s.watches)+BacklogMax {
		s.ready = slices.DeleteFunc(s.ready, func(w *watch) bool { return s.watches[w.number] != w })
	}
	return w
}

// Cancel ends a watch without an End.
func (s *Stream) Cancel(number uint64) {
	if w := s.unregister(number); w != nil {
		s.hub.remove(w)
	}
}

// Grant adds to the credit of a watch. An error means that the stream must end.
func (s *Stream) Grant(number uint64, bytes int64) error {
	if err := reqerr.CheckRange("credit.bytes", bytes, 0, math.MaxInt64); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.watches[number]; w != nil && bytes > 0 {
		w.credit = min(w.credit, math.MaxInt64-bytes) + bytes // saturates at more than can ever be used
		s.scheduleLocked(w)
	}
	return nil
}

// Await asks for a Progress as soon as all changes up to a position are sent. It replaces an earlier request.
func (s *Stream) Await(at store.Position) { s.hub.await(s, at) }

// reached is called by the hub once it has matched all changes up to a position that the client should know of.
func (s *Stream) reached() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progressDue = true
	signal(s.wake)
}

// compacted is called by the hub for a watch that it has ended with an error that wraps store.ErrCompacted.
func (s *Stream) compacted(w *watch, why error) {
	end := s.compactedEnd(w, why)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watches[w.number] != w {
		return
	}
	// Both lists change under one lock, so that progress finds the watch in one of them.
	delete(s.watches, w.number)
	s.ends = append(s.ends, end)
	s.hubs.unreserve(w)
	s.hubs.compacted.Add(1)
	signal(s.wake)
}

// schedule is called by the hub when a watch has changes.
func (s *Stream) schedule(w *watch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scheduleLocked(w)
}

func (s *Stream) scheduleLocked(w *watch) {
	if w.scheduled || w.credit <= 0 {
		return
	}
	w.scheduled = true
	s.ready = append(s.ready, w)
	signal(s.wake)
}

// Run delivers to sink until Stop is called, ctx ends, draining is closed or the sink fails.
func (s *Stream) Run(ctx context.Context, sink Sink, draining <-chan struct{}) error {
	ticker := time.NewTicker(Heartbeat)
	defer ticker.Stop()
	for {
		stopped, finishing, why := s.stopping()
		w, ends := s.next()
		if stopped {
			return errors.Join(s.flush(sink), why)
		}
		if err := s.deliver(sink, w, ends); err != nil {
			return err
		}
		if finishing && w == nil {
			return errors.Join(sink.Progress(s.progress()), why)
		}
		if s.size > 0 { // the message has space left, and no Progress may overtake it
			continue
		}
		wake := s.wake
		if w != nil {
			wake = alwaysReady
		}
		select {
		case <-ticker.C:
			if err := sink.Progress(s.progress()); err != nil {
				return err
			}
		case <-draining:
			return errors.Join(sink.Progress(s.progress()), reqerr.ErrDraining)
		case <-ctx.Done():
			return ctx.Err()
		case <-wake:
		}
	}
}

func (s *Stream) stopping() (stopped, finishing bool, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stopped, s.finishing, s.err
}

// next takes the unsent ends and the watch whose turn it is, if any.
func (s *Stream) next() (w *watch, ends []End) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ends, s.ends = s.ends, nil
	s.endsTaken.Signal()
	if len(s.ready) > 0 {
		w = s.ready[0]
		s.ready[0] = nil
		s.ready = s.ready[1:]
		w.scheduled = false
	}
	return w, ends
}

// deliver adds ends and a turn of w to the message, and sends it if it is full or no watch is ready.
func (s *Stream) deliver(sink Sink, w *watch, ends []End) error {
	for _, end := range ends {
		sink.End(s.checkRestart(end))
		s.size += endBytes
	}
	if w != nil {
		if s.turn(sink, w); s.size < messageBytes {
			return nil
		}
		return s.flush(sink)
	}
	if err := s.flush(sink); err != nil || !s.takeProgressDue() {
		return err
	}
	return sink.Progress(s.progress())
}

func (s *Stream) flush(sink Sink) error {
	if s.size == 0 {
		return nil
	}
	s.size = 0
	return sink.Flush()
}

func (s *Stream) takeProgressDue() (due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	due, s.progressDue = s.progressDue, false
	return due
}

// turn adds changes of a watch to the message, as far as its credit allows.
func (s *Stream) turn(sink Sink, w *watch) {
	s.mu.Lock()
	credit, ended := w.credit, s.watches[w.number] != w
	s.mu.Unlock()
	if ended || credit <= 0 {
		return
	}
	// At least one change, even if ends have filled the message: nothing would schedule the watch again.
	taken, more := s.hub.take(w, min(credit, int64(messageBytes-s.size)), s.taken[:0])
	used := int64(0)
	for _, q := range taken {
		if q.Kind == store.ChangeMarker && !w.markers {
			s.hub.compact(w, ErrSlotsMoved)
			break
		}
		if w.needsWhole(q) {
			whole, err := s.hub.changes.Whole(q.Change, s.client.ValueBytesMax)
			if err != nil {
				s.hub.compact(w, fmt.Errorf("%w: a large string has changed too much since; read faster, "+
					"watch no values, or raise the node's --watch-history-bytes", err))
				break
			}
			q = &queuedChange{Change: whole}
		}
		sink.Change(w.number, &q.Change)
		s.hubs.changes.Add(1)
		s.size += q.size()
		used += q.cost()
	}
	clear(taken)
	s.taken = taken
	s.mu.Lock()
	defer s.mu.Unlock()
	w.credit -= used
	if more && s.watches[w.number] == w {
		s.scheduleLocked(w)
	}
}

func (s *Stream) progress() Progress {
	s.mu.Lock()
	watches := slices.Collect(maps.Values(s.watches))
	p := Progress{Creates: s.created}
	for _, end := range s.ends { // the client learns of these only after this message
		p.Except = append(p.Except, end.Watch)
	}
	s.mu.Unlock()
	p.Position, p.Except = s.hub.progress(watches, p.Except)
	p.Leader, p.Epoch = s.hub.leader(), s.client.Map().Epoch()
	return p
}

// signal leaves a token in a channel of capacity 1, unless one is there.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

var alwaysReady = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()
