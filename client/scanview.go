package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// Consistent reads each shard from a snapshot taken when the scan begins, so an atomic batch is seen whole or not at
// all. Each shard has its own snapshot. At the default read level, it includes every write acknowledged before the
// scan.
//
// A node keeps overwritten values for the snapshot for up to an hour, and up to a quarter of the shard's size or 16
// MiB, whichever is more. Unread keys that move to another shard count too. Beyond that, if the node reaches its memory
// limit or stops, or a minute after its replica was removed, the scan ends with [ErrScanLost]; a leader change does no
// harm. If two snapshots are acceptable, continue with a new scan [After] the last key. Consume the items promptly: a
// shard serves at most 16 such scans at once.
func Consistent() ScanOption { return scanOption(func(o *scanOptions) { o.consistent = true }) }

// scanView is the stream over which one shard's part of a consistent scan comes. The node keeps the shard's moment until the stream ends.
type scanView struct {
	// lasting ends the stream.
	lasting context.Context
	// stream is nil until the view is begun, cancel ends it alone.
	stream grpc.BidiStreamingClient[ostrakapb.ScanRequest, ostrakapb.ScanResponse]
	cancel context.CancelFunc
}

func (v *scanView) begun() bool { return v != nil && v.stream != nil }

func (v *scanView) close() {
	if v.begun() {
		v.cancel()
		v.stream = nil
	}
}

// begin opens the stream, and returns its first page unless ctx ends before.
func (v *scanView) begin(ctx context.Context, n *node, r *ostrakapb.ScanRequest) (*ostrakapb.ScanResponse, error) {
	v.close() // what it showed was not new enough
	lasting, cancel := context.WithCancel(context.WithValue(v.lasting, sendMarkKey{}, markOf(ctx)))
	inTime := context.AfterFunc(ctx, cancel)
	stream, err := n.kv.ScanView(lasting)
	if err != nil {
		cancel()
		return nil, err
	}
	first, err := exchange(stream, r)
	if !inTime() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		cancel()
		return nil, err
	}
	v.stream, v.cancel = stream, cancel
	return first, nil
}

// next returns another page.
func (v *scanView) next(ctx context.Context, patience time.Duration, size int) (*ostrakapb.ScanResponse, error) {
	defer time.AfterFunc(patience, v.cancel).Stop()
	page, err := exchange(v.stream, &ostrakapb.ScanRequest{Limit: uint32(size)})
	switch {
	case err == nil:
		return page, nil
	case ctx.Err() != nil:
		return nil, fmt.Errorf("scan: %w", overtime(ctx, 0, nil, false))
	}
	if err = understand(err, false, true).err; !errors.Is(err, ErrScanLost) {
		err = fmt.Errorf("%w: %w", ErrScanLost, err)
	}
	return nil, fmt.Errorf("scan: %w", err)
}

func exchange(stream grpc.BidiStreamingClient[ostrakapb.ScanRequest, ostrakapb.ScanResponse], r *ostrakapb.ScanRequest) (*ostrakapb.ScanResponse, error) {
	_ = stream.Send(r) // Recv says what is wrong
	return stream.Recv()
}
