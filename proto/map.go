package ostrakapb

import (
	"errors"
	"fmt"

	"github.com/ostraka-db/ostraka/shard"
)

// ErrMapFormat is returned for a map of a newer form than this build reads: it may mean something that would be lost here.
var ErrMapFormat = errors.New("map of a newer format")

// mapFormat is the form of Map that this build writes, and the newest it reads. Fields that are
// merely added don't raise it; a change of meaning does, since a node that missed it would route wrongly.
const mapFormat = 1

// EncodeMap puts a map into a message.
func EncodeMap(m *shard.Map) *Map {
	p := &Map{Format: mapFormat, Epoch: uint64(m.Epoch())}
	for _, n := range m.Nodes() {
		p.Nodes = append(p.Nodes, &MapNode{Id: string(n.ID), Address: n.Address, Zone: n.Zone,
			Incarnation: n.Incarnation, State: uint32(n.State)})
	}
	for _, s := range m.Shards() {
		described := &MapShard{Id: uint32(s.ID), Preferred: string(s.Preferred),
			SlotsEpoch: uint64(s.SlotsEpoch), SlotsVersion: s.SlotsVersion, CreatedEpoch: uint64(s.CreatedEpoch)}
		for _, r := range s.Ranges {
			described.Ranges = append(described.Ranges, &SlotRange{From: uint32(r.From), To: uint32(r.To)})
		}
		for _, r := range s.Replicas {
			described.Replicas = append(described.Replicas, &MapReplica{Id: uint64(r.ID), Node: string(r.Node), Voter: r.Voter})
		}
		p.Shards = append(p.Shards, described)
	}
	return p
}

// DecodeMap is the inverse of EncodeMap. A message of a newer format is ErrMapFormat, one that is no valid
// map shard.ErrInvalidMap.
func DecodeMap(p *Map) (*shard.Map, error) {
	switch format := p.GetFormat(); {
	case format == 0:
		return nil, fmt.Errorf("%w: no format", shard.ErrInvalidMap)
	case format > mapFormat:
		return nil, fmt.Errorf("%w: %d, this build reads up to %d", ErrMapFormat, format, mapFormat)
	}
	nodes := make([]shard.Node, 0, len(p.GetNodes()))
	for _, n := range p.GetNodes() {
		state := shard.NodeState(n.GetState())
		if uint32(state) != n.GetState() {
			return nil, fmt.Errorf("%w: node %q: unknown state %d", shard.ErrInvalidMap, n.GetId(), n.GetState())
		}
		nodes = append(nodes, shard.Node{ID: shard.NodeID(n.GetId()), Address: n.GetAddress(), Zone: n.GetZone(),
			Incarnation: n.GetIncarnation(), State: state})
	}
	shards := make([]shard.Shard, 0, len(p.GetShards()))
	for _, described := range p.GetShards() {
		s, err := decodeShard(described)
		if err != nil {
			return nil, err
		}
		shards = append(shards, s)
	}
	return shard.NewMap(shard.Epoch(p.GetEpoch()), nodes, shards)
}

func decodeShard(p *MapShard) (shard.Shard, error) {
	s := shard.Shard{ID: shard.ID(p.GetId()), Preferred: shard.NodeID(p.GetPreferred()),
		SlotsEpoch: shard.Epoch(p.GetSlotsEpoch()), SlotsVersion: p.GetSlotsVersion(),
		CreatedEpoch: shard.Epoch(p.GetCreatedEpoch())}
	for _, r := range p.GetRanges() {
		// Checked before they are narrowed: 65537 must not pass for slot 1.
		if r.GetFrom() >= r.GetTo() || r.GetTo() > shard.SlotCount {
			return s, fmt.Errorf("%w: shard %d: slots [%d, %d)", shard.ErrInvalidMap, p.GetId(), r.GetFrom(), r.GetTo())
		}
		s.Ranges = append(s.Ranges, shard.Range{From: uint16(r.GetFrom()), To: uint16(r.GetTo())})
	}
	for _, r := range p.GetReplicas() {
		s.Replicas = append(s.Replicas, shard.Replica{ID: shard.ReplicaID(r.GetId()), Node: shard.NodeID(r.GetNode()), Voter: r.GetVoter()})
	}
	return s, nil
}
