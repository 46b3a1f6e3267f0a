package client

import (
	"fmt"
	"math"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// Token is a position from which a watch can resume; see [From]. It is opaque, printable, and valid in any process and
// at any node of its cluster, as long as the cluster keeps the changes after it.
type Token string

// position is a place in the order of one shard's changes. See ostrakapb.Position.
type position struct {
	version uint64
	index   uint32
}

func (p position) after(q position) bool {
	return p.version > q.version || p.version == q.version && p.index > q.index
}

func (p position) message() *ostrakapb.Position {
	return &ostrakapb.Position{Version: p.version, Index: p.index}
}

func positionOf(p *ostrakapb.Position) position { return position{p.GetVersion(), p.GetIndex()} }

func newToken(mark uint64, positions map[shard.ID]position) Token {
	numbers := make(map[shard.ID][2]uint64, len(positions))
	for id, p := range positions {
		// The index of a complete version is 2^32 - 1, so that nearly always it takes one byte.
		numbers[id] = [2]uint64{p.version, uint64(p.index + 1)}
	}
	return Token(encodeToken(watchTokenFormat, mark, numbers))
}

// read returns what a token says. Errors: ErrInvalid, ErrWrongCluster.
func (t Token) read(mark uint64) (map[shard.ID]position, error) {
	of, numbers, err := decodeToken(watchTokenFormat, string(t))
	if err != nil {
		return nil, err
	}
	if of != mark {
		return nil, fmt.Errorf("%w: the token is from another cluster", ErrWrongCluster)
	}
	positions := make(map[shard.ID]position, len(numbers))
	for id, n := range numbers {
		if n[1] > math.MaxUint32 {
			return nil, invalidToken("shard %d: index %d is out of range", id, n[1])
		}
		positions[id] = position{n[0], uint32(n[1]) - 1}
	}
	return positions, nil
}
