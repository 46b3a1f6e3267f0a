package admin

import (
	"context"
	"time"

	"google.golang.org/grpc/metadata"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// newShardsDelay is several times the pause before an older client's first retries.
const newShardsDelay = 100 * time.Millisecond

// delayNewShards holds back the map with which a client that cannot follow moves first learns of a shard.
//
// Such a client picks a watch's shards by its map, and then asks each for a position. A node refuses that for good if
// the map lacks a shard. But if the first node asked is down, the client fetches the map and retries at the same time.
// Should the map win, the retry carries the new epoch, and the watch silently misses the new shard.
//
// Clients that can follow moves name their cluster in every call.
func delayNewShards(ctx context.Context, m *shard.Map, known shard.Epoch) {
	followsMoves := len(metadata.ValueFromIncomingContext(ctx, ostrakapb.ClusterIDKey)) > 0
	if followsMoves || known == 0 || !m.HasShardsSince(known) {
		return
	}
	select {
	case <-time.After(newShardsDelay):
	case <-ctx.Done():
	}
}
