package client

import (
	"context"
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// ClockResult lists the shards for which a clock step was decided.
type ClockResult struct {
	Shards []shard.ID `json:"shards"`
}

// AcceptClockStep confirms that the wall clocks are right in the shards that wait for an operator (see
// ShardStatus.ClockStepMs). Their time steps forward, and every key or lease whose deadline lies within the step
// expires, even one that was set after the step was found.
//
// It returns the shards that took the step. A shard whose leader can't be reached keeps waiting, as Status shows.
func (a *Admin) AcceptClockStep(ctx context.Context) (ClockResult, error) {
	return a.decideClock(ctx, ostrakapb.ClockDecision_CLOCK_DECISION_ACCEPT)
}

// IgnoreClockStep is the opposite of AcceptClockStep: the steps are dropped, and keys keep the time they have left.
func (a *Admin) IgnoreClockStep(ctx context.Context) (ClockResult, error) {
	return a.decideClock(ctx, ostrakapb.ClockDecision_CLOCK_DECISION_IGNORE)
}

func (a *Admin) decideClock(ctx context.Context, decision ostrakapb.ClockDecision) (ClockResult, error) {
	ctx, cancel := a.cfg.bounded(ctx)
	defer cancel()
	var resp *ostrakapb.DecideClockResponse
	if err := a.insist(ctx, func(ctx context.Context, n *node) (err error) {
		resp, err = ostrakapb.NewClusterClient(n.conn).DecideClock(ctx, &ostrakapb.DecideClockRequest{Decision: decision})
		return err
	}); err != nil {
		return ClockResult{}, fmt.Errorf("clock: %w", err)
	}
	shards := make([]shard.ID, len(resp.GetShards()))
	for i, id := range resp.GetShards() {
		shards[i] = shard.ID(id)
	}
	return ClockResult{Shards: shards}, nil
}
