package reqerr

import (
	"errors"
	"testing"

	"github.com/ostraka-db/ostraka/raftfsm"
)

func TestShardErrorNamesTheShardOnce(t *testing.T) {
	for want, cause := range map[string]error{
		"shard 3 has no known leader": &raftfsm.NotLeaderError{Group: 3},
		"shard 3: busy":               errors.New("busy"),
	} {
		if got := AtShard(3, cause).Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
