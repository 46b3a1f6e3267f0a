package transport

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// TestLargeEntryOverANarrowLine: it takes longer than an append may, and arrives; the heartbeats of other groups don't wait for it.
func TestLargeEntryOverANarrowLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // gRPC's last words, too, take their time
		const bytesPerSecond, entryBytes = 1 << 20, 20 << 20
		n1, leader, f, other, otherFollower := twoGroups(t, bytesPerSecond)
		began := time.Now()
		sent := start(func() error {
			large := &raft.Log{Index: 2, Term: 2, Type: raft.LogCommand, Data: make([]byte, entryBytes)}
			resp, err := leader.sendAppend(f, raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{large}})
			if err == nil && resp.LastLog != 2 {
				t.Errorf("%+v", resp)
			}
			return err
		})
		time.Sleep(time.Second)
		for range 50 {
			beaten := time.Now()
			if err := other.heartbeat(otherFollower, 2); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(beaten); took > 3*n1.cfg.HeartbeatGather {
				t.Fatalf("a heartbeat took %s", took)
			}
		}
		wantHeld(t, "the entry is still on its way", sent)
		wantSuccess(t, sent)
		if took := time.Since(began); took < max(entryBytes/bytesPerSecond*time.Second, n1.cfg.AppendTimeout) {
			t.Errorf("the entry took %s: the line was not narrow", took)
		}
	})
}

// TestLargeEntryToANodeThatIsGone: the link knows in seconds that a node is gone. The entry goes again when it is back, and not when its old connection is
// given up: where every follower is needed, the shard's writes wait for it.
func TestLargeEntryToANodeThatIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		net := newNetwork(t)
		net.bytesPerSecond = 1 << 20
		n1, n2 := net.node("n1"), net.node("n2")
		leader, f := n1.open(7, 1), n2.open(7, 2)
		acceptAll(t, f)
		settleLinks(t, leader, f)
		send := func() error {
			large := &raft.Log{Index: 2, Term: 2, Type: raft.LogCommand, Data: make([]byte, 4<<20)}
			_, err := leader.sendAppend(f, raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{large}})
			return err
		}
		sent := start(send)
		time.Sleep(time.Second)
		net.isolate("n2")
		time.Sleep(5 * time.Second)
		net.heal("n2")
		healed := time.Now()
		for err := <-sent; err != nil; err = send() {
			time.Sleep(10 * time.Millisecond) // as raft does
		}
		if took := time.Since(healed); took > 8*time.Second { // of which it is on its way for four
			t.Errorf("it took %s", took)
		}
	})
}

// TestDeposedWhileItSends: who leads no more keeps neither the line nor the follower from the next leader.
func TestDeposedWhileItSends(t *testing.T) {
	for what, send := range map[string]func(leader, f *Facade) error{
		"entry": func(leader, f *Facade) error {
			large := &raft.Log{Index: 2, Term: 2, Type: raft.LogCommand, Data: make([]byte, 20<<20)}
			_, err := leader.sendAppend(f, raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{large}})
			return err
		},
		"snapshot": func(leader, f *Facade) error {
			args := raft.InstallSnapshotRequest{RPCHeader: leader.header(), SnapshotVersion: raft.SnapshotVersionMax, Term: 2, LastLogIndex: 2, LastLogTerm: 2, Size: 20 << 20,
				Configuration: raft.EncodeConfiguration(raft.Configuration{}), ConfigurationIndex: 1}
			return leader.InstallSnapshot(ServerID(f.replica), f.LocalAddr(), &args, new(raft.InstallSnapshotResponse), zeros{})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(time.Minute) })
			net := newNetwork(t)
			net.bytesPerSecond = 1 << 20
			leader, f := net.node("n1").open(7, 1), net.node("n2").open(7, 2)
			acceptAll(t, f)
			settleLinks(t, leader, f)
			sent := start(func() error { return send(leader, f) })
			time.Sleep(3 * time.Second)
			leader.history.reached(3)
			began := time.Now()
			wantError(t, sent, ErrDeposed)
			if took := time.Since(began); took > time.Second {
				t.Errorf("the %s went on for %s", what, took)
			}
		})
	}
}

// outliningGate leaves out the data of all entries, as the log does with large ones.
type outliningGate struct {
	durable
	bytes  int
	loaded []uint64
}

func (g *outliningGate) Load(e *raft.Log, bytesMax int) (bool, error) {
	if g.bytes > bytesMax {
		return false, nil
	}
	g.loaded = append(g.loaded, e.Index)
	e.Data = make([]byte, g.bytes)
	return true, nil
}

// TestOnlyWhatIsSentIsRead: raft hands over hundreds of entries for each append.
func TestOnlyWhatIsSentIsRead(t *testing.T) {
	for _, test := range []struct{ bytes, sent int }{{400 << 10, 2}, {3 << 20, 1}} {
		net := newNetwork(t)
		gate := &outliningGate{bytes: test.bytes}
		leader, f := net.node("n1").openGated(7, 1, gate), net.node("n2").open(7, 2)
		acceptAll(t, f)
		var outlines []*raft.Log
		for i := range uint64(256) {
			outlines = append(outlines, &raft.Log{Index: i + 2, Term: 2, Type: raft.LogCommand})
		}
		resp, err := leader.sendAppend(f, raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: outlines})
		if err != nil || resp.LastLog != uint64(1+test.sent) || len(gate.loaded) != test.sent {
			t.Errorf("entries of %d bytes: %+v, %v; %d were read", test.bytes, resp, err, len(gate.loaded))
		}
	}
}

// TestMalformedLargeAppend: what is not one entry is refused, and more than a message may hold.
func TestMalformedLargeAppend(t *testing.T) {
	net := newNetwork(t)
	n1, n2 := net.node("n1"), net.node("n2")
	leader, f := n1.open(7, 1), n2.open(7, 2)
	acceptAll(t, f)
	for name, request := range map[string]*ostrakapb.Envelope{
		"no entry":    leader.envelope(2, &raft.AppendEntriesRequest{RPCHeader: leader.header(), Term: 2}),
		"two entries": leader.envelope(2, &raft.AppendEntriesRequest{RPCHeader: leader.header(), Term: 2, Entries: entries(2, 1, 2)}),
		"a vote":      leader.envelope(2, &raft.RequestVoteRequest{RPCHeader: leader.header(), Term: 2}),
		"nothing":     {Term: 2},
	} {
		_, err := leader.upload(t.Context(), "n2", ostrakapb.RaftClient.AppendLarge, request, 4, zeros{}, time.Second)
		var remote *RemoteError
		if !errors.As(err, &remote) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, bytes := range []int{32 << 20, 0} {
		chunks := 0
		_, err := f.t.gatherData(func() (*ostrakapb.SnapshotChunk, error) {
			if chunks++; chunks > MessageBytesMax>>10+1 {
				return nil, errors.New("it takes them for ever")
			}
			return &ostrakapb.SnapshotChunk{Data: make([]byte, bytes)}, nil
		})
		if !errors.Is(err, ErrTooLarge) {
			t.Errorf("chunks of %d bytes without an end: %v, want %v", bytes, err, ErrTooLarge)
		}
	}
}
