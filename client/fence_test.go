package client_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/client/clienttest"
)

// delayedConn keeps what is written once it is delaying, as a congested network would, and outlives its Close.
type delayedConn struct {
	net.Conn
	closed func()

	mu       sync.Mutex
	delaying bool
	delayed  []byte
}

func (c *delayedConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.delaying {
		return c.Conn.Write(b)
	}
	c.delayed = append(c.delayed, b...)
	return len(b), nil
}

func (c *delayedConn) Close() error {
	c.closed()
	return nil
}

func TestFenceKeepsALateWriteFromLanding(t *testing.T) {
	cluster := clienttest.Start(t)
	for key, fenced := range map[string]bool{"unfenced": false, "fenced": true} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		closed := make(chan struct{})
		first := &delayedConn{closed: sync.OnceFunc(func() { close(closed) })}
		c := cluster.Client(t, client.WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil || first.Conn != nil {
				return conn, err
			}
			first.Conn = conn
			return first, nil
		}))
		defer first.Conn.Close()
		if _, err := c.Set(ctx, []byte(key), []byte("old")); err != nil {
			t.Fatal(err)
		}

		// The write is cancelled and does not time out, or the node would drop it for its deadline.
		first.mu.Lock()
		first.delaying = true
		first.mu.Unlock()
		short, giveUp := context.WithCancel(ctx)
		time.AfterFunc(200*time.Millisecond, giveUp)
		if _, err := c.Set(short, []byte(key), []byte("late")); !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Fatalf("the delayed write: %v", err)
		}
		first.mu.Lock()
		late := first.delayed
		first.mu.Unlock()
		first.SetReadDeadline(time.Now())
		<-closed
		if fenced {
			if err := c.Fence(ctx); err != nil {
				t.Fatal(err)
			}
		}

		first.SetDeadline(time.Now().Add(time.Minute))
		first.Conn.Write(late)
		for frames, answered := http2.NewFramer(nil, first.Conn), false; !answered; {
			frame, err := frames.ReadFrame()
			if err != nil {
				t.Fatal(err)
			}
			_, answered = frame.(*http2.DataFrame)
		}
		got, err := c.Get(ctx, []byte(key))
		if want := map[bool]string{false: "late", true: "old"}[fenced]; err != nil || string(got.Value) != want {
			t.Errorf("%s: %q, %v; want %q", key, got.Value, err, want)
		}
	}
}
