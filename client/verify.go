package client

import (
	"context"
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Verified is the result of comparing a shard's replicas, in all slots or in those done so far.
type Verified struct {
	Shard shard.ID `json:"shard"`
	// Slots is the number of slots compared. Keys and Bytes are the leader's totals for them.
	Slots int   `json:"slots"`
	Keys  int64 `json:"keys"`
	Bytes int64 `json:"bytes"`
	// Compared lists the replicas that were compared, and Silent those that failed to answer at least once.
	Compared    []shard.ReplicaID `json:"compared"`
	Silent      []SilentReplica   `json:"silent,omitempty"`
	Differences []SlotDifference  `json:"differences,omitempty"`
}

// SilentReplica is a replica that did not answer, with the reason.
type SilentReplica struct {
	Replica shard.ReplicaID `json:"replica"`
	Node    string          `json:"node"`
	Reason  string          `json:"reason"`
}

// SlotDifference is a slot in which replicas differ.
type SlotDifference struct {
	Slot uint16 `json:"slot"`
	// Odd lists the replicas that differ from a majority of the voters; it is empty if no majority agrees. Fenced are
	// those of them that were stopped for replacement, and NotFenced says why others were not.
	Odd       []shard.ReplicaID `json:"odd"`
	Fenced    []shard.ReplicaID `json:"fenced"`
	NotFenced string            `json:"not_fenced,omitempty"`
	Text      string            `json:"text"`
}

// Verify compares a shard's replicas by checksums of their in-memory data at one log index, a few slots per step. A
// replica that differs from a majority is stopped and replaced. If progress is not nil, it is called after each step
// with the result so far. If ctx has no deadline, the Admin's timeout applies to each step.
//
// Errors: [ErrInvalid] for an unknown shard, [ErrUnavailable], [ErrNoEndpoint].
func (a *Admin) Verify(ctx context.Context, id shard.ID, progress func(Verified)) (Verified, error) {
	sum := Verified{Shard: id, Compared: []shard.ReplicaID{}}
	silent := make(map[shard.ReplicaID]SilentReplica)
	compared := make(map[shard.ReplicaID]bool)
	for from, more := uint32(0), true; more; {
		resp, err := a.verifySome(ctx, id, from)
		if err != nil {
			return sum, fmt.Errorf("verify: %w", err)
		}
		sum.Slots += int(resp.GetSlots())
		sum.Keys += resp.GetKeys()
		sum.Bytes += resp.GetBytes()
		for _, r := range resp.GetReplicas() {
			replica := shard.ReplicaID(r.GetReplica())
			_, was := silent[replica]
			switch {
			case r.GetError() != "" && !was:
				silent[replica] = SilentReplica{replica, r.GetNode(), r.GetError()}
				sum.Silent = append(sum.Silent, silent[replica])
			case r.GetError() == "" && !compared[replica]:
				compared[replica] = true
				sum.Compared = append(sum.Compared, replica)
			}
		}
		for _, d := range resp.GetDifferences() {
			sum.Differences = append(sum.Differences, SlotDifference{Slot: uint16(d.GetSlot()), Odd: replicasOf(d.GetOdd()),
				Fenced: replicasOf(d.GetFenced()), NotFenced: d.GetNotFenced(), Text: d.GetText()})
		}
		if progress != nil {
			progress(sum)
		}
		more = resp.GetMore() && resp.GetTo() > from
		from = resp.GetTo()
	}
	return sum, nil
}

// verifySome has the next few slots of a shard compared.
func (a *Admin) verifySome(ctx context.Context, id shard.ID, from uint32) (resp *ostrakapb.VerifyResponse, err error) {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	err = a.insist(ctx, func(ctx context.Context, n *node) (err error) {
		resp, err = n.admin.Verify(ctx, &ostrakapb.VerifyRequest{Shard: uint32(id), From: from})
		return err
	})
	return resp, err
}

func replicasOf(ids []uint64) []shard.ReplicaID {
	replicas := make([]shard.ReplicaID, len(ids))
	for i, id := range ids {
		replicas[i] = shard.ReplicaID(id)
	}
	return replicas
}
