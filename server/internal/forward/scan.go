package forward

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/server/internal/cursor"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

// fanOutMax bounds the shards that one request asks at once.
const fanOutMax = 8

// eachShard calls ask for some shards, a few at a time, and returns the first failure.
func eachShard[S any](ctx context.Context, shards []S, ask func(context.Context, S) *Error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(fanOutMax)
	for _, s := range shards {
		g.Go(func() error {
			if err := ask(ctx, s); err != nil {
				return err
			}
			return nil
		})
	}
	return g.Wait()
}

// atOneEpoch runs attempt with the newest map until no shard refuses its epoch. A shard serves a request with an epoch
// only if it has exactly the slots that it had then, so the replies cover every slot once.
func (r *Router) atOneEpoch(ctx context.Context, attempt func(*shard.Map) error) error {
	for t := r.newRetrier(ctx, read); ; {
		err := attempt(r.cfg.Node.Map())
		refusal, ok := errors.AsType[*Error](err)
		if !ok || refusal.Detail.GetReason() != pb.Reason_REASON_STALE_EPOCH || !t.backOff(ctx) {
			return err
		}
	}
}

// scanParts divides a scan of the cluster among the shards that have slots.
func (r *Router) scanParts(m *shard.Map, q *pb.ScanRequest) (parts []*pb.ScanRequest) {
	for _, s := range m.Shards() {
		if s.Slots() > 0 {
			parts = append(parts, &pb.ScanRequest{
				Header: &pb.Header{Epoch: uint64(m.Epoch())}, Shard: uint32(s.ID), SlotsVersion: new(s.SlotsVersion),
				Start: q.GetStart(), End: q.GetEnd(), Cursor: q.GetCursor(), KeysOnly: q.GetKeysOnly(),
				Level: q.GetLevel(), MaxAgeUs: q.GetMaxAgeUs()})
		}
	}
	for _, part := range parts {
		part.Limit = partLimit(r.pageItems(q.GetLimit()), len(parts))
	}
	return parts
}

func (r *Router) pageItems(asked uint32) int {
	if asked == 0 {
		return r.cfg.Limits.ScanItemsMax
	}
	return int(min(int64(asked), int64(r.cfg.Limits.ScanItemsMax)))
}

// partLimit is how many items to ask of each shard for one page: twice its share, so that most pages come out full.
func partLimit(items, shards int) uint32 { return uint32(min(items, 2*items/shards+16)) }

func checkClusterScan(q *pb.ScanRequest) error {
	if q.GetAtLeastVersion() != 0 || q.GetAtLeastIndex() != 0 {
		return reqerr.Field("at_least_version", "applies to one shard: name the shard, or use a linearizable scan")
	}
	return nil
}

// Scan returns one page of the keys of the whole cluster, in order. Its cursor is a key, so it survives resharding.
func (r *Router) Scan(ctx context.Context, q *pb.ScanRequest) (*pb.ScanResponse, error) {
	if err := checkClusterScan(q); err != nil {
		return nil, err
	}
	release, err := r.admit(0, 1, scanCost+proto.Size(q))
	if err != nil {
		return nil, err
	}
	defer release()
	var merged *page
	err = r.atOneEpoch(ctx, func(m *shard.Map) error {
		merged = &page{itemsMax: r.pageItems(q.GetLimit()), bytesMax: r.cfg.Limits.ScanBytesMax}
		return eachShard(ctx, r.scanParts(m, q), func(ctx context.Context, part *pb.ScanRequest) *Error {
			response := new(pb.ScanResponse)
			if err := r.invoke(ctx, part, response, nil); err != nil {
				return err
			}
			next, err := cursor.Decode(response.GetCursor())
			if err != nil {
				return r.explain(err)
			}
			merged.add(response.GetItems(), next)
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	return &pb.ScanResponse{Items: merged.items, Cursor: cursor.Encode(merged.next)}, nil
}

// page merges one page of each shard. It ends where the first of them ends, since later keys of that shard are unknown.
type page struct {
	itemsMax, bytesMax int

	mu    sync.Mutex
	items []*pb.Item
	// next is the lowest key of the next page; nil if there is none.
	next []byte
}

func (p *page) add(items []*pb.Item, next []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if next != nil && (p.next == nil || bytes.Compare(next, p.next) < 0) {
		p.next = next
	}
	p.items = append(p.items, items...)
	slices.SortFunc(p.items, func(a, b *pb.Item) int { return bytes.Compare(a.GetKey(), b.GetKey()) })
	size := 0
	for i, item := range p.items {
		if p.next == nil || bytes.Compare(item.GetKey(), p.next) < 0 {
			if i < p.itemsMax && size < p.bytesMax {
				size += len(item.GetKey()) + len(item.GetValue())
				continue
			}
			p.next = item.GetKey()
		}
		p.items = slices.Delete(p.items, i, len(p.items))
		return
	}
}
