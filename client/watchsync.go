package client

import (
	"context"
	"fmt"
	"time"
)

// This file is for callers that pass a watch's changes on, and need to know how far they have come.

// Ready receives a value when [Watch.Poll] may have something new to return.
func (w *Watch) Ready() <-chan struct{} { return w.arrived }

// Poll appends at most limit changes that have arrived, without waiting. After the last change of a watch that has
// ended, it returns the error that [Watch.Next] would. It may be called from any goroutine.
func (w *Watch) Poll(to []Change, limit int) ([]Change, error) {
	w.mu.Lock()
	defer w.unlock()
	for range limit {
		c := w.merger.Pop()
		if c == nil {
			return to, w.err
		}
		to = append(to, changeOf(c))
	}
	return to, nil
}

// Accepted waits until the nodes have accepted the watch, which [Client.Watch] does not. It returns the error of one
// that they refuse, such as [ErrPermissionDenied] or [ErrLimit].
func (w *Watch) Accepted(ctx context.Context) error {
	ctx, cancel := w.c.cfg.bounded(ctx)
	defer cancel()
	return w.await(ctx, nil)
}

// Sync waits until the changes that were acknowledged before the call have arrived. It costs a read of each watched
// shard. If they exceed the [Buffer], another goroutine must take them meanwhile. Changes of slots that are moving to
// another shard may arrive later.
func (w *Watch) Sync(ctx context.Context) error {
	ctx, cancel := w.c.cfg.bounded(ctx)
	defer cancel()
	cut, err := w.c.cutNow(ctx, w.keys)
	if err != nil {
		return err
	}
	return w.await(ctx, cut)
}

// await waits until all parts are accepted and have reached a cut.
func (w *Watch) await(ctx context.Context, cut watchCut) error {
	// The request for progress is repeated, because the answer leaves out a part that is still catching up.
	ask := time.NewTimer(0)
	defer ask.Stop()
	for attempts := 1; ; {
		behind, advanced, err := w.behind(cut)
		if advanced == nil {
			return err
		}
		select {
		case <-advanced:
		case <-ask.C:
			for _, p := range behind {
				p.hasten(cut[p.shard])
			}
			ask.Reset(backOff(attempts))
			attempts++
		case <-ctx.Done():
			return fmt.Errorf("%w: the watch has not caught up: %w", ErrUnavailable, ctx.Err())
		case <-w.c.ctx.Done():
			return ErrClosed
		}
	}
}

// behind returns the parts that await waits for, and a channel that is closed when that may have changed. The channel
// is nil if the wait is over.
func (w *Watch) behind(cut watchCut) (parts []*watchPart, advanced <-chan struct{}, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, p := range w.parts {
		if !p.accepted || cut[id].After(w.merger.Received(id)) {
			parts = append(parts, p)
		}
	}
	if w.err != nil || len(parts) == 0 && !w.stopped {
		return nil, nil, w.err
	}
	if w.advanced == nil {
		w.advanced = make(chan struct{})
	}
	return parts, w.advanced, nil
}
