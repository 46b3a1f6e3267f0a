package redisevents

import (
	"context"
	"fmt"
	"strings"

	"github.com/ostraka-db/ostraka/client"
	"github.com/ostraka-db/ostraka/proto/resp"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// notifyKey holds notify-keyspace-events in the system database.
	notifyKey = "config:notify-keyspace-events"
	// allClasses are the classes of events that A stands for.
	allClasses = "g$lshzxetd"

	errEventClass = resp.Error("ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - " +
		"Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")
)

// notifications turns the events in the shards' histories into messages on the __keyspace and __keyevent channels.
// Each front end does that for its own subscribers, so nothing is published through the log.
type notifications struct {
	hub *Hub
	// flags is notify-keyspace-events, with A written out. It is current while the registry has a feed.
	flags string
}

// mayGetNotifications reports whether a channel, or a pattern that has a literal start, can match a keyspace event.
func mayGetNotifications(k kind, start string) bool {
	for _, prefix := range []string{"__keyspace@", "__keyevent@"} {
		if k != shardChannel && strings.HasPrefix(start, prefix) || k == pattern && strings.HasPrefix(prefix, start) {
			return true
		}
	}
	return false
}

// attach gives a subscription the feeds for keyspace events. They tell of all keys, so the user must be able to read
// all keys.
func (n *notifications) attach(ctx context.Context, s *subscription) error {
	cl := s.conn.session.Client
	events, err := n.hub.acquire(ctx, newFeedKey(n, cl, client.Prefix(shard.Reserved(shard.KindEvent))).withValues())
	if err != nil {
		return err
	}
	s.sources = append(s.sources, events)
	if s.config, err = n.hub.registry.follow(ctx, cl); err != nil {
		return err
	}
	return s.config.sync(ctx)
}

func (n *notifications) changed(f *feed, changes []client.Change) {
	for _, change := range changes {
		db, name, ok := shard.SplitEventKey(change.Key)
		if !ok || db == shard.SystemDatabase || len(change.Value) == 0 || !n.has(change.Value[0]) {
			continue
		}
		event := change.Value[1:]
		if n.has('K') {
			n.hub.pubsub.deliverLocked(f, channel, fmt.Appendf(nil, "__keyspace@%d__:%s", db, name), event)
		}
		if n.has('E') {
			n.hub.pubsub.deliverLocked(f, channel, fmt.Appendf(nil, "__keyevent@%d__:%s", db, event), name)
		}
	}
}

func (n *notifications) has(flag byte) bool { return strings.IndexByte(n.flags, flag) >= 0 }

func (n *notifications) interrupted(f *feed) {
	if f.err != nil || n.has('K') || n.has('E') {
		n.hub.pubsub.interrupted(f)
	}
}

// NotifyKeyspaceEvents returns the cluster's setting, as CONFIG GET shows it.
func (c *Conn) NotifyKeyspaceEvents(ctx context.Context) (string, error) {
	replies, err := system(ctx, c.session.Client, []string{"get", notifyKey})
	if err != nil {
		return "", err
	}
	flags := string(replies[0].Bytes)
	if rest, all := strings.CutPrefix(flags, allClasses); all {
		return "A" + rest, nil
	}
	return flags, nil
}

// ParseNotifyKeyspaceEvents checks a value for CONFIG SET, and returns its flags in Redis's order.
func ParseNotifyKeyspaceEvents(value string) (string, error) {
	const order = allClasses + "nKEm"
	value = strings.ReplaceAll(value, "A", allClasses)
	if strings.Trim(value, order) != "" {
		return "", errEventClass
	}
	return strings.Map(func(flag rune) rune {
		if !strings.ContainsRune(value, flag) {
			return -1
		}
		return flag
	}, order), nil
}

// SetNotifyKeyspaceEvents changes the setting for the whole cluster, durably.
func (c *Conn) SetNotifyKeyspaceEvents(ctx context.Context, value string) error {
	flags, err := ParseNotifyKeyspaceEvents(value)
	if err != nil {
		return err
	}
	h := c.hub
	h.settle(ctx, h.openFeeds(h.notifications)) // earlier events go by the earlier setting
	if _, err := system(ctx, c.session.Client, []string{"set", notifyKey, flags}); err != nil {
		return err
	}
	h.settle(ctx, h.openFeeds(h.registry))
	return nil
}
