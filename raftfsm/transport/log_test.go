package transport

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// lines passes on what a log handler writes.
type lines chan string

func (l lines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// A peer that shuts down, as in a rolling restart, is routine. One that disappears is worth a warning.
func TestLinkDownWarnsOnlyOfAFailure(t *testing.T) {
	for level, end := range map[string]func(*testNode){
		"INFO": func(n *testNode) { n.Close() },
		"WARN": (*testNode).unplug,
	} {
		synctest.Test(t, func(t *testing.T) {
			logged := make(lines, 100)
			m := newMany(t, 1, func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(logged, nil)) })
			acceptAll(t, m.followers[0])
			settleLinks(t, m.leaders[0], m.followers[0])
			time.Sleep(2 * time.Second)
			end(m.n2)
			for line := range logged {
				if strings.Contains(line, `msg="link down" peer=n2`) {
					if !strings.Contains(line, "level="+level) {
						t.Errorf("want %s: %s", level, line)
					}
					return
				}
			}
		})
	}
}

// endedStream is a client's end of a stream that the peer has ended. Send is the first to notice.
type endedStream struct{ sent chan struct{} }

func (s endedStream) Send(*ostrakapb.Frame) error {
	close(s.sent)
	return io.EOF
}

func (s endedStream) Recv() (*ostrakapb.Frame, error) {
	<-s.sent
	time.Sleep(time.Millisecond)
	return nil, ErrReplaced
}

func TestPipeEndsWithThePeersReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1 := newNetwork(t).node("n1")
		peer, err := n1.peer("n2")
		if err != nil {
			t.Fatal(err)
		}
		d := newDialed(newPipe(n1.Transport, peer, endedStream{make(chan struct{})}, newLastHeard(), true))
		d.pipe.outbox.ping()
		if err := d.pipe.run(nil); !errors.Is(err, ErrReplaced) {
			t.Errorf("the pipe ended with %v", err)
		}
	})
}
