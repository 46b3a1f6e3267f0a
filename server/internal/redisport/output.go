package redisport

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ostraka-db/ostraka/proto/resp"
)

const (
	// flushBytes is how many bytes of replies are written without waiting for the rest of a pipeline.
	flushBytes = 64 << 10
	// bufferBytesKept is the largest buffer that a connection keeps for reuse.
	bufferBytesKept = 128 << 10
	// pushBytesMax is how far a connection may fall behind its pushes, which cannot be paused. It is Redis's limit.
	pushBytesMax = 32 << 20
	// dismissalGrace is how long a client has to read why its connection is closed. dismissalPoll is how often that is
	// checked.
	dismissalGrace = 5 * time.Second
	dismissalPoll  = 10 * time.Millisecond
)

// pushes are messages that other goroutines send to a connection. They are held while its goroutine is busy, so a
// push never overtakes the reply of a command that had begun before it.
type pushes struct {
	mu      sync.Mutex
	pending []byte
	// held is set while the connection's goroutine is busy, and delivering while deliver runs.
	held, delivering bool
	running          sync.WaitGroup
	// dismissed is set under mu. The connection then takes no more pushes or commands.
	dismissed atomic.Bool
}

// Push sends an encoded message. Any goroutine may call it, and it does not block. It closes a connection that is too
// far behind.
func (c *conn) Push(message []byte) {
	p := &c.pushes
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.ctx.Err() != nil || p.dismissed.Load() {
		return
	}
	if c.socket.exceeds(pushBytesMax, len(p.pending)) {
		if c.server.buffered.full() { // the memory is needed now
			c.closeForOutput()
			return
		}
		c.server.stats.outputDisconnections.Add(1)
		c.dismissLocked("the client was too slow, and left more than 32 MiB of messages unread")
		return
	}
	p.pending = append(p.pending, message...)
	c.server.buffered.Add(int64(len(message)))
	if !p.held && !p.delivering {
		p.delivering = true
		p.running.Go(c.deliver)
	}
}

func (p peer) Dismiss(why error) {
	p.pushes.mu.Lock()
	defer p.pushes.mu.Unlock()
	p.dismissLocked(why.Error())
}

// dismissLocked closes a connection that misses messages from now on, after it has been told why.
func (c *conn) dismissLocked(why string) {
	if c.ctx.Err() != nil || c.pushes.dismissed.Swap(true) {
		return
	}
	c.server.warn("closing a Redis connection that has missed messages",
		"client", c.socket.RemoteAddr().String(), "reason", why)
	c.pushes.running.Go(func() {
		defer c.cancel()
		c.explainDismissal("closing the connection, which has missed messages: " + why)
	})
}

// explainDismissal sends a last message, and waits a while for the client to read it.
func (c *conn) explainDismissal(text string) {
	out := resp.Writer{Protocol: c.view().protocol}
	if out.Protocol == resp.RESP3 { // a client would take an error for the reply to a command, which may have run
		out.Push(2)
		out.BulkString("error")
		out.BulkString(text)
	} else {
		out.Error("ERR " + text)
	}
	p := &c.pushes
	p.mu.Lock()
	if c.ctx.Err() == nil {
		p.pending = append(p.pending, out.Buf...)
		c.server.buffered.Add(int64(len(out.Buf)))
	}
	p.mu.Unlock()
	c.deliver()
	for began := time.Now(); time.Since(began) < dismissalGrace && c.ctx.Err() == nil; {
		time.Sleep(dismissalPoll)
		p.mu.Lock()
		unsent := len(p.pending) > 0 || c.socket.queued.Load() > 0
		p.mu.Unlock()
		if !unsent {
			return
		}
	}
}

// deliver is the goroutine that writes pushes to an idle connection. It spares their sender the system call, and
// writes together those that come meanwhile.
func (c *conn) deliver() {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	p := &c.pushes
	p.mu.Lock()
	var messages []byte
	if p.delivering = false; !p.held {
		messages = c.takePushesLocked()
	}
	p.mu.Unlock()
	c.writeLocked(messages)
}

func (c *conn) takePushesLocked() (messages []byte) {
	if messages, c.pushes.pending = c.pushes.pending, nil; len(messages) > 0 {
		c.server.buffered.Add(-int64(len(messages)))
	}
	return messages
}

// takePushes moves the pushes that are held into the replies. It must be called between two replies.
func (c *conn) takePushes() {
	c.pushes.mu.Lock()
	defer c.pushes.mu.Unlock()
	c.out.Buf = append(c.out.Buf, c.takePushesLocked()...)
}

// setBusy holds pushes back.
func (c *conn) setBusy() {
	c.pushes.mu.Lock()
	defer c.pushes.mu.Unlock()
	c.pushes.held = true
}

// setIdle writes the replies and the pushes that were held, and lets further ones through.
func (c *conn) setIdle() {
	c.publish()
	c.writeMu.Lock()
	c.pushes.mu.Lock()
	c.out.Buf, c.pushes.held = append(c.out.Buf, c.takePushesLocked()...), false
	c.pushes.mu.Unlock()
	c.writeLocked(c.out.Buf)
	c.writeMu.Unlock()
	c.flushed()
}

// flushIfLarge writes the replies so far if there are many, and the pushes that they held back. It must be called
// between two replies.
func (c *conn) flushIfLarge() {
	if len(c.out.Buf) < flushBytes {
		return
	}
	c.writeMu.Lock()
	c.writeLocked(c.out.Buf)
	c.writeMu.Unlock()
	c.flushed()
}

// flushed empties the replies, and pauses the connection while its client is far behind.
func (c *conn) flushed() {
	c.out.Buf, c.replyStart = reuse(c.out.Buf), 0
	if c.socket.awaitRoom(outputBytesMax, c.server.cfg.stallMax) != nil {
		c.closeForOutput()
	}
}

func (c *conn) writeLocked(b []byte) {
	if len(b) == 0 {
		return
	}
	if _, err := c.stream.Write(b); err != nil {
		c.cancel()
	}
}

func (c *conn) closeForOutput() {
	c.server.stats.outputDisconnections.Add(1)
	c.server.warn("closing a Redis connection that has too much unread output: read replies while sending a pipeline",
		"client", c.socket.RemoteAddr().String(), "unread_bytes", c.socket.queued.Load())
	c.cancel()
}

func reuse(b []byte) []byte {
	if cap(b) > bufferBytesKept {
		return nil
	}
	return b[:0]
}

// whileBlocked runs wait, which may take any time, with a context that ends if the client goes away or the server
// stops. Pushes pass meanwhile. The command's arguments become invalid: wait must have a copy.
func (c *conn) whileBlocked(wait func(context.Context)) {
	c.blocked = true
	c.setIdle()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	// Only a read notices that the client has gone, and only behind the commands that it has sent before.
	var watching sync.WaitGroup
	var gone bool
	watching.Go(func() {
		defer cancel()
		var err error
		for err == nil && c.reader.Buffered() <= commandBytesMax && c.accountInput() {
			err = c.reader.Fill()
		}
		timeout, ok := err.(net.Error)
		gone = !ok || !timeout.Timeout()
	})
	wait(ctx)
	c.socket.interruptRead()
	watching.Wait()
	_ = c.socket.SetReadDeadline(time.Time{}) // it fails only on a closed socket
	c.blocked, c.closing = false, c.closing || gone || c.server.draining.Load()
	c.began = time.Now() // waiting is not slowness
	c.setBusy()
}
