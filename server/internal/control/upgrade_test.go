package control

import (
	"errors"
	"testing"

	"github.com/ostraka-db/ostraka/shard"
)

func TestCommonLevel(t *testing.T) {
	for name, c := range map[string]struct {
		supported []uint32
		is        error
		at        shard.NodeID
	}{
		"all alike":            {[]uint32{3, 3, 3}, nil, ""},
		"the asked one is old": {[]uint32{3, 4, 4}, ErrTooOld, "n1"},
		"one is away":          {[]uint32{3, 3, 0}, ErrNodeUnreachable, "n3"},
	} {
		level, err := commonLevel(testMap(t), c.supported)
		if !errors.Is(err, c.is) || err == nil && level != 3 {
			t.Errorf("%s: level %d, %v", name, level, err)
		}
		if cause, ok := errors.AsType[*NodeError](err); c.is != nil && (!ok || cause.Node != c.at) {
			t.Errorf("%s: %v does not name %s", name, err, c.at)
		}
	}
}
