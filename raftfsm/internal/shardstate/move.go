package shardstate

import (
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"slices"

	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/raftfsm/internal/codec"
	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
	"github.com/ostraka-db/ostraka/shard"
	"github.com/ostraka-db/ostraka/store"
)

// A move takes slots from a source shard to a target shard, by steps in the logs of both:
//
//	source   Begin ─► Copying ───────── Fence ─► Fenced ─ Release ─► Released ─ Drop…
//	                     └───────── Abort ─────────┴─► Aborted   │
//	                                             ┌───────────────┘ only after Ready; Activate only after Release
//	target   Open ─► Importing ─ Chunk… ─ Ready ─► Ready ─ Activate ─► Activated
//	                     └───────── Discard ───────┴─► Discarded ─ Drop…
//
// The source serves the slots until Fence and again after Abort; the target serves them after Activate. In between they
// are hidden in both stores. The source's log alone decides the outcome: of Release and Abort, the first one counts.
//
// Every step names its move, and a machine accepts only the next step of its latest move, or the first of a later one.
// So a step may be repeated, and one from a leader that has been replaced does no harm.

// Phase is how far a shard's latest move has come.
type Phase uint8

const (
	NeverMoved Phase = iota
	Copying
	Fenced
	Released
	Aborted
	Importing
	Ready
	Activated
	Discarded
	phases
)

// MoveState is a shard's part in its latest move. It is replicated, and immutable once published.
type MoveState struct {
	ID    shard.Epoch `msgpack:"i"`
	Phase Phase       `msgpack:"p"`
	// Peer is the other shard of the move.
	Peer   shard.ID      `msgpack:"s"`
	Ranges []shard.Range `msgpack:"r"`
	// Reason is why the move was aborted or discarded.
	Reason string `msgpack:"w"`
	// Slots outlasts the move.
	Slots SlotsState `msgpack:"v"`

	// Checksum covers the slots: at the source as of the fence, at the target as imported so far.
	Checksum uint64 `msgpack:"c"`
	// Keys, Bytes and FencedAt describe the source at the fence.
	Keys     int64      `msgpack:"k"`
	Bytes    int64      `msgpack:"b"`
	FencedAt store.Time `msgpack:"t"`
	// Shift is the target's time minus the source's, and is added to every deadline.
	Shift store.Time `msgpack:"d"`
	// Chunks counts those that the target has imported.
	Chunks uint64 `msgpack:"n"`
	// Shedding means that Drop has freed a part of the first hidden slot.
	Shedding bool `msgpack:"f,omitempty"`
}

// SlotsState describes the latest change of the slots that a shard serves. It is zero if there was none.
type SlotsState struct {
	// Version is that of the change's marker, and becomes shard.Shard.SlotsVersion.
	Version uint64      `msgpack:"v"`
	Move    shard.Epoch `msgpack:"i"`
	// ArrivalTime is no earlier than the birth of any session that wrote to one of the slots in another shard.
	ArrivalTime store.Time `msgpack:"t"`
}

// Fences reports whether a slot is refused until the move is released or aborted.
func (s *MoveState) Fences(slot uint16) bool { return s.Phase == Fenced && s.moves(slot) }

// hides reports whether a slot that the store holds is hidden.
func (s *MoveState) hides(slot uint16) bool {
	return slices.Contains([]Phase{Fenced, Released, Importing, Ready, Discarded}, s.Phase) && s.moves(slot)
}

func (s *MoveState) moves(slot uint16) bool {
	return slices.ContainsFunc(s.Ranges, func(r shard.Range) bool { return r.Contains(shard.Slot(slot)) })
}

// Sum is a checksum of the state, by which replicas compare it.
func (s *MoveState) Sum() uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, s.ID, s.Phase, s.Peer, s.Checksum, s.Shift, s.Chunks, s.Slots.Version)
	return h.Sum64()
}

// Layout identifies a period in which a shard serves the same slots. Compare layouts by pointer.
type Layout struct {
	SlotsVersion uint64
	// Settled is false while slots are fenced, or are about to change.
	Settled bool
}

var (
	// ErrMoveRefused means that a step contradicts the shard's state, and always will.
	ErrMoveRefused = errors.New("move refused")
	// ErrMoveBusy means that the shard has not finished its previous move.
	ErrMoveBusy = errors.New("the shard has not finished its previous move")
)

// StepResult is the response to a step.
type StepResult struct {
	// Version is that of the shard's marker after Release or Activate, and otherwise the shard's.
	Version store.Version
	Err     error
}

// Move returns the shard's part in its latest move. It may be called from any goroutine.
func (m *Machine) Move() *MoveState { return m.move.Load() }

// Layout returns the current layout. It may be called from any goroutine, and changes before the served slots do.
func (m *Machine) Layout() *Layout { return m.layout.Load() }

