package jobs

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/raftfsm/transport"
	"github.com/ostraka-db/ostraka/server/internal/balance"
	"github.com/ostraka-db/ostraka/server/internal/control"
	"github.com/ostraka-db/ostraka/server/internal/reqerr"
	"github.com/ostraka-db/ostraka/shard"
)

const (
	// A node that did not answer last time gets only silentTimeout, or it would slow every step. Once in
	// patientInterval it gets the usual time, in case it is merely far away.
	silentTimeout   = 50 * time.Millisecond
	patientInterval = 5 * time.Second
	// gapMax bounds what the time between two observations adds to an absence. This process may have been paused.
	gapMax = 2 * idleInterval
)

// observer asks all nodes for their part of a balance.Observation, and times their absences.
type observer struct {
	node *control.Node

	mu sync.Mutex
	// away and leaderless have the nodes and shards that were missing in the last observation, made at observedAt. The
	// maps are replaced, never changed.
	away                  map[shard.NodeID]time.Duration
	leaderless            map[shard.ID]time.Duration
	observedAt, patientAt time.Time
}

type observeOptions struct {
	// slots asks for the sizes of slots, and patient waits for nodes that did not answer last time.
	slots, patient bool
}

// reset forgets the absences: a node that does not lead stops asking.
func (o *observer) reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.away, o.leaderless = nil, nil
}

func (o *observer) observe(ctx context.Context, m *shard.Map, options observeOptions) *balance.Observation {
	silent := o.hurried(options.patient)
	ask := func(ctx context.Context, conn *grpc.ClientConn, node shard.NodeID) (*ostrakapb.ObserveResponse, error) {
		if _, hurry := silent[node]; hurry {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, silentTimeout)
			defer cancel()
		}
		return ostrakapb.NewClusterClient(conn).Observe(ctx,
			&ostrakapb.ObserveRequest{ClusterId: o.node.ClusterID(), Node: string(node), Slots: options.slots})
	}
	local := func() *ostrakapb.ObserveResponse { return observeHost(o.node.Host(), options.slots) }
	obs := merge(m, control.AskEach(ctx, o.node, m, local, ask), options.slots)
	o.timeAbsences(m, obs)
	return obs
}

// hurried returns the nodes that get silentTimeout now.
func (o *observer) hurried(patient bool) map[shard.NodeID]time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	if patient || time.Since(o.patientAt) >= patientInterval {
		o.patientAt = time.Now()
		return nil
	}
	return o.away
}

// timeAbsences completes an observation with the time, and with how long nodes and leaders have been missing.
func (o *observer) timeAbsences(m *shard.Map, obs *balance.Observation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	obs.Now = time.Now()
	gap := min(obs.Now.Sub(o.observedAt), gapMax)
	away, leaderless := make(map[shard.NodeID]time.Duration), make(map[shard.ID]time.Duration)
	for _, node := range m.Nodes() {
		if !obs.Nodes[node.ID].Up {
			away[node.ID] = prolong(o.away, node.ID, gap)
			obs.Nodes[node.ID] = balance.Node{Away: away[node.ID]}
		}
	}
	for _, s := range m.Shards() {
		if _, led := obs.Groups[s.ID]; !led {
			leaderless[s.ID] = prolong(o.leaderless, s.ID, gap)
		}
	}
	o.away, o.leaderless, o.observedAt, obs.Leaderless = away, leaderless, obs.Now, leaderless
}

// prolong returns the length of an absence that goes on, or 0 for one that begins.
func prolong[K comparable](absences map[K]time.Duration, key K, gap time.Duration) time.Duration {
	if before, absent := absences[key]; absent {
		return before + gap
	}
	return 0
}

// merge joins the nodes' answers, which are in the order of the map's nodes. Of two leaders the newer one counts.
func merge(m *shard.Map, parts []*ostrakapb.ObserveResponse, slots bool) *balance.Observation {
	obs := &balance.Observation{Nodes: make(map[shard.NodeID]balance.Node), Groups: make(map[shard.ID]balance.Group)}
	if slots {
		obs.SlotBytes = new([shard.SlotCount]int64)
	}
	terms := make(map[shard.ID]uint64)
	for i, part := range parts {
		if part == nil {
			continue
		}
		node := m.Nodes()[i].ID
		obs.Nodes[node] = balance.Node{Up: true, Memory: int64(part.GetMemoryBytes()),
			MemoryLimit: int64(part.GetMemoryLimitBytes()), NonVoters: convert[shard.ReplicaID](part.GetNonVoters())}
		for _, g := range part.GetGroups() {
			id := shard.ID(g.GetGroup())
			if g.GetTerm() < terms[id] {
				continue
			}
			terms[id] = g.GetTerm()
			obs.Groups[id] = balance.Group{Leader: node, Voters: convert[shard.ReplicaID](g.GetVoters()),
				NonVoters: convert[shard.ReplicaID](g.GetNonVoters()), Bytes: int64(g.GetBytes()),
				Memory: int64(g.GetMemoryBytes()), Move: shard.Epoch(g.GetMove()), MoveBytes: int64(g.GetMoveBytes()),
				CopyBytes: int64(g.GetCopyBytes()), SpansSlots: g.GetSpansSlots()}
			for j, slot := range g.GetSlots() {
				if slots && slot < shard.SlotCount && j < len(g.GetSlotBytes()) {
					obs.SlotBytes[slot] = int64(g.GetSlotBytes()[j])
				}
			}
		}
	}
	return obs
}

// Observe implements ostrakapb.ClusterServer.
func (s *Service) Observe(_ context.Context, r *ostrakapb.ObserveRequest) (*ostrakapb.ObserveResponse, error) {
	host := s.node.Host()
	switch {
	case host == nil:
		return nil, reqerr.NoMap(s.node)
	case r.GetClusterId() != s.node.ClusterID():
		return nil, transport.ErrWrongCluster
	case r.GetNode() != string(s.node.NodeID()):
		return nil, fmt.Errorf("%w: meant for node %q", transport.ErrWrongNode, r.GetNode())
	case s.node.Superseded():
		return nil, transport.ErrOutlived
	}
	return observeHost(host, r.GetSlots()), nil
}

func observeHost(host *raftfsm.Host, slots bool) *ostrakapb.ObserveResponse {
	use := host.Memory()
	answer := &ostrakapb.ObserveResponse{MemoryBytes: uint64(use.Used), MemoryLimitBytes: uint64(use.Limit),
		NonVoters: convert[uint64](host.NonVoters())}
	for _, g := range host.LedGroups(slots) {
		group := &ostrakapb.ObservedGroup{Group: uint32(g.Group), Term: g.Term, Voters: convert[uint64](g.Voters),
			NonVoters: convert[uint64](g.NonVoters), Bytes: uint64(g.Bytes), MemoryBytes: uint64(g.Memory),
			Move: uint64(g.Move.ID), MoveBytes: uint64(g.Move.Bytes), CopyBytes: uint64(g.CopyBytes),
			SpansSlots: g.SpansSlots}
		for _, slot := range g.Slots {
			if slot.Stats.Bytes > 0 {
				group.Slots = append(group.Slots, uint32(slot.Slot))
				group.SlotBytes = append(group.SlotBytes, uint64(slot.Stats.Bytes))
			}
		}
		answer.Groups = append(answer.Groups, group)
	}
	return answer
}

func convert[To, From ~uint64](ids []From) []To {
	converted := make([]To, len(ids))
	for i, id := range ids {
		converted[i] = To(id)
	}
	return converted
}
