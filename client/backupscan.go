package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// BackupScan passes all keys to yield, in pages of the form that `ostraka backup` stores. It reads up to parallel
// shards at once, and calls yield from as many goroutines. As with [Client.Scan], each page shows its own point in
// time, and a key that exists throughout is passed exactly once, even if its slot moves. Pages come in no order.
//
// The client's timeout limits each page. Errors: yield's, [ErrUnavailable], and [ErrUnsupported] from older nodes.
func (c *Client) BackupScan(ctx context.Context, parallel int, yield func(*ostrakapb.BackupScanResponse) error) error {
	if err := checkRange("parallel", parallel, 1, shard.SlotCount); err != nil {
		return err
	}
	parts := backupPart{ranges: []shard.Range{{To: shard.SlotCount}}}.split(c.Map())
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	for _, part := range parts {
		g.Go(func() error { return c.scanBackupPart(ctx, part, yield) })
	}
	return g.Wait()
}

// backupPart is a set of slots that one shard has, and whose keys have been read up to a cursor.
type backupPart struct {
	ranges []shard.Range // ascending
	cursor []byte
}

// split divides a part among the shards that have its slots in a map.
func (p backupPart) split(m *shard.Map) (parts []backupPart) {
	for _, s := range m.Shards() {
		if common := intersectRanges(p.ranges, s.Ranges); len(common) > 0 {
			parts = append(parts, backupPart{common, p.cursor})
		}
	}
	return parts
}

func intersectRanges(a, b []shard.Range) (common []shard.Range) {
	for _, x := range a {
		for _, y := range b {
			if r := (shard.Range{From: max(x.From, y.From), To: min(x.To, y.To)}); r.From < r.To {
				common = append(common, r)
			}
		}
	}
	return common
}

func (c *Client) scanBackupPart(ctx context.Context, part backupPart,
	yield func(*ostrakapb.BackupScanResponse) error) error {
	for todo := []backupPart{part}; len(todo) > 0; {
		call := &backupPageCall{part: todo[0]}
		call.c, call.name = c, "backup"
		err := call.do(ctx, call)
		if errors.Is(err, errSlotsChanged) {
			todo = append(todo[1:], call.part.split(c.Map())...)
			continue
		}
		if err == nil {
			err = yield(call.response)
		}
		if err != nil {
			return err
		}
		if todo[0].cursor = call.response.GetCursor(); len(todo[0].cursor) == 0 {
			todo = todo[1:]
		}
	}
	return nil
}

// backupPageCall is the sender that fetches the next page of a part.
type backupPageCall struct {
	singleCall
	part     backupPart
	response *ostrakapb.BackupScanResponse
}

func (p *backupPageCall) locate(rt *routes, _ *request) (*shardRoute, error) {
	sr := rt.of(shard.Slot(p.part.ranges[0].From))
	if !slices.Equal(intersectRanges(p.part.ranges, sr.ranges), p.part.ranges) {
		return nil, errSlotsChanged
	}
	return sr, nil
}

func (p *backupPageCall) send(ctx context.Context, _ []*request) {
	r := &p.req
	req := &ostrakapb.BackupScanRequest{Scan: &ostrakapb.ScanRequest{Header: new(ostrakapb.Header),
		Shard: uint32(r.route.id), SlotsVersion: new(r.route.slotsVersion), Cursor: p.part.cursor}}
	p.identify(req.Scan.Header)
	if !slices.Equal(p.part.ranges, r.route.ranges) {
		for _, slots := range p.part.ranges {
			req.Slots = append(req.Slots, &ostrakapb.SlotRange{From: uint32(slots.From), To: uint32(slots.To)})
		}
	}
	r.attempted(p.rpc(ctx, 0, func(ctx context.Context) (err error) {
		p.response, err = ostrakapb.NewBackupClient(r.node.conn).Scan(ctx, req)
		return err
	}))
}

// BackupStatus is [Client.Status] as the meta leader sees it. Another node may not know of the latest settings yet.
// It retries until its deadline while there is no leader. Errors: [ErrUnavailable], [ErrWrongCluster].
func (c *Client) BackupStatus(ctx context.Context) (status *Status, _ error) {
	ctx, cancel := c.cfg.bounded(ctx)
	defer cancel()
	err := c.pool.untilReady(ctx, true, func() (err error) {
		if status, err = c.Status(ctx); err != nil {
			return err
		}
		leader := status.MetaLeader
		if i := slices.IndexFunc(status.Nodes, func(n NodeStatus) bool { return n.ID == leader }); i >= 0 {
			n, err := c.pool.node(status.Nodes[i].Address)
			if err == nil {
				err = askAny(ctx, []*node{n}, askStatus(&status))
			}
			if err != nil || status.MetaLeader == leader && status.Epoch != 0 {
				return err
			}
		}
		return fmt.Errorf("%w: the meta group has no leader", ErrUnavailable)
	})
	if err == nil {
		err = c.cluster.check(status.ClusterID)
	}
	return status, err
}
