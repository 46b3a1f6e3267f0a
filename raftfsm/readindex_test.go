package raftfsm

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/ostraka-db/ostraka/store"
)

// A round that was begun ahead lets a read go on without waiting, but only once a majority has confirmed it.
func TestRoundBegunAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, 3, 3, 1, nil)
		lead := c.leader(1)
		set := &store.Op{Kind: store.OpSet, Key: []byte("k"), Value: []byte("v")}
		if _, err := lead.group(1).Write(t.Context(), set, Session{}); err != nil {
			t.Fatal(err)
		}
		if round := c.follower(1).group(1).BeginRound(make(chan struct{}, 1)); round != (Round{}) {
			t.Error("a follower has begun a round")
		}

		ended := make(chan struct{}, 1)
		round := lead.group(1).BeginRound(ended)
		<-ended
		if _, got, err := lead.read(Demand{AtOnce: true, Round: round}); err != nil || got != "v" {
			t.Fatalf("after a confirmed round: %q, %v", got, err)
		}

		c.isolate(lead.id)
		round = lead.group(1).BeginRound(ended)
		if _, got, err := lead.read(Demand{AtOnce: true, Round: round}); err == nil {
			t.Errorf("an isolated leader has read %q", got)
		}
		<-ended
		if _, got, err := lead.read(Demand{Round: round}); !errors.Is(err, ErrNotConfirmed) {
			t.Errorf("after a round that failed: %q, %v", got, err)
		}
	})
}
