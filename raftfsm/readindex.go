package raftfsm

import (
	"context"

	"github.com/ostraka-db/ostraka/raftfsm/knownbad"
)

// Round is a confirmation of leadership that was begun ahead of Group.Open, which takes it in its Demand. It serves
// only reads that had arrived before it was begun. The zero Round is none: Open then begins its own.
type Round struct {
	life         *life
	confirmation *confirmation
}

// Pending reports whether the round still waits for other nodes.
func (r Round) Pending() bool { return r.confirmation != nil && !r.confirmation.hasEnded() }

// BeginRound begins to confirm this replica's leadership, and does not wait. Rounds of several groups that are begun
// together share their messages. ended, which must have a buffer, gets a token when the round is no longer pending,
// unless the host is closed first. A replica that does not lead returns the zero Round, and Open has the error.
func (g *Group) BeginRound(ended chan<- struct{}) Round {
	l, _, err := g.life()
	if err != nil {
		return Round{}
	}
	round, _ := l.beginRound(ended)
	return round
}

func (l *life) beginRound(ended chan<- struct{}) (Round, error) {
	if _, err := l.leading(); err != nil {
		return Round{}, err
	}
	voters, lead := l.currentVoters(), l.leadership
	if knownbad.Confirmation {
		voters, lead = []voter{{node: l.replica.host.cfg.Node}}, func() (leadership, error) {
			return leadership{voters: voters}, nil
		}
	}
	c, err := l.replica.host.confirmer.join(l.replica.group, voters, lead, ended)
	return Round{l, c}, err
}

func (l *life) leadership() (leadership, error) {
	lead, err := l.leading()
	if err != nil {
		return leadership{}, err
	}
	return leadership{term: lead.term, commit: l.raft.CommitIndex(), voters: l.currentVoters()}, nil
}

// readIndex waits until the state machine holds every write that was acknowledged before the call.
func (l *life) readIndex(ctx context.Context) error {
	round, err := l.beginRound(nil)
	if err != nil {
		return err
	}
	commit, err := l.replica.host.confirmer.wait(ctx, round.confirmation)
	if err != nil {
		return err
	}
	return l.waitApplied(ctx, commit)
}

// await waits until the state machine holds every write that was acknowledged before a round of this life was begun.
func (r *Read) await(round Round) error {
	if round.Pending() {
		if err := r.toWait(); err != nil {
			return err
		}
	}
	commit, err := r.life.replica.host.confirmer.wait(r.ctx, round.confirmation)
	if err != nil {
		return err
	}
	return r.awaitApplied(commit)
}

func (r *Read) awaitApplied(commit uint64) error {
	if r.life.hasApplied(commit) {
		return nil
	}
	if err := r.toWait(); err != nil {
		return err
	}
	return r.life.waitApplied(r.ctx, commit)
}
