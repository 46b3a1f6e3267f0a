package balance

import (
	"fmt"

	"github.com/ostraka-db/ostraka/raftfsm"
	"github.com/ostraka-db/ostraka/shard"
)

// load is what is being copied to a node.
type load struct {
	// copies counts replicas, and bytes is their size.
	copies int
	bytes  int64
	// memory is what they and the arriving slots will take. The part that has arrived is in Node.Memory too, so the sum
	// errs on the safe side.
	memory int64
}

func (l load) withCopy(g Group) load {
	return load{l.copies + 1, l.bytes + g.Bytes, l.memory + g.Memory}
}

func (p *planner) countIncoming() {
	p.incoming = make(map[shard.NodeID]load)
	for _, s := range p.shards {
		for _, r := range s.Replicas {
			if group, led := p.obs.Groups[s.ID]; led && !r.Voter {
				p.incoming[r.Node] = p.incoming[r.Node].withCopy(group)
			}
		}
	}
	for _, m := range p.next.Moves {
		p.reserve(p.shard(m.To), p.obs.Groups[m.From].memoryFor(p.obs.bytesIn(m.Ranges)))
	}
}

// reserve counts memory on every node of a shard.
func (p *planner) reserve(s *shard.Shard, memory int64) {
	for _, r := range s.Replicas {
		in := p.incoming[r.Node]
		in.memory += memory
		p.incoming[r.Node] = in
	}
}

// checkRoom returns an error if more memory would take a node to the mark at which leaders evict.
func (p *planner) checkRoom(id shard.NodeID, more int64) error {
	node := p.obs.Nodes[id]
	mark := raftfsm.EvictionMark(node.MemoryLimit)
	if node.MemoryLimit == 0 || more <= 0 || node.Memory+more <= mark {
		return nil
	}
	return fmt.Errorf("node %s lacks memory: it uses %s and needs %s more, but may fill only %s of its limit of %s",
		id, size(node.Memory), size(more), size(mark), size(node.MemoryLimit))
}

// size formats bytes for people.
func size(bytes int64) string {
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}
	scaled, prefix := float64(bytes)/1024, 0
	for ; scaled >= 1024; prefix++ {
		scaled /= 1024
	}
	return fmt.Sprintf("%.1f %ciB", scaled, "KMGTPE"[prefix])
}
