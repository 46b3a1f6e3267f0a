package server

import (
	"context"
	"testing"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
)

// TestUpgrade: a cluster of an older level stays there as long as a node is away, and is raised by any node's call then. Until then it has no
// policy of eviction, which older nodes would stop at.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	nodes, req := startBlank(t, 3)
	plan := planFor(t, req)
	plan.FormatLevel = 2 // the last without eviction
	carryOut(t, nodes, plan, 2*len(nodes))
	mustWrite(t, nodes)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	upgrade := func(n *bootstrapNode) (*ostrakapb.UpgradeResponse, error) {
		return ostrakapb.NewAdminClient(n.conn).Upgrade(ctx, new(ostrakapb.UpgradeRequest))
	}
	whenLed(ctx, t, func() error {
		_, err := ostrakapb.NewAdminClient(nodes[0].conn).Configure(ctx, &ostrakapb.ConfigureRequest{Eviction: "lru"})
		if d := detailOf(t, err); d.GetReason() == ostrakapb.Reason_REASON_UNSUPPORTED {
			return nil
		}
		return err
	})
	nodes[2].stop()
	whenLed(ctx, t, func() error {
		_, err := upgrade(nodes[0])
		if d := detailOf(t, err); d.GetNode() == "n3" {
			return nil
		}
		return err
	})
	nodes[2].start()
	for i, asked := range nodes { // one of them leads
		whenLed(ctx, t, func() error {
			answer, err := upgrade(asked)
			switch before := answer.GetBefore(); {
			case err != nil: // n3 has come back, and the leader may change: then what became of the first call is not known
			case answer.GetFormatLevel() != FormatLevel, before != FormatLevel && (i > 0 || before != 2):
				t.Errorf("%s: %v", asked.spec.GetId(), answer)
			}
			return err
		})
	}
	for _, n := range nodes {
		soon(t, "all know", func() bool { return n.node.FormatLevel() == FormatLevel })
	}
}