// transition is what a kind of step does.
type transition struct {
	// from are the phases in which the step is applied; none: it begins a move.
	from []Phase
	// repeated are the phases in which it was applied before.
	repeated []Phase
	// apply changes the store and next, or returns an error and changes neither, unless it discards the move.
	apply func(m *Machine, s *store.Store, next *MoveState, step *Step) error
}

var transitions = map[StepKind]transition{
	StepBegin:    {nil, nil, (*Machine).begin},
	StepFence:    {[]Phase{Copying}, nil, (*Machine).fence},
	StepRelease:  {[]Phase{Fenced}, []Phase{Released}, (*Machine).release},
	StepAbort:    {[]Phase{Copying, Fenced}, []Phase{Aborted}, (*Machine).abort},
	StepOpen:     {nil, []Phase{Importing}, (*Machine).open},
	StepChunk:    {[]Phase{Importing}, nil, (*Machine).importChunk},
	StepReady:    {[]Phase{Importing}, []Phase{Ready}, (*Machine).ready},
	StepActivate: {[]Phase{Ready}, []Phase{Activated}, (*Machine).activate},
	StepDiscard:  {[]Phase{Importing, Ready}, []Phase{Discarded}, (*Machine).discard},
	StepDrop:     {[]Phase{Released, Discarded}, nil, (*Machine).drop},
}

func (m *Machine) applyStep(s *store.Store, step *Step) StepResult {
	now, t := m.move.Load(), transitions[step.Kind]
	next := *now
	current := step.Move == now.ID || knownbad.MoveID && step.Move < now.ID && t.from != nil
	var err error
	switch {
	case current && slices.Contains(t.repeated, now.Phase):
	case current && slices.Contains(t.from, now.Phase), knownbad.Release && current && step.Kind == StepAbort:
		err = t.apply(m, s, &next, step)
	case step.Move <= now.ID || t.from != nil:
		err = fmt.Errorf("%w: step %d of move %d does not follow phase %d of move %d in shard %d", ErrMoveRefused,
			step.Kind, step.Move, now.Phase, now.ID, m.shard)
	case now.Phase == Copying || len(s.HiddenSlots()) > 0:
		err = ErrMoveBusy
	default:
		next = MoveState{ID: step.Move, Peer: step.Peer, Ranges: step.Ranges, Slots: now.Slots}
		err = t.apply(m, s, &next, step)
	}
	m.publishMove(&next)
	if step.Kind == StepRelease || step.Kind == StepActivate {
		return StepResult{Version: store.Version(next.Slots.Version), Err: err}
	}
	return StepResult{Version: s.Version(), Err: err}
}

// publishMove makes a state the current one, and settles the layout unless slots are fenced.
func (m *Machine) publishMove(next *MoveState) {
	m.move.Store(next)
	if !m.layout.Load().Settled && next.Phase != Fenced {
		m.layout.Store(&Layout{SlotsVersion: next.Slots.Version, Settled: true})
	}
}

// unsettle must come before every change of the served slots.
func (m *Machine) unsettle() { m.layout.Store(new(Layout)) }

// fail ends a move in a final phase.
func (s *MoveState) fail(phase Phase, format string, args ...any) error {
	s.Phase, s.Reason = phase, fmt.Sprintf(format, args...)
	return fmt.Errorf("%w: %s", ErrMoveRefused, s.Reason)
}

func (m *Machine) begin(s *store.Store, next *MoveState, _ *Step) error {
	for _, slot := range shard.SlotsIn(next.Ranges) {
		if !s.Owns(slot) {
			return next.fail(Aborted, "shard %d does not own slot %d", m.shard, slot)
		}
	}
	next.Phase = Copying
	return nil
}

func (m *Machine) fence(s *store.Store, next *MoveState, _ *Step) error {
	rounds := *m.Rounds()
	if rounds.Pins(next.Ranges) && !knownbad.FenceLocks {
		return ErrSlotLocked
	}
	if next.moves(uint16(redis.HomeSlot)) {
		rounds.Tenure.Claim = 0
		m.publishRounds(&rounds)
	}
	slots := shard.SlotsIn(next.Ranges)
	for _, slot := range slots {
		stats := s.SlotStats(slot)
		next.Keys, next.Bytes, next.Checksum = next.Keys+stats.Keys, next.Bytes+stats.Bytes, next.Checksum+stats.Checksum
	}
	next.Phase, next.FencedAt = Fenced, s.Time()
	m.unsettle()
	m.move.Store(next) // first, so that a reader who misses a slot learns why
	if !knownbad.Fence {
		s.Hide(slots...)
	}
	return nil
}

func (m *Machine) release(s *store.Store, next *MoveState, step *Step) error {
	if knownbad.Fence {
		s.Hide(shard.SlotsIn(next.Ranges)...)
	}
	next.Phase = Released
	next.mark(s, false, step.Version)
	return nil
}

