package exec

import (
	"context"

	"github.com/ostraka-db/ostraka/raftfsm"
)

// OpenReply is Read for the first command of a query, whose reply may have any size. The caller must close it.
func (c *Call) OpenReply(ctx context.Context, route Route, r Read, d raftfsm.Demand) (*raftfsm.Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Limits.RequestTimeout)
	defer cancel()
	to, err := c.prepareRead(route, &r, d)
	if err != nil {
		return nil, err
	}
	view, err := to.open(ctx, d)
	if err != nil {
		return nil, err
	}
	reply, err := view.openReply(&r)
	if err != nil {
		return nil, readError(view.shard, err)
	}
	return reply, nil
}

func (v *View) openReply(r *Read) (*raftfsm.Reply, error) {
	if r.demand != nil {
		if err := v.meets(r); err != nil {
			return nil, err
		}
	}
	reply, err := v.reader.OpenReply(r.Key, r.Program, r.rights, v.limits.Sizes.ValueBytesMax)
	if err == nil && r.coversShard {
		if err = v.reader.CheckSlots(v.slotsVersion); err != nil {
			reply.Close()
		}
	}
	return reply, err
}
