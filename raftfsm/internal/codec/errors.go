package codec

import "errors"

var (
	// ErrUnknownEntry: the log holds an entry that this build can't read. The replica stops rather than guess.
	ErrUnknownEntry = errors.New("log entry of an unknown format")
	// ErrBadSnapshot: a snapshot's bytes don't decode.
	ErrBadSnapshot = errors.New("invalid snapshot")
)