// mark puts the move's marker into the history.
func (s *MoveState) mark(into *store.Store, arrived bool, peerVersion store.Version) {
	marker := Marker{Arrived: arrived, Peer: s.Peer, PeerVersion: peerVersion, Ranges: s.Ranges}
	s.Slots.Version, s.Slots.Move = uint64(into.Mark(marker.Encode())), s.ID
}

func (m *Machine) abort(s *store.Store, next *MoveState, step *Step) error {
	s.Reveal(s.HiddenSlots()...)
	next.Phase, next.Reason = Aborted, step.Reason
	return nil
}

func (m *Machine) open(s *store.Store, next *MoveState, step *Step) error {
	slots := shard.SlotsIn(next.Ranges)
	if at := slices.IndexFunc(slots, s.Owns); at >= 0 {
		next.Ranges = nil // nothing is hidden
		return next.fail(Discarded, "shard %d already owns slot %d", m.shard, slots[at])
	}
	// The source read its time before this entry was stamped. So the shift errs towards later deadlines.
	if !knownbad.MoveTime {
		next.Shift = s.Time() - step.Time
	}
	next.Phase = Importing
	s.Hide(slots...)
	return nil
}

func (m *Machine) importChunk(s *store.Store, next *MoveState, step *Step) error {
	switch {
	case step.Number < next.Chunks && !knownbad.MoveID:
		return nil
	case step.Number > next.Chunks:
		return next.fail(Discarded, "chunk %d arrived before chunk %d", step.Number, next.Chunks)
	}
	r := codec.Reader{Data: step.Items}
	for r.Left() > 0 {
		item := ReadItem(&r)
		if r.Err != nil {
			return next.fail(Discarded, "chunk %d: %v", step.Number, r.Err)
		}
		delta, err := s.Import(uint16(shard.SlotOf(item.Key)), item, next.Shift)
		if err != nil {
			return next.fail(Discarded, "chunk %d: %v", step.Number, err)
		}
		next.Checksum += delta
	}
	next.Chunks = step.Number + 1
	return nil
}

// ready imports the last chunk and verifies the copy. The target's time must have reached that of the fence, or a key
// that the source has reported as expired could come back.
func (m *Machine) ready(s *store.Store, next *MoveState, step *Step) error {
	if err := m.importChunk(s, next, step); err != nil {
		return err
	}
	switch lag := step.Time + next.Shift - s.Time(); {
	case next.Checksum != step.Checksum:
		return next.fail(Discarded, "the copy's checksum is %016x, the source's %016x", next.Checksum, step.Checksum)
	case lag > 0 && !knownbad.MoveTime:
		return next.fail(Discarded, "the time of shard %d fell %d ms behind the source's during the copy", m.shard, lag)
	}
	next.Phase = Ready
	return nil
}

// activate raises the counter above the source's, which also counts the keys that it deleted.
func (m *Machine) activate(s *store.Store, next *MoveState, step *Step) error {
	if !knownbad.MoveCounter {
		s.RaiseVersion(step.Version)
	}
	m.unsettle()
	next.Phase = Activated
	next.Slots.ArrivalTime = max(next.Slots.ArrivalTime, s.Time(), step.Time)
	next.mark(s, true, step.Version)
	m.move.Store(next) // first, so that a reader who finds a slot served learns since when
	s.Reveal(shard.SlotsIn(next.Ranges)...)
	return nil
}

func (m *Machine) discard(_ *store.Store, next *MoveState, step *Step) error {
	next.Phase, next.Reason = Discarded, step.Reason
	return nil
}

// drop frees hidden slots until it has freed step.Number keys. A slot that has more goes in slices.
func (m *Machine) drop(s *store.Store, next *MoveState, step *Step) error {
	keys := uint64(0)
	for _, slot := range s.HiddenSlots() {
		limit := int(min(step.Number, math.MaxInt32))
		if next.Shedding = s.SlotStats(slot).Keys > int64(limit) && shed(s, shard.Slot(slot), limit); next.Shedding {
			break
		}
		keys += uint64(s.SlotStats(slot).Keys)
		if s.Disown(slot); keys >= step.Number {
			break
		}
	}
	return nil
}

// shedsOrdinaryLevel is the format level from which the keys under one hash tag are dropped in slices too.
const shedsOrdinaryLevel = 5

// shed frees some of a hidden slot's keys or pages, the same on every replica, and reports whether it found any.
func shed(s *store.Store, slot shard.Slot, limit int) bool {
	if s.Level() >= shedsOrdinaryLevel && s.ShedOrdinary(uint16(slot), limit) > 0 {
		return true
	}
	for db := 1; db < shard.Databases; db++ {
		if shard.SlotIn(db, nil) == slot && s.Shed(shard.StoredKey(db, nil), limit) > 0 {
			return true
		}
	}
	return s.Shed(append(shard.Reserved(shard.KindPage), shard.SlotKey(slot)...), limit) > 0
}
