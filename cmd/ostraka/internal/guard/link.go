package guard

import (
	"encoding/gob"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// link is one end of the socket between holder and guard. Both run the same executable, so the format is private.
//
//	guard:  ready          started | failed              [lingering]  finished
//	holder:        start                      order ...
type link struct {
	*os.File
	encoder *gob.Encoder
	decoder *gob.Decoder
}

func newLink(fd int) *link {
	syscall.CloseOnExec(fd)
	f := os.NewFile(uintptr(fd), "guard socket")
	return &link{f, gob.NewEncoder(f), gob.NewDecoder(f)}
}

type message interface{ isMessage() }

func (start) isMessage() {}
func (order) isMessage() {}
func (event) isMessage() {}

// send ignores errors: the death of the peer shows in receive.
func (l *link) send(m message) { _ = l.encoder.Encode(m) }

func receive[M message](l *link) (m M, err error) {
	err = l.decoder.Decode(&m)
	return m, err
}

// start is the holder's first message.
type start struct {
	Args, Env []string
	// SharesGroup makes the command join Group, the holder's process group.
	SharesGroup    bool
	Group          int
	Warning, Grace time.Duration
	Deadline       instant
}

// order is a new deadline or a signal to forward.
type order struct {
	Deadline instant
	Signal   syscall.Signal
	// GroupHasIt is set if the signal went to the holder's whole process group, whose members must not get it twice.
	GroupHasIt bool
}

type eventKind int

const (
	eventReady     eventKind = iota + 1
	eventStarted             // PIDs has the command's
	eventFailed              // Error or Result.Expired says why
	eventLingering           // PIDs
	eventFinished            // Result
)

type event struct {
	Kind   eventKind
	PIDs   []int
	Error  string
	Result Result
}

// instant is a reading of the system's monotonic clock. Unlike a time.Time it means the same in both processes, and
// unlike a duration it stays true however long a message is delayed.
type instant time.Duration

func now() instant {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(err) // every supported system has this clock
	}
	return instant(ts.Nano())
}

// instantOf reads the system's clock first, so that a pause between the two readings makes the result early, not late.
func instantOf(t time.Time) instant {
	base := now()
	return base + instant(time.Until(t))
}

func (i instant) until() time.Duration { return time.Duration(i - now()) }
