package client

import (
	"fmt"

	ostrakapb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/shard"
)

// tokenEpoch stands in a read token in place of a shard, with the epoch at which slots last moved as its version. It is
// absent if none ever did. Clients that know nothing of moves ignore it, and merge it correctly.
const tokenEpoch = shard.MetaGroup

// ReadToken names a state of one or more shards; see [AtLeast]. It is opaque, printable, and valid in any process and
// at any node of its cluster. The empty token demands nothing.
type ReadToken string

// seen is how far a shard had come; see ostrakapb.GetResponse.
type seen struct{ version, index uint64 }

func newReadToken(mark uint64, all map[shard.ID]seen) ReadToken {
	numbers := make(map[shard.ID][2]uint64, len(all))
	for id, s := range all {
		numbers[id] = [2]uint64{s.version, s.index}
	}
	return ReadToken(ostrakapb.ReadTokenFormat.Encode(mark, numbers))
}

func (t ReadToken) decode() (mark uint64, numbers map[shard.ID][2]uint64, err error) {
	if mark, numbers, err = ostrakapb.ReadTokenFormat.Decode(string(t)); err != nil {
		return 0, nil, &InvalidError{Field: "token", Message: err.Error()}
	}
	return mark, numbers, nil
}

// read returns what a token says. Errors: ErrInvalid, ErrWrongCluster.
func (t ReadToken) read(mark uint64) (map[shard.ID]seen, error) {
	of, numbers, err := t.decode()
	if err != nil {
		return nil, err
	}
	if of != mark {
		return nil, fmt.Errorf("%w: the token is from another cluster", ErrWrongCluster)
	}
	all := make(map[shard.ID]seen, len(numbers))
	for id, n := range numbers {
		all[id] = seen{n[0], n[1]}
	}
	return all, nil
}

// MergeTokens combines tokens into one that demands all that they do. A session that merges the token of each result
// into its own gets read-your-writes and monotonic reads. Errors: [ErrInvalid], [ErrWrongCluster].
func MergeTokens(tokens ...ReadToken) (ReadToken, error) {
	merged := make(map[shard.ID]seen)
	var mark uint64
	for _, t := range tokens {
		if t == "" {
			continue
		}
		of, numbers, err := t.decode()
		if err != nil {
			return "", err
		}
		if len(merged) > 0 && of != mark {
			return "", fmt.Errorf("%w: the tokens are from different clusters", ErrWrongCluster)
		}
		mark = of
		for id, n := range numbers {
			merged[id] = seen{max(merged[id].version, n[0]), max(merged[id].index, n[1])}
		}
	}
	if len(merged) == 0 {
		return "", nil
	}
	return newReadToken(mark, merged), nil
}
