package main

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// stdin returns the command's input. A read that waits for a user or a pipe ends at Close, or when a signal cancels the
// command.
func (a *app) stdin() io.ReadCloser {
	if file, ok := a.in.(*os.File); ok {
		ctx, cancel := context.WithCancel(a.ctx)
		return cancelableFile{ctx, cancel, file}
	}
	return io.NopCloser(a.in)
}

// cancelableFile starts a read only once there is something to read, so that waiting can be canceled.
type cancelableFile struct {
	ctx    context.Context
	cancel context.CancelFunc
	file   *os.File
}

// Close ends a read that waits, and leaves the file open.
func (p cancelableFile) Close() error {
	p.cancel()
	return nil
}

// pollInterval is how often a waiting read checks whether its context has ended.
const pollInterval = 100 * time.Millisecond

func (p cancelableFile) Read(b []byte) (int, error) {
	ready := []unix.PollFd{{Fd: int32(p.file.Fd()), Events: unix.POLLIN}}
	for {
		if err := p.ctx.Err(); err != nil {
			return 0, err
		}
		n, err := unix.Poll(ready, int(pollInterval.Milliseconds()))
		if n > 0 || err != nil && !errors.Is(err, unix.EINTR) {
			return p.file.Read(b) // it tells what is wrong, too
		}
	}
}
